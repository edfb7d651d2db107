"""Waits for a lock, first come, first served.

If nobody holds the lock or waits for it, a contender takes it. Otherwise it joins the
:mod:`~fileserver.client.locks.queue` and watches the entry ahead of its own; the first one watches the lock. So a
release wakes one waiter. Of the waiters that share a client, only the foremost watches, which saves connections.
"""

from __future__ import annotations

import math
import os
import socket
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

from fileserver.client.arguments import Seconds, check_wait, encode_name, whole_seconds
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
from fileserver.client.locks.election import read_lock
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.lock_file import LockFile
from fileserver.client.locks.queue import Place
from fileserver.client.watches.watch import Watcher
from fileserver.model.commands import Delete, Proposal
from fileserver.protocol.requests import Request

REPLY_SECONDS: Final = 3.0
"""How long a request may take even if less time is left to wait. Otherwise ``wait_seconds=0`` could never succeed."""
_POLL_SECONDS: Final = 0.2
_REFUSALS_MAX: Final = 3
_HOLDER_BYTES_MAX: Final = 200
_UNKNOWN_HOLDER: Final = "another client"

Waiters: TypeAlias = dict["Contender", tuple[object, float]]
"""The contenders that are waiting on one client, each with the line that it is in and its rank there."""


class Terms(NamedTuple):
    """What a contender asks for."""

    name: bytes
    content: bytes | None
    """Tells others who holds the lock. None names the process."""
    lease_seconds: int
    wait_seconds: float = math.inf

    @classmethod
    def checked(cls, name: bytes | str, content: bytes | None, lease: Seconds, wait: Seconds | None) -> Terms:
        """Check the arguments of a lock or an election."""
        if (lease_seconds := whole_seconds("lease_seconds", lease)) < 1:
            raise ValueError(f"lease_seconds must be 1 or more, not {lease}")
        wait_seconds = math.inf if wait is None else check_wait("wait_seconds", wait)
        return cls(encode_name(name), content, lease_seconds, wait_seconds)


class _Lookout:
    """Watches one file at a time: the entry ahead in the queue, or the lock."""

    def __init__(self, session: Session) -> None:
        self.is_possible = True
        """False once a server has turned out to keep no history. The contender has to poll then."""
        self.name = b""
        """The file whose changes can't be missed; empty while no file is watched."""
        self._session: Final = session
        self._watcher: Watcher | None = None

    async def begin(self, name: bytes, timeout_seconds: float) -> None:
        """Watch this file from now on."""
        self.close()
        watcher = self._watcher = Watcher(self._session, name, None, with_content=False)
        try:
            await watcher.start(timeout_seconds)
            self.name = name
        except BadRequestError:
            self.is_possible = False

    async def wait(self, seconds: float) -> bool:
        """Wait for the next event, and return whether the file may have changed."""
        if self._watcher is None:
            return True
        try:
            change = await self._watcher.wait(seconds)  # The watch also reports files with longer names.
        except BadRequestError:  # The watch has moved to a server without a history.
            self.is_possible = False
            self.close()
            return True
        return change is not None and (change.name == self.name or change.what == "reset")

    def close(self) -> None:
        """Stop watching. This ends a `wait`."""
        watcher, self._watcher, self.name = self._watcher, None, b""
        if watcher is not None:
            watcher.close()


