"""Keeps a file in existence for as long as its process lives.

The file has a lease like a lock, but the newest announcer takes the name at once: a restarted service shouldn't wait
for its crashed predecessor. From then on, an announcer changes only its own file, or creates a missing one. So two
that overlap never fight over the name.

A random attribute identifies the owner. The content can't, because a successor's may be equal. Nor can the version,
which is unknown after a lost reply and differs in a promoted standby.
"""

from __future__ import annotations

import logging
import sys
from contextlib import suppress
from enum import Enum, auto
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.driver import Task, run
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    LockHeldError,
    NoSuchFileError,
    NotAppliedError,
    VersionError,
)
from fileserver.client.forks import OriginalProcess
from fileserver.client.locks.contender import REPLY_SECONDS, Terms
from fileserver.client.locks.exiting import EXIT_SECONDS, give_up_at_exit
from fileserver.client.locks.lock_file import RENEWALS
from fileserver.model.answers import Details
from fileserver.model.commands import Cas, Check, Delete, Proposal, Touch, Write
from fileserver.model.files import File
from fileserver.model.locks.lock_marks import ANNOUNCER_KEY, LOCK_MARK
from fileserver.model.queries import Info
from fileserver.protocol.requests import Request

_logger: Final = logging.getLogger("fileserver.client")
_ATTEMPTS: Final = 3
"""How many renewals can time out within one lease."""
_RETRY_SECONDS: Final = 0.2


class _Withdrawal(Enum):
    """How far the deletion of the file has come."""

    NOT_BEGUN = auto()
    RUNNING = auto()
    ENDED = auto()


