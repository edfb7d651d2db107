"""Blocking calls while the system refuses to start threads."""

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


@pytest.mark.usefixtures("refusals")
async def test_a_peer_whose_name_cannot_be_looked_up_is_only_unreachable() -> None:
    with pytest.raises(OSError, match="can't start new thread"):
        await OsNetwork().dial(Address("localhost", 1))


def test_a_server_starts_threads_in_no_other_way() -> None:
    folders = ("raftnode", "fileserver/host", "fileserver/server")
    users = [
        each.name for folder in folders for each in (ROOT / folder).rglob("*.py") if "to_thread" in each.read_text()
    ]
    assert users == ["threads.py"]
