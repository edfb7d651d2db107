"""Bugs in the client: in its retries, locks, watches and mirrors."""

# ruff: noqa: SLF001 - these bugs are inside the client, where no interface reaches

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.retries import Retries
from fileserver.client.core.servers import Servers
from fileserver.client.core.session import Session
from fileserver.client.locks.contender import Contender
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.lock_file import LockFile
from fileserver.client.locks.queue import Place
from fileserver.client.watches.feed import Feed
from fileserver.client.watches.subscription import Subscription
from fileserver.model.commands import Proposal, Touch
from fileserver.model.events import Event
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_PROGRAMS = "faults=kill,pause clients=1 watchers=0 users=0 programs=3"
_LOCKS = "faults=none clients=1 watchers=0 users=0 lockers=5"
_FOLLOWERS = "faults=kill,partition clients=2 watchers=0 users=0 past=0.0 transactions=0.5 followers=4"


class RetryWithNewIdentity(BuggyServer):
    """A change whose reply is lost is made twice."""

    conditions = _PROGRAMS
    first_seed = 3

    def patched(self) -> AbstractContextManager[object]:
        """Number a change anew for each attempt."""
        encode = Connection.encode

        def renumbered(connection: Connection, call: Call, *arguments: Any) -> int:
            if isinstance(call.request, Proposal):
                call.request.once = None
            return encode(connection, call, *arguments)

        return patch.object(Connection, "encode", renumbered)


class UnknownOutcomeForgotten(BuggyServer):
    """A program is told that its change wasn't applied, although an earlier attempt has made it."""

    conditions = _PROGRAMS
    first_seed = 6

    def patched(self) -> AbstractContextManager[object]:
        """Never remember that a server may have made the change."""
        return patch.object(Retries, "_unsettled", property(lambda _: None, lambda *_: None))


class LearnedAddressIsTrusted(BuggyServer):
    """A program behind a tunnel changes the files of another cluster, which has the same members' addresses."""

    known_from = "librdkafka#1285"
    conditions = f"{_PROGRAMS} tunnel=yes"

    def patched(self) -> AbstractContextManager[object]:
        """Use a learned address without asking whose server is there."""

        async def trust(*_: object) -> None:
            pass

        return patch.object(Servers, "_verify", trust)


class SilenceReplacesTheCluster(BuggyServer):
    """A program loses its locks and open files whenever a server fails to send its status."""

    conditions = f"{_PROGRAMS} tunnel=no"

    def patched(self) -> AbstractContextManager[object]:
        """Learn from a connection's status even if none has arrived."""

        async def check(session: Session, connection: Connection, retries: Retries) -> None:
            try:
                await connection.check(retries.check_until)
            finally:
                session.servers.learn_members(connection.status, connection)

        return patch.object(Session, "_check", check)


class LeaseCountedFromReply(BuggyServer):
    """A client that reads its reply late relies on a lock that another one has."""

    conditions = _LOCKS
    first_seed = 56

    def patched(self) -> AbstractContextManager[object]:
        """Start the lease when its renewal is granted."""
        send = Holding._send

        async def late(holding: Holding, request: Proposal) -> int:
            result = await send(holding, request)
            holding.lock_file.request(holding._now())
            return result

        return patch.object(Holding, "_send", late)


class RenewalWithoutVersion(BuggyServer):
    """A former holder's renewal shortens the lease of the present one, and a third client gets the lock."""

    conditions = f"{_LOCKS} released-only=yes"  # From cluster version 11, the store refuses a plain touch.
    first_seed = 13

    def patched(self) -> AbstractContextManager[object]:
        """Renew with a plain touch, and only then compare the versions."""
        request, granted = LockFile.request, LockFile.granted

        def unconditional(lock_file: LockFile, now: float) -> Proposal:
            conditional = request(lock_file, now)
            return Proposal((Touch(lock_file.name, lock_file.seconds),)) if lock_file.version else conditional

        def compared(lock_file: LockFile, result: int) -> object:
            return granted(lock_file, result) if lock_file.version in (0, result) else lock_file.end()

        return patch.multiple(LockFile, request=unconditional, granted=compared)


class QueueSortedByName(BuggyServer):
    """Waiters get a lock in a random order."""

    conditions = _LOCKS

    def patched(self) -> AbstractContextManager[object]:
        """Compare the names of the entries instead of their versions."""

        async def predecessor(place: Place) -> bytes | None:
            return max((name for _, name in await place.entries() if name < (place.entry or b"~")), default=None)

        return patch.object(Place, "predecessor", predecessor)


class WaiterMissesRelease(BuggyServer):
    """A waiter waits forever if the one ahead of it leaves just before its watch begins."""

    conditions = _LOCKS

    def patched(self) -> AbstractContextManager[object]:
        """Don't look at the file again after the watch has begun."""
        await_change = Contender._await_change

        async def at_once(contender: Contender, name: bytes) -> None:
            if contender._lookout.name != name:
                await contender._lookout.begin(name, contender._timeout_seconds())
            await await_change(contender, name)

        return patch.object(Contender, "_await_change", at_once)


class WatchResumesAtThePresent(BuggyServer):
    """A watch silently misses the changes that were made while it had no connection."""

    conditions = _FOLLOWERS

    def patched(self) -> AbstractContextManager[object]:
        """Forget where the watch was."""
        return patch.object(Feed, "resume_after", None)


class EveryChangeEndsTransaction(BuggyServer):
    """A mirror shows half of a transaction."""

    conditions = _FOLLOWERS.replace("followers=4", "followers=1")

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for the server's mark."""
        add = Feed.add

        def add_and_commit(feed: Feed, event: Event) -> None:
            add(feed, event)
            feed.commit(event.version)

        return patch.object(Feed, "add", add_and_commit)


class AgeConfirmedByAsking(BuggyServer):
    """A mirror whose server doesn't reply claims to be up to date."""

    conditions = _FOLLOWERS

    def patched(self) -> AbstractContextManager[object]:
        """Renew the age when the progress is asked for, instead of when it arrives."""
        check = Subscription._check

        def confirming(subscription: Subscription) -> None:
            subscription._feed.confirmed_at = subscription._asked_at
            check(subscription)

        return patch.object(Subscription, "_check", confirming)