class Contender:
    """One attempt to acquire a lock."""

    def __init__(self, session: Session, terms: Terms, waiters: Waiters) -> None:
        """``waiters`` is empty at first, and shared by all contenders of the session."""
        self.has_sent_change = False
        """Whether cancelling `acquire`, instead of calling `stop`, could leave a file behind."""
        self._session: Final = session
        self._now: Final = session.driver.lease_time
        self._home: Final = session.driver.home()
        self._terms: Final = terms
        self._waiters: Final = waiters
        self._until = self._now() + terms.wait_seconds
        self._place: Final = Place(session.driver, self._call, terms.name, terms.lease_seconds)
        self._holder = _UNKNOWN_HOLDER
        self._is_stopped = False
        self._woken = session.driver.event()
        self._lookout: Final = _Lookout(session)
        self._refusals = 0

    async def acquire(self) -> Holding | None:
        """Wait for the lock. Return None if `stop` is called before it is acquired.

        Raises:
            LockHeldError: the time to wait is up.
            ClientError: the cluster can't be reached at first, or refuses the lock.
        """
        try:
            lock_file = await self._try_at_once() or await self._wait()
            return None if lock_file is None else Holding(self._session, lock_file)
        finally:
            self._until = -math.inf
            self._lookout.close()
            try:
                await self._place.leave()
            finally:
                self._leave_line()

    def stop(self) -> None:
        """Let `acquire` leave the queue and return, as soon as the request in flight has its reply."""
        self._is_stopped = True
        self._woken.set()
        self._lookout.close()

    async def _try_at_once(self) -> LockFile | None:
        """Acquire the lock if nobody holds it or waits for it. Otherwise join the queue, if there is time to wait."""
        line = self._line(is_queued=True)
        is_wanted = any(each == line for each, _ in self._waiters.copy().values()) or await self._place.predecessor()
        if not is_wanted and (lock_file := await self._take()):
            return lock_file
        if self._now() < self._until and not self._is_stopped:
            await self._join()
        return None

    async def _wait(self) -> LockFile | None:
        while not self._is_stopped:
            try:
                if self._now() >= self._until:
                    await self._is_held()
                    break
                if lock_file := await self._advance():
                    return lock_file
            except (NotAppliedError, OutcomeUnknownError):  # A waiter outlasts an outage.
                if self._now() >= self._until:
                    break
                await self._pause(_POLL_SECONDS)
        if self._is_stopped:
            return None
        raise LockHeldError(f"{self._terms.name.decode()} is locked by {self._holder}")

    async def _advance(self) -> LockFile | None:
        """Acquire the lock if it is this contender's turn. Otherwise wait until that may have changed."""
        if self._now() >= self._place.renew_at:
            await self._place.renew()
        if self._place.is_possible and not self._place.version:
            await self._join()
        self._woken = self._session.driver.event()
        if self._first_in_line(self._waiters[self][0]) is not self:
            self._lookout.close()
            await self._pause(self._seconds_to_wait())
        elif entry := await self._place.predecessor():
            await self._await_change(entry)
        elif await self._is_held():
            await self._await_change(self._terms.name)
        else:
            return await self._take()
        return None

    async def _take(self) -> LockFile | None:
        """Acquire the lock if it is free, and leave the queue at that instant. A replaced cluster's grant is void."""
        if self._is_stopped:
            return None
        name, content, seconds, _ = self._terms
        process = os.fsencode(f"process {os.getpid()} on {socket.gethostname()}")
        lock_file = LockFile(name, seconds, process if content is None else content)
        request, breaks = lock_file.request(self._now()), self._session.servers.breaks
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
            # It is still this contender's turn. If requests are slow, a new entry would expire as well.
            return await self._take() if has_entry_expired else None
        except BadRequestError as error:
            if not await self._may_pass(error):
                raise
            await self._pause(_POLL_SECONDS)
            return None
        return lock_file if lock_file.seconds_left(self._now()) and breaks == self._session.servers.breaks else None

    async def _may_pass(self, refusal: BadRequestError) -> bool:
        """Return whether the lock may have been refused only because other contenders have used up a quota."""
        if isinstance(refusal, DeniedError):
            return False
        has_rivals = not self._place.version and (await self._place.entries() or await self._is_held())
        self._refusals = 0 if has_rivals else self._refusals + 1
        return bool(has_rivals) or (self._refusals < _REFUSALS_MAX and self._now() + 1 < self._until)

    async def _is_held(self) -> bool:
        """Return whether somebody holds the lock, and note who. Raises BadRequestError if the file isn't a lock."""
        holder = await read_lock(self._call, self._terms.name, _HOLDER_BYTES_MAX)
        self._holder = _UNKNOWN_HOLDER if holder is None else holder.value.decode("utf-8", "replace")
        return holder is not None

    # Waiting

    async def _await_change(self, name: bytes) -> None:
        """Wait until a file may have changed since it was last looked at, or the time is up."""
        if not self._lookout.is_possible:
            await self._pause(min(_POLL_SECONDS, self._seconds_to_wait()))
            return
        if self._lookout.name != name and not self._is_stopped:
            await self._lookout.begin(name, self._timeout_seconds())
            return  # The file may have changed before the watch began.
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
        self._waiters[self] = self._line(is_queued=self._place.is_possible), self._place.version or self._now()

    def _line(self, is_queued: bool) -> object:
        """Identify the waiters that take turns to watch. They wake each other, so they need the same home."""
        return self._terms.name, is_queued, self._home

    def _first_in_line(self, line: object) -> Contender | None:
        ranks = {waiter: rank for waiter, (each, rank) in self._waiters.copy().items() if each == line}
        return min(ranks, key=ranks.__getitem__, default=None)

    def _leave_line(self) -> None:
        with suppress(KeyError):
            if first := self._first_in_line(self._waiters.pop(self)[0]):
                self._place.pass_on(first._place)  # noqa: SLF001 - it is of this class
                first._woken.set()  # noqa: SLF001 - it is of this class

    # Requests

    def _call(self, request: Request) -> Awaitable[Reply]:
        self.has_sent_change |= isinstance(request, Proposal)
        return self._session.call_urgently(request, self._timeout_seconds())

    def _timeout_seconds(self) -> float:
        return max(self._until - self._now(), REPLY_SECONDS)
