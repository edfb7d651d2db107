"""Locks and elections for Trio and asyncio programs.

A background task acquires, renews and releases the lock. The caller's cancellation doesn't reach it, so it learns the
outcome of a change that is in flight, and can undo it.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from types import TracebackType
from typing import Final

from fileserver.client.callers import current_task
from fileserver.client.core.driver import Driver
from fileserver.client.dependents import Dependents
from fileserver.client.errors import ClientError, LockLostError
from fileserver.client.guesses.unused_locks import NeedsBlock
from fileserver.client.locks.contender import REPLY_SECONDS, Contender
from fileserver.client.locks.election import Observer
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.lock import BaseHeldLock, OpenBlocks
from fileserver.client.locks.reentry import record_owner, refuse_reentry
from fileserver.client.results import Leader
from fileserver.client.watches.following import AsyncFollowing

_UNWINDING_SECONDS: Final = 1.0
"""How long a closing client waits for the blocks that it has cancelled. A block may have been abandoned."""


class _Ending(Enum):
    """The reason why the lock is given up."""

    BLOCK = auto()
    """The end of the block, or a call of `release` within it."""
    CLOSING_CLIENT = auto()
    """The client, which is being closed. The block raises LockLostError."""
    OTHER_LOOP = auto()
    """A task of another event loop. It has released the lock itself, so the background task must not."""


class _LockScope:
    """One ``async with`` statement, from waiting to releasing.

    The block and the background task meet at three events. The task sets ``_is_decided`` once the wait is over, with or
    without the lock. The block sets ``_is_stopped`` once it no longer wants the lock, which can be earlier. The task
    sets ``_has_ended`` last. Between the first two, the block's deadline is always the end of the lease.
    """

    def __init__(self, driver: Driver, contender: Contender) -> None:
        from fileserver.client.locks.async_block import new_block  # noqa: PLC0415 - blocking programs needn't wait

        self.block: Final = new_block(driver)
        self._driver: Final = driver
        self._contender: Final = contender
        self._ending = _Ending.BLOCK
        self._holding: Holding | None = None
        self._error: Exception | None = None
        self._is_decided = driver.event()
        self._is_stopped = driver.event()
        self._has_ended = driver.event()
        self._task: Final = driver.spawn(self._run, "lock")

    @property
    def is_at_home(self) -> bool:
        """Whether the caller runs in the event loop of the background task."""
        return self.block.home == self._driver.home()

    @property
    def _is_wanted(self) -> bool:
        return not self._is_stopped.is_set() and self._ending is not _Ending.OTHER_LOOP

    async def acquire(self) -> Holding:
        """Wait for the lock."""
        try:
            await self._is_decided.wait()
        except BaseException:
            await self.abandon()
            raise
        if self._ending is _Ending.CLOSING_CLIENT:
            raise ClientError("the client was closed during the wait for the lock")
        if self._holding is None:
            raise self._error or ClientError("the wait for the lock was cancelled")
        return self._holding

    async def release(self) -> None:
        """Let others have the lock. Raises LockLostError if it was lost before."""
        if not self.is_at_home:
            return await self._release_elsewhere()
        self._stop()
        try:
            if self._needs_cleanup():
                await self._has_ended.wait()
        finally:
            await self.abandon()
        if self._error is not None:
            raise self._error
        if self._ending is _Ending.CLOSING_CLIENT:
            raise LockLostError("the lock was released before the end of its block, because its client was closed")
        return None

    def interrupt(self) -> None:
        """End the wait or cancel the block, because the client is being closed."""
        if not self._is_wanted or self.block.is_cancelled:
            return
        self._ending = _Ending.CLOSING_CLIENT
        if self._is_decided.is_set() and self.block.task_id != _task_id():
            self.block.cancel()
        else:  # The closing task isn't cancelled: it may never leave the block, and would stay cancelled for good.
            self._stop()

    async def stop_after_block(self, until: float) -> None:
        """Begin to release the lock once its block has ended, or at this time."""
        await self._is_stopped.wait(max(until - self._driver.now(), 0))
        self._stop()

    async def abandon(self) -> None:
        """Leave the queue or release the lock, even in a cancelled task. If that takes long, let the files expire."""
        with self._driver.shield():
            if not self.is_at_home:
                with suppress(LockLostError):
                    await self._release_elsewhere()
                return
            self._stop()
            if self._needs_cleanup():
                await self._has_ended.wait(REPLY_SECONDS)
            self._task.cancel()
            await self._task.join()

    async def _release_elsewhere(self) -> None:
        """Release the lock without the background task, which this loop can't wake. It ends at its next renewal."""
        assert self._holding is not None, "only a lock that was acquired can be passed around"
        if not self._holding.origin.is_inherited and self._is_wanted:
            self._ending = _Ending.OTHER_LOOP
            await self._holding.release()

    def _stop(self) -> None:
        """Tell the background task to give up the lock, and record whether it was held until now."""
        if self._is_stopped.is_set():
            return
        self._is_stopped.set()
        self._contender.stop()
        if self._holding is None:
            return
        self._holding.stop()
        # A renewal may succeed just after the deadline has cancelled the block. The lock must still count as lost, or
        # the ``async with`` statement would end without an error although its body was cut short.
        if self.block.is_cancelled and self._ending is not _Ending.CLOSING_CLIENT:
            self._holding.lose()
        try:
            if self._ending is not _Ending.OTHER_LOOP:
                self._holding.check()
            self.block.cancel_in(math.inf)
        except LockLostError as error:
            self._keep_first_error(error)

    def _keep_first_error(self, error: Exception) -> None:
        if self._error is None:
            self._error = error

    def _needs_cleanup(self) -> bool:
        return self._contender.has_sent_change and self._error is None

    async def _run(self) -> None:
        """Acquire, renew and release the lock. This is the background task."""
        try:
            holding = self._holding = await self._contender.acquire()
            if holding is not None:
                if not self._is_stopped.is_set():
                    self._set_deadline()
                    self._is_decided.set()
                    await self._keep(holding)
                if self._ending is not _Ending.OTHER_LOOP:
                    await holding.release()
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._keep_first_error(error)
        finally:
            if self._ending is _Ending.OTHER_LOOP:
                self.block.cancel_in(math.inf)
            elif self._holding is not None and not self._is_stopped.is_set():  # Nothing renews the lock any more.
                self.block.cancel()
            self._is_decided.set()
            self._has_ended.set()

    async def _keep(self, holding: Holding) -> None:
        try:
            await holding.keep(self._set_deadline)
        except self.block.cancellation:
            # An asyncio program that ends cancels all tasks, so the block is about to end too.
            if self._ending is not _Ending.OTHER_LOOP and await self._is_stopped.wait(REPLY_SECONDS):
                await holding.release()
            raise

    def _set_deadline(self) -> None:
        """Let the event loop cancel the body when the lease ends, whatever the renewal is doing then."""
        if self._holding is not None and self._is_wanted:
            self.block.cancel_in(self._holding.seconds_left)


