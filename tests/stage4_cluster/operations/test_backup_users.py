"""A backup job with a user of its own, and what the cluster knows about it."""

from __future__ import annotations

import json
import re
from datetime import datetime
from pathlib import Path
from urllib.request import urlopen

import pytest

from fileserver.client import Client
from tests.support.clusters import MakeCluster, run_program


async def test_every_server_knows_the_last_backup_also_after_a_restart(
    make_cluster: MakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(3, audit_log=True)
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"

    def metric() -> float:
        with urlopen(f"http://127.0.0.1:{cluster.port(2) + 100}/metrics", timeout=60) as reply:
            (value,) = re.findall(r"^quintet_last_backup_timestamp_seconds (.+)$", reply.read().decode(), re.MULTILINE)
        return float(value)

    async def dates() -> set[str | None]:
        await cluster.same_everywhere()
        return {each["last_backup"] for each in (await cluster.statuses()).values()}

    with Client(address) as client:
        client.write("a", b"1")
        root = client.users.add("root", admin=[""])
    with Client(address, auth=("root", root)) as client:
        monkeypatch.setenv("QUINTET_TOKEN", client.users.add("job", backup=True))
        client.users.remove("anyone")
    assert (await dates(), metric()) == ({None}, 0)

    done = run_program("fs", "--servers", address, "--user", "job", "backup", "--into", tmp_path / "backups")
    assert (done.returncode, done.stderr) == (0, "")
    (date,) = await dates()
    assert metric() == pytest.approx(datetime.fromisoformat(date).timestamp(), abs=0.001)

    await cluster.stop(1, 2, 3)  # A thread writes the audit log, which is complete only now.
    events = map(json.loads, (cluster.place(1) / "audit.log").read_text().splitlines())
    assert [each["event"] for each in events if each["user"] == "job"][-1] == "backup completed"
    await cluster.start()
    with Client(address, auth=("root", root)) as client:
        client.write("b", b"1")  # The servers have applied their logs once they agree on this.
    assert await dates() == {date}
