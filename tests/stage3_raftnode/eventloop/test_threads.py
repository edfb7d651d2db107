"""Blocking calls while the system refuses to start threads."""

import socket
from pathlib import Path

import pytest
import trio

from raftnode.eventloop.threads import run_in_thread
from raftnode.network.links import Address
from raftnode.network.sockets.os_network import OsNetwork

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture
def refusals(monkeypatch: pytest.MonkeyPatch) -> list[RuntimeError]:
    """The errors that the next calls in threads get."""
    left, run_sync = [RuntimeError("can't start new thread") for _ in range(2)], trio.to_thread.run_sync

    async def refusing(*arguments, **options):
        if left:
            raise left.pop()
        return await run_sync(*arguments, **options)

    monkeypatch.setattr(trio.to_thread, "run_sync", refusing)
    return left


async def test_a_call_waits_for_a_thread(refusals: list[RuntimeError], caplog: pytest.LogCaptureFixture) -> None:
    assert await run_in_thread(divmod, 7, 2) == (3, 1)
    assert (refusals, caplog.messages) == ([], ["waiting for a thread"])


async def test_a_call_that_fails_by_itself_is_not_repeated() -> None:
    errors = [RuntimeError("second"), RuntimeError("first")]

    def fail() -> None:
        raise errors.pop()

    with pytest.raises(RuntimeError, match="first"):
        await run_in_thread(fail)


async def test_only_the_lookup_of_a_name_waits_for_a_thread(refusals: list[RuntimeError]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        for host, refusals_left in (("127.0.0.1", 2), ("localhost", 0)):
            (await OsNetwork().dial(Address(host, server.getsockname()[1]))).close()
            assert len(refusals) == refusals_left


def test_a_server_starts_threads_in_no_other_way() -> None:
    folders = ("raftnode", "fileserver/host", "fileserver/server")
    users = [
        each.name for folder in folders for each in (ROOT / folder).rglob("*.py") if "to_thread" in each.read_text()
    ]
    assert users == ["threads.py"]