class AsyncLocks:
    """The locks that the tasks of one client hold or wait for."""

    def __init__(self, driver: Driver) -> None:
        self._driver: Final = driver
        self._scopes: Final = Dependents[_LockScope]()

    def begin(self, contender: Contender) -> _LockScope:
        """Begin to wait for a lock."""
        scope = _LockScope(self._driver, contender)
        self._scopes.add(scope)
        return scope

    async def close(self) -> None:
        """Give up the locks of this event loop. Other tasks' blocks are cancelled first, and get time to end."""
        scopes = [each for each in self._scopes.members() if each.is_at_home]
        for scope in scopes:
            scope.interrupt()
        until = self._driver.now() + _UNWINDING_SECONDS
        with self._driver.shield():
            for scope in scopes:
                await scope.stop_after_block(until)
            for scope in scopes:
                await scope.abandon()


class AsyncHeldLock(BaseHeldLock):
    """A lock that a task holds until it is released or lost."""

    def __init__(self, holding: Holding, scope: _LockScope) -> None:
        super().__init__(holding)
        self._scope = scope

    async def release(self) -> None:
        """Let others have the lock before the block ends. Raises LockLostError if it was lost before."""
        await self._scope.release()


class AsyncLock(NeedsBlock):
    """A lock or a candidacy to use in ``async with`` statements, also of several tasks."""

    def __init__(self, new_contender: Callable[[], Contender], locks: AsyncLocks) -> None:
        self._new_contender = new_contender
        self._locks = locks
        self._blocks = OpenBlocks[AsyncHeldLock]()

    async def __aenter__(self) -> AsyncHeldLock:
        self._was_used = True
        contender = self._new_contender()
        refuse_reentry(current_task(), contender)
        scope = self._locks.begin(contender)
        holding = await scope.acquire()
        record_owner(current_task(), holding)
        held = AsyncHeldLock(holding, scope)
        self._blocks.add(_task_id(), held)
        scope.block.enter()
        return held

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        held, is_same_task = self._blocks.end(_task_id())
        scope = held._scope  # noqa: SLF001 - the class is in this module
        has_failed = True
        try:
            # Only the task that entered a cancel scope can leave it. Releasing the lock makes the scope harmless.
            is_swallowed = False
            if is_same_task and scope.is_at_home:
                is_swallowed = scope.block.leave(kind, error, trace)
            has_failed = error is not None and not is_swallowed
        finally:
            if has_failed:  # LockLostError must not hide the block's own exception.
                await scope.abandon()
            else:
                await scope.release()


def _task_id() -> int:
    import anyio  # noqa: PLC0415 - blocking programs needn't wait for this

    return anyio.get_current_task().id


class AsyncLeaderWatch(AsyncFollowing):
    """An async iterator over the leaders of an election. It ends when it is closed, which another task may do."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer.driver, observer.start, observer.close)
        self._core = observer
        self._may_begin_late = True  # The first result is the present leader, so nothing is lost.

    async def __anext__(self) -> Leader | None:
        if not await self._step(self._core.advance):
            raise StopAsyncIteration
        return self._core.leader
