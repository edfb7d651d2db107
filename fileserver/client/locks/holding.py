"""Renews and releases a lock that has been acquired. :mod:`~fileserver.client.locks.lock_file` has the rules."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import REPLACED, Session
from fileserver.client.errors import (
    ClientError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.forks import OriginalProcess
from fileserver.client.locks.exiting import EXIT_SECONDS
from fileserver.client.locks.lock_file import LockFile
from fileserver.model.commands import Proposal

_ATTEMPTS: Final = 3
"""How many renewals can time out in the time that a lease lasts."""
_RETRY_SECONDS: Final = 0.1


class Holding:
    """An acquired lock. Run `keep` in the background; at the end, `stop` it, wait for it, and `release`."""

    def __init__(self, session: Session, lock_file: LockFile) -> None:
        self.lock_file: Final = lock_file
        self.driver: Final = session.driver
        self.origin: Final = OriginalProcess()
        self._session: Final = session
        self._breaks: Final = session.servers.breaks
        self._now: Final = session.driver.lease_time
        self._is_stopped: Final = session.driver.event()
        self._why_lost = "it couldn't be renewed in time"
        session.held_locks[lock_file.name] = lock_file.version

    @property
    def seconds_left(self) -> float:
        """For how long the lock is held even if it can't be renewed; 0 if it was lost or released."""
        if self.origin.is_inherited:
            self.lose("it was acquired before a fork, and only the parent process holds it")
        elif self._breaks != self._session.servers.breaks:  # Another holder may have the same version there.
            self.lose(REPLACED)
        return self.lock_file.seconds_left(self._now())

    def check(self) -> None:
        """Raise LockLostError unless the lock is held."""
        if not self.seconds_left:
            raise LockLostError(f"the lock {self.lock_file.name.decode()} was lost: {self._why_lost}")

    @property
    def cluster_id(self) -> str | None:
        """The cluster in which the lock is renewed; None if no server has told."""
        return self._session.servers.cluster_id

    async def keep(self, on_attempt: Callable[[], None] = lambda: None) -> None:
        """Renew the lock until it is lost or `stop` is called. ``on_attempt`` is called after each attempt."""
        lock_file = self.lock_file
        while True:
            pause_seconds = max(lock_file.seconds_until_renewal(self._now()), _RETRY_SECONDS)
            is_stopped = await self._is_stopped.wait(pause_seconds)
            if is_stopped or not self.seconds_left:
                return
            try:
                result = expect(int, await self._send(lock_file.request(self._now())))
            except (NoSuchFileError, VersionError) as error:
                self.lose(str(error))
            except ClientError as error:
                self._why_lost = f"it couldn't be renewed in time: {error}"
            else:
                if self.seconds_left:  # A lock that was reported as lost stays lost.
                    lock_file.granted(result)
            on_attempt()

    def stop(self) -> None:
        """Let `keep` return."""
        if not self.origin.is_inherited:
            self._is_stopped.set()
        self._unprotect()

    def _unprotect(self) -> None:
        """Let this client write to the lock's name again."""
        held_locks = self._session.held_locks
        if held_locks.get(self.lock_file.name) == self.lock_file.version:
            held_locks.pop(self.lock_file.name, None)

    def lose(self, why: str | None = None) -> None:
        """Regard the lock as lost from now on."""
        if why:
            self._why_lost = why
        self.lock_file.end()

    async def release(self) -> None:
        """Let others have the lock. Raises LockLostError if it was lost before."""
        self._unprotect()  # Nobody stops a lock that was granted after its waiter had given up.
        self.check()
        self._why_lost = "it has been released"
        try:
            await self._send(self.lock_file.end())
        except (NoSuchFileError, VersionError) as error:
            self.lose(str(error))
            self.check()  # This always raises, since the lease has ended.
        except (NotAppliedError, OutcomeUnknownError):
            if self._breaks != self._session.servers.breaks:  # Otherwise the lock will expire.
                self.check()

    async def give_up(self) -> None:
        """Try briefly to release the lock, without the help of its thread. The process is exiting."""
        self._why_lost = "the process is exiting"
        call = Call(self.lock_file.end(), is_urgent=True)
        call.breaks = self._breaks
        with suppress(ClientError):
            await self._session.perform(call, EXIT_SECONDS)

    async def _send(self, request: Proposal) -> Reply:
        call = Call(request, is_urgent=True)
        call.breaks = self._breaks
        return await self._session.perform(call, self.lock_file.seconds / _ATTEMPTS)
