"""What services do with the Python client: elect a leader, fence its writes, and announce themselves.

Each recipe takes two clients and a free name, checks what they see, and leaves the name free again.
"""

import time
from contextlib import ExitStack, suppress

from fileserver.client import Client, LockHeldError, LockLostError, NoSuchFileError, name_of
from tests.product.clusters import eventually
from tests.product.model import DAY_SECONDS, Broken, require

_SHORT_LEASE_SECONDS = 2


def _content(client: Client, path: str) -> bytes | None:
    with suppress(NoSuchFileError):
        return client.read(path).content
    return None


def _require_lease(client: Client, path: str) -> None:
    """Check what makes the file vanish after a crash, and keeps commands for many files away from it."""
    file = client.info(path)
    require(0 < file.expires_in_seconds <= DAY_SECONDS, f"the file expires in {file.expires_in_seconds} s")
    require("quintet-lock" in file.attributes, "the file isn't marked as a lock")


def _commits_under(lock, client: Client, path: str) -> bool:
    try:
        with client.transaction(lock=lock) as transaction:
            transaction.check(name_of(f"{path}.missing"), 0)
    except LockLostError:
        return False
    return True


def hand_over(first: Client, second: Client, path: str) -> None:
    """Check that an election has one leader at a time, whom everybody can look up."""
    with first.election(path, "first", lease_seconds=DAY_SECONDS) as term:
        _require_lease(second, path)
        leader = second.leader(path)
        require(leader and leader.value == b"first", f"the leader is {leader}")
        name = second.info(path).name
        values = [(file.content, file.version) for file in second.read_all(path) if file.name == name]
        require(values == [(b"first", term.version)], f"read_all returns {values}")
        with suppress(LockHeldError), second.election(path, "second", lease_seconds=DAY_SECONDS, wait_seconds=0):
            raise Broken("two candidates lead at once")
        require(_commits_under(term, first, path), "the leader's transaction is refused")
    require(second.leader(path) is None, "a leader that has resigned is still named")
    leader = second.campaign(path, "second", lambda _: first.leader(path), lease_seconds=DAY_SECONDS)
    require(leader and leader.value == b"second", f"during a campaign, the leader is {leader}")


def depose(first: Client, second: Client, path: str) -> None:
    """Check that a leader whose file is gone can neither commit, nor remove its successor's file."""
    with ExitStack() as successor:
        with suppress(LockLostError), first.election(path, "first", lease_seconds=DAY_SECONDS) as term:
            second.delete(path, second.stat(path).version)
            successor.enter_context(second.election(path, "second", lease_seconds=DAY_SECONDS, wait_seconds=0))
            require(not _commits_under(term, first, path), "a deposed leader has committed a transaction")
        require(_content(second, path) == b"second", "a deposed leader has removed its successor")


def renew(first: Client, second: Client, path: str) -> None:
    """Check that a lock outlasts its lease. A stall of the machine can cost the lock, so one success is enough."""

    def outlasts_lease() -> bool:
        with suppress(LockLostError, NoSuchFileError), first.lock(path, lease_seconds=_SHORT_LEASE_SECONDS):
            version = second.stat(path).version
            time.sleep(_SHORT_LEASE_SECONDS + 0.5)
            return second.stat(path).version == version
        return False

    eventually(outlasts_lease, "a lock isn't renewed")
    eventually(lambda: not second.exists(path), "a released lock stays")


def succeed_announcer(first: Client, second: Client, path: str) -> None:
    """Check that the newest announcer has the name, and that each one withdraws only its own file."""
    with ExitStack() as successor:
        with first.announce(path, "first", lease_seconds=DAY_SECONDS):
            require(_content(second, path) == b"first", "the announcement is missing")
            _require_lease(second, path)
            successor.enter_context(second.announce(path, "second", lease_seconds=DAY_SECONDS))
        require(_content(first, path) == b"second", "an announcer has withdrawn its successor's file")
    require(_content(first, path) is None, "a withdrawn announcement stays")


def restore_announcement(first: Client, second: Client, path: str) -> None:
    """Check that a deleted announcement comes back."""
    with first.announce(path, "first", lease_seconds=_SHORT_LEASE_SECONDS):
        with suppress(NoSuchFileError):  # It expires if the machine stalls.
            second.delete(path)
        eventually(lambda: _content(second, path) == b"first", "a deleted announcement doesn't come back")
    eventually(lambda: not second.exists(path), "a withdrawn announcement stays")


RECIPES = {each.__name__: each for each in (hand_over, depose, renew, succeed_announcer, restore_announcement)}
