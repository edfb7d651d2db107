"""The last step of a restore brings back the users, and the reply to it may be lost."""

from __future__ import annotations

import pytest

from fileserver.backup.restoring import restore
from fileserver.client import Client
from fileserver.client.errors import DeniedError
from tests.support.backups.progress import Count
from tests.support.backups.round_trips import backup
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = pytest.mark.usefixtures("running_clock")

UPGRADED = [b'STATUS 36\r\n{"leader": 1, "cluster_version": 99}\r\n'] * 9


async def test_the_last_request_is_denied_if_it_is_sent_again() -> None:
    users = b"SETTINGS 17\r\nuser root admin \n\r\nDUMP 2 0\r\nEND\r\n"
    script = Script(b"OK 9\r\n", None, b"ERR_DENIED sign in first closes\r\n", statuses=UPGRADED)
    async with scripted(script) as servers:
        with Client(servers, timeout_seconds=10) as client:
            restored = await in_thread(lambda: restore(client, backup(users), Count()))
    assert [user.name for user in restored.settings.users] == [b"root"]
    assert script.requests[1] == script.requests[2]


async def test_a_restore_without_permission() -> None:
    async with scripted(Script(b"OK 9\r\n", b"ERR_DENIED sign in first closes\r\n", statuses=UPGRADED)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(DeniedError):
            await in_thread(lambda: restore(client, backup(b"DUMP 2 0\r\nEND\r\n"), Count()))


@pytest.mark.full
async def test_a_very_large_file_is_read_again_if_its_server_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fileserver.backup.dumps.COLLECTED_BYTES_MAX", 0)
    content, progress = b"y" * 200_000, Count()
    file = backup(b"DUMP 2 2\r\nFILE 1 1 0 a\r\nx\r\nFILE 2 200000 0 b\r\n%b\r\nEND\r\n" % content)
    script = Script(b"OK 9\r\n", b"OK 1\r\n", None, b"OK 2\r\n", b"OK\r\n", statuses=UPGRADED)
    async with scripted(script) as servers:
        with Client(servers, timeout_seconds=10) as client:
            await in_thread(lambda: restore(client, file, progress))
    assert script.requests[2:4] == [b"import-file b 2 200000\r\n%b\r\n" % content] * 2
    assert (progress.files, len(script.requests)) == (2, 5)
