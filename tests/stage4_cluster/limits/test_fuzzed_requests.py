"""No request may hurt a server: a short, seeded run of ``bin/fuzz server``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.stage5_evidence.fuzzing.server.rounds import Round
from tests.stage5_evidence.fuzzing.server.subject import Subject

CONVERSATIONS = 1000


@pytest.mark.slow
@pytest.mark.parametrize("has_users", [False, True], ids=["without users", "with users"])
async def test_no_request_hurts_a_server(tmp_path: Path, *, has_users: bool) -> None:
    fuzzing = Round(Subject(tmp_path / "cluster", has_users=has_users))
    await fuzzing.run(f"1.{int(has_users)}", CONVERSATIONS)
    found = [f"{each.place}, in {each.save(tmp_path)}:\n{each.text}" for each in fuzzing.findings.values()]
    assert not found, "\n".join(found)
    assert fuzzing.conversations_count == CONVERSATIONS
    assert {"WATCH", "QUEUED", "ERR_CMD_ERR", "STORED", "VALUE", "HTTP/1.1 200", "HTTP/1.1 400"} <= {*fuzzing.replies}
    assert {"S3 MalformedXML", "S3 InvalidArgument"} <= {*fuzzing.replies}, "requests get past the authentication"
