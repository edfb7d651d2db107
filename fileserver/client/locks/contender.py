"""Waits for a lock, first come, first served.

If nobody holds the lock or waits for it, a contender takes it. Otherwise it joins the
:mod:`~fileserver.client.locks.queue` and watches the entry ahead of its own; the first one watches the lock. So a
release wakes one waiter. Of the waiters that share a client, only the foremost watches, which saves connections.
"""

from __future__ import annotations

import logging
import math
import os
import socket
from collections.abc import Awaitable
from typing import Final, NamedTuple, TypeAlias

from fileserver.client.arguments import AnyName, Seconds, check_wait, encode_name, whole_seconds
from fileserver.client.core.failures import TrustWarning
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import (
    BadRequestError,
    DeniedError,
    LockHeldError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.forks import OriginalProcess
from fileserver.client.locks.election import read_lock_file
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.lock_file import LockFile
from fileserver.client.locks.lookout import Lookout
from fileserver.client.locks.queue import Place
from fileserver.model.commands import Delete, Proposal
from fileserver.model.content.contents import bytes_of
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.queries import ReadRange
from fileserver.protocol.requests import Request

REPLY_SECONDS: Final = 3.0
"""How long a request may take even if less time is left to wait. Otherwise ``wait_seconds=0`` could never succeed."""
_POLL_SECONDS: Final = 0.2
_REFUSALS_MAX: Final = 3
"""After this many refusals in a row that no rival explains, the error is raised."""
_HOLDER_BYTES_MAX: Final = 200
_UNKNOWN_HOLDER: Final = "another client"
_UNMARKED: Final = (
    "%s isn't marked as a lock, so it may be data with an expiry. The lock can't be taken until that file is gone: "
    "use different names for a lock and its data"
)


class _Line(NamedTuple):
    """Identifies the waiters of one client that take turns to watch."""

    lock: bytes
    is_queued: bool
    home: object
    """They wake each other, so they need the same `Driver.home`."""


class _Position(NamedTuple):
    """Where a contender stands among the waiters of its client."""

    line: _Line
    rank: float
    """The version of its entry in the queue; without a queue, the time of its arrival. The lowest is first."""


Waiters: TypeAlias = dict["Contender", _Position]
"""The contenders that are waiting on one client. Threads share this, so iterate over a copy."""


class Terms(NamedTuple):
    """What a contender asks for."""

    name: bytes
    content: bytes | None
    """Tells others who holds the lock. None names the process."""
    lease_seconds: int
    wait_seconds: float = math.inf

    @classmethod
    def checked(cls, name: AnyName, content: bytes | None, lease: Seconds, wait: Seconds | None) -> Terms:
        """Check the arguments of a lock or an election."""
        if (lease_seconds := whole_seconds("lease_seconds", lease)) < 1:
            raise ValueError(f"lease_seconds must be 1 or more, not {lease}")
        wait_seconds = math.inf if wait is None else check_wait("wait_seconds", wait)
        return cls(encode_name(name), content, lease_seconds, wait_seconds)


class Contender:
    """One attempt to acquire a lock."""

    def __init__(self, session: Session, terms: Terms, waiters: Waiters) -> None:
        """``waiters`` is empty at first, and shared by all contenders of the session."""
        self.has_sent_change = False
        """Whether cancelling `acquire`, instead of calling `stop`, could leave a file behind."""
        self._session: Final = session
        self._now: Final = session.driver.lease_time
        self._origin: Final = OriginalProcess()
        self._home: Final = session.driver.home()
        self.terms: Final = terms
        self._waiters: Final = waiters
        self._until = self._now() + terms.wait_seconds
        """When to stop waiting, in lease time."""
        self._place: Final = Place(session.driver, self._call, terms.name, terms.lease_seconds)
        self._holder = _UNKNOWN_HOLDER
        self._is_stopped = False
        self._woken = session.driver.event()
        self._lookout: Final = Lookout(session)
        self._refusals = 0
        self._has_warned = False

    async def acquire(self) -> Holding | None:
        """Wait for the lock. Return None if `stop` is called before it is acquired.

        Raises:
            LockHeldError: the time to wait is up.
            ClientError: the cluster can't be reached at first, or refuses the lock.
        """
        try:
            lock_file = await self._try_at_once()
            if lock_file is None:
                lock_file = await self._wait()
            if lock_file is None:
                return None
            return Holding(self._session, lock_file)
        finally:
            self._until = self._now()  # The wait is over, so leaving the queue gets only `REPLY_SECONDS`.
            self._lookout.close()
            try:
                await self._place.leave()
            finally:
                self._leave_line()

    def stop(self) -> None:
        """Let `acquire` leave the queue and return, as soon as the request in flight has its reply."""
        if self._origin.is_inherited:
            return
        self._is_stopped = True
        self._woken.set()
        self._lookout.close()

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` was called."""
        return self._is_stopped

    def is_blocked_by(self, holding: Holding) -> bool:
        """Return whether a holding of the same client currently holds the lock that this contender wants."""
        is_same_lock = holding.driver is self._session.driver and holding.lock_file.name == self.terms.name
        return is_same_lock and holding.seconds_left > 0

    async def _try_at_once(self) -> LockFile | None:
        """Acquire the lock if nobody holds it or waits for it. Otherwise join the queue, if there is time to wait."""
        if not await self._has_waiters():
            lock_file = await self._take()
            if lock_file is not None:
                return lock_file
        if self._now() < self._until and not self._is_stopped:
            await self._join()
        return None

    async def _has_waiters(self) -> bool:
        """Return whether anybody is queued for the lock. A waiter of the same client saves the request."""
        line = self._line(is_queued=True)
        if any(position.line == line for position in self._waiters.copy().values()):
            return True
        return await self._place.predecessor() is not None

    async def _wait(self) -> LockFile | None:
        trust_warning = TrustWarning()
        while not self._is_stopped:
            try:
                if self._now() >= self._until:
                    await self._is_held()  # Find out the holder, for the error message.
                    await self._lookout.end()
                    break
                if lock_file := await self._advance():
                    return lock_file
            except (NotAppliedError, OutcomeUnknownError) as error:  # A waiter outlasts an outage.
                trust_warning.log_if_untrusted(error)
                if self._now() >= self._until:
                    break
                await self._pause(_POLL_SECONDS)
        if self._is_stopped:
            return None
        raise LockHeldError(f"{self.terms.name.decode()} is locked by {self._holder}")

    async def _advance(self) -> LockFile | None:
        """Acquire the lock if it is this contender's turn. Otherwise wait until that may have changed."""
        if self._now() >= self._place.renew_at:
            await self._place.renew()
        if self._place.is_possible and not self._place.version:
            await self._join()
        self._woken = self._session.driver.event()
        # The flag is renewed before this test, so that a waiter who leaves right after the test still ends the pause.
        if self._first_in_line(self._waiters[self].line) is not self:
            await self._lookout.end()
            await self._pause(self._seconds_to_wait())
        elif entry := await self._place.predecessor():
            await self._await_change(entry)
        elif await self._is_held():
            await self._await_change(self.terms.name)
        else:
            await self._lookout.end()  # Afterwards, this would use up some of the lease.
            return await self._take()
        return None

    async def _take(self) -> LockFile | None:
        """Acquire the lock if it is free, and leave the queue at that instant. A replaced cluster's grant is void."""
        if self._is_stopped:
            return None
        content = self.terms.content
        if content is None:
            content = os.fsencode(f"process {os.getpid()} on {socket.gethostname()}")
        lock_file = LockFile(self.terms.name, self.terms.lease_seconds, content)
        request = lock_file.request(self._now())
        breaks = self._session.servers.breaks
        if self._place.version:  # The result is the last version, so the lock has to come last.
            request = Proposal((Delete(self._place.entry), *request.commands), is_transaction=True)
        try:
            lock_file.granted(expect(int, await self._call(request)))
            self._place.forget()
            if not lock_file.seconds_until_renewal(self._now()):  # A slow reply leaves little of the lease.
                lock_file.granted(expect(int, await self._call(lock_file.request(self._now()))))
        except VersionError:
            return None
        except NoSuchFileError:
            has_entry_expired = bool(self._place.version)
            self._place.forget()
            if has_entry_expired:
                # It is still this contender's turn. If requests are slow, a new entry would expire as well.
                return await self._take()
            return None
        except BadRequestError as error:
            if not await self._may_be_temporary(error):
                raise
            await self._pause(_POLL_SECONDS)
            return None
        is_same_cluster = breaks == self._session.servers.breaks
        if is_same_cluster and lock_file.seconds_left(self._now()):
            return lock_file
        return None

    async def _may_be_temporary(self, refusal: BadRequestError) -> bool:
        """Return whether the lock may have been refused only because other contenders have used up a quota."""
        if isinstance(refusal, DeniedError):
            return False
        has_rivals = not self._place.version and (await self._place.entries() or await self._is_held())
        if has_rivals:
            self._refusals = 0
            return True
        # A rival may have left between the refusal and the check above, so try a few more times.
        self._refusals += 1
        has_time = self._now() + 1 < self._until
        return self._refusals < _REFUSALS_MAX and has_time

    async def _is_held(self) -> bool:
        """Return whether somebody holds the lock, and note who. Raises BadRequestError if the file isn't a lock."""
        holder = await read_lock_file(self._call, ReadRange(self.terms.name, 0, _HOLDER_BYTES_MAX, with_details=True))
        if holder is None:
            self._holder = _UNKNOWN_HOLDER
            return False
        self._holder = bytes_of(holder.content).decode("utf-8", "replace")
        # This can't be an error, because other programs take locks with a plain `cas`.
        if not is_lock(holder.file) and not self._has_warned:
            self._has_warned = True
            logging.getLogger("fileserver.client").warning(_UNMARKED, self.terms.name.decode())
        return True

    # Waiting

    async def _await_change(self, name: bytes) -> None:
        """Wait until a file may have changed since it was last looked at, or the time is up."""
        if not self._lookout.is_possible:
            await self._pause(min(_POLL_SECONDS, self._seconds_to_wait()))
            return
        if self._lookout.name != name and not self._is_stopped:
            await self._lookout.begin(name, self._timeout_seconds())
            # The file may have been deleted after the caller read it, but before the watch began. No event would report
            # that, so the caller has to read it again. From now on, the watch sees every change.
            return
        while self._now() < self._until and not self._is_stopped:
            if self._now() >= self._place.renew_at:
                await self._place.renew()
                if not self._place.version:
                    break
            if await self._lookout.wait(self._seconds_to_wait()):
                break

    async def _pause(self, seconds: float) -> None:
        """Wait until the time is up, or this contender is stopped or becomes the first in its line."""
        if not self._is_stopped and await self._woken.wait(seconds):
            self._woken = self._session.driver.event()

    def _seconds_to_wait(self) -> float:
        return max(min(self._until, self._place.renew_at) - self._now(), 0)

    # The waiters of one client

    async def _join(self) -> None:
        """Go to the end of the queue if that is possible, and to the end of this client's line in any case."""
        self._leave_line()
        if self._place.is_possible:
            await self._place.join()
        rank = self._place.version or self._now()
        self._waiters[self] = _Position(self._line(is_queued=self._place.is_possible), rank)

    def _line(self, *, is_queued: bool) -> _Line:
        return _Line(self.terms.name, is_queued, self._home)

    def _first_in_line(self, line: _Line) -> Contender | None:
        ranks = {waiter: position.rank for waiter, position in self._waiters.copy().items() if position.line == line}
        return min(ranks, key=ranks.__getitem__, default=None)

    def _leave_line(self) -> None:
        """Leave this client's line, and wake the waiter that has to watch from now on."""
        position = self._waiters.pop(self, None)
        if position is None:
            return
        first = self._first_in_line(position.line)
        if first is not None:
            self._place.pass_on(first._place)  # noqa: SLF001 - it is of this class
            first._woken.set()  # noqa: SLF001 - it is of this class

    # Requests

    def _call(self, request: Request) -> Awaitable[Reply]:
        self._origin.check("lock")  # The entry in the queue is the parent's.
        if isinstance(request, Proposal):
            self.has_sent_change = True
        return self._session.call_urgently(request, self._timeout_seconds())

    def _timeout_seconds(self) -> float:
        return max(self._until - self._now(), REPLY_SECONDS)