class Announcer:
    """One announcement, from `start` to `stop`."""

    def __init__(self, session: Session, terms: Terms) -> None:
        self._session: Final = session
        self._driver: Final = session.driver
        self._name: Final = terms.name
        self._content: Final = terms.content or b""
        self._seconds: Final = terms.lease_seconds
        self._owner: Final = (ANNOUNCER_KEY, self._driver.random_bytes(8).hex())
        self._attributes: Final = (self._owner, LOCK_MARK)  # The mark keeps reverts from resurrecting the file.
        self._origin: Final = OriginalProcess()
        self._home: Final = self._driver.home()
        self._version = 0
        """The version to renew; 0 if the file has to be looked up first."""
        self._breaks = session.servers.breaks
        """The value of `Servers.breaks` for which the last version seen is valid."""
        self._renew_at = 0.0
        self._problem = ""
        self._task: Task | None = None
        self._is_stopped = False
        self._withdrawal = _Withdrawal.NOT_BEGUN
        self._start_error: Exception | None = None
        self._is_decided: Final = self._driver.event()
        self._woken: Final = self._driver.event()
        self._has_ended: Final = self._driver.event()

    async def start(self) -> None:
        """Create or replace the file, and renew it in the background. Raises ClientError."""
        task_name = f"announcement {self._name.decode()}"
        try:
            if self._driver.is_blocking:  # A thread can't be cancelled, so Ctrl+C would have to wait for its write.
                await self._create()
                self._task = self._driver.spawn(self._keep, task_name)
                give_up_at_exit(self)
            else:
                self._task = self._driver.spawn(self._create_and_keep, task_name)
                await self._is_decided.wait()
                if self._start_error is not None:
                    raise self._start_error
        except (BadRequestError, LockHeldError, NotAppliedError):
            raise  # Nothing was written.
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Stop renewing and delete the file, even in a cancelled task. During an outage, leave the file to expire."""
        if self._origin.is_inherited:  # The file stands for the parent.
            return
        if sys.is_finalizing():  # Threads and tasks no longer run.
            return
        self._is_stopped = True
        with self._driver.shield():
            if self._task is not None and self._home == self._driver.home():
                await self._end_task(self._task)
            if self._withdrawal is not _Withdrawal.ENDED:
                await self._withdraw()

    def give_up(self) -> None:
        """Let the thread delete the file, because the process is exiting."""
        self._is_stopped = True
        self._woken.set()
        run(self._has_ended.wait(EXIT_SECONDS))

    async def _end_task(self, task: Task) -> None:
        """Let the task delete the file, after the request in flight, which could otherwise recreate it.

        No shield stops asyncio's own ``Task.cancel``. If that interrupts this wait, the task finishes by itself.
        """
        self._woken.set()
        await self._has_ended.wait(REPLY_SECONDS)
        if self._withdrawal is _Withdrawal.NOT_BEGUN:
            task.cancel()
        await task.join()

    async def _create(self) -> None:
        write = Write(self._name, self._content, self._seconds, self._attributes)
        self._schedule_renewal()
        self._set_version(expect(int, await self._session.call(Proposal((write,)))))
        if self._driver.lease_time() >= self._renew_at:  # After a slow reply, the file may have expired already.
            await self._refresh()

    async def _create_and_keep(self) -> None:
        """Send the first write where the caller's cancellation can't reach it.

        Otherwise the withdrawal could overtake the abandoned write, find no file, and leave the service listed.
        """
        self._start_error = ClientError("the announcement was cancelled before it began")
        try:
            await self._create()
        except Exception as error:  # noqa: BLE001 - `start` raises it
            self._start_error = error
        else:
            self._start_error = None
            self._is_decided.set()
            await self._keep()
        finally:
            self._is_decided.set()
            self._has_ended.set()

    async def _keep(self) -> None:
        try:
            while not self._is_stopped:
                await self._woken.wait(self._renew_at - self._driver.lease_time())
                if not self._is_stopped:
                    await self._refresh()
            if self._withdrawal is _Withdrawal.NOT_BEGUN:
                await self._withdraw()
        finally:
            self._has_ended.set()

    async def _withdraw(self) -> None:
        """Delete the file if it is still ours, or leave it to expire."""
        self._withdrawal = _Withdrawal.RUNNING
        self._set_version(0)
        with suppress(ClientError):
            file = await self._look_up()
            if file is not None and self._owns(file):
                await self._send(Proposal((Delete(self._name, file.version),)))
        self._withdrawal = _Withdrawal.ENDED

    def _schedule_renewal(self) -> None:
        self._renew_at = self._driver.lease_time() + self._seconds / RENEWALS

    async def _refresh(self) -> None:
        """Renew or restore the file, and schedule the next attempt."""
        self._schedule_renewal()
        try:
            if not await self._renew():
                await self._restore()
        except BadRequestError as refusal:  # An admin may yet restore the permission or raise the quota.
            self._report(str(refusal))
        except ClientError as error:
            self._report(str(error))
            self._renew_at = self._driver.lease_time() + _RETRY_SECONDS

    async def _renew(self) -> bool:
        """Extend the lease. Return False if the file is no longer as it was written."""
        if not self._version or self._breaks != self._session.servers.breaks:
            return False
        timeout_seconds = self._seconds / _ATTEMPTS
        if self._problem:  # A short timeout abandons a dead server in time, but a slow cluster would never meet it.
            timeout_seconds = max(timeout_seconds, REPLY_SECONDS)
        commands = Check(self._name, self._version), Touch(self._name, self._seconds)
        try:
            await self._send(Proposal(commands, is_transaction=True), timeout_seconds)
        except (NoSuchFileError, VersionError):
            return False
        self._problem = ""
        return True

    async def _restore(self) -> None:
        """Write the file again, unless somebody else's has replaced it."""
        self._set_version(0)
        file = await self._look_up()
        if self._is_stopped:
            return
        if file is not None and not self._owns(file):
            self._report("another writer has replaced the file; waiting until that one is gone")
            return
        if_version = 0 if file is None else file.version
        cas = Cas(self._name, self._content, if_version, self._seconds, self._attributes)
        self._set_version(expect(int, await self._send(Proposal((cas,)))))

    def _set_version(self, version: int) -> None:
        """Record the version, and protect it from this client's writes, which would outlive the process."""
        held_locks = self._session.held_locks
        if version:
            held_locks[self._name] = version
        elif held_locks.get(self._name) == self._version:
            held_locks.pop(self._name, None)
        self._version = version

    def _owns(self, file: File) -> bool:
        return self._owner in file.attributes

    async def _look_up(self) -> File | None:
        self._breaks = self._session.servers.breaks
        try:
            return expect(Details, await self._send(Info(self._name))).file
        except NoSuchFileError:
            return None

    async def _send(self, request: Request, timeout_seconds: float = REPLY_SECONDS) -> Reply:
        call = Call(request, is_urgent=True)
        call.breaks = self._breaks
        return await self._session.perform(call, timeout_seconds)

    def _report(self, problem: str) -> None:
        if problem != self._problem:
            _logger.warning("can't renew the announcement %s: %s", self._name.decode(), problem)
        self._problem = problem
