"""Locks and elections for Trio and asyncio programs; :mod:`~fileserver.client.recipes` does the work.

A background task acquires, renews and releases the lock. The caller's cancellation doesn't reach it, so it learns the
outcome of a change that is in flight, and can undo it.
"""

from __future__ import annotations

import math
from contextlib import suppress
from types import TracebackType
from typing import Final

from fileserver.client.core.driver import Driver
from fileserver.client.dependents import Dependents
from fileserver.client.errors import ClientError, LockLostError
from fileserver.client.lock import BaseHeldLock, Contenders, OpenBlocks
from fileserver.client.recipes.contender import REPLY_SECONDS, Contender
from fileserver.client.recipes.election import Observer
from fileserver.client.recipes.holding import Holding
from fileserver.client.results import Leader
from fileserver.client.watch import AsyncFollowing

_UNWINDING_SECONDS: Final = 1.0
"""How long a closing client waits for the blocks that it has cancelled. A block may have been abandoned."""


class _Tenure:
    """One ``async with`` statement, from waiting to releasing."""

    def __init__(self, driver: Driver, contender: Contender) -> None:
        import anyio  # noqa: PLC0415 - blocking programs needn't wait for this

        self.body = anyio.CancelScope()
        self._cancelled = anyio.get_cancelled_exc_class()
        self._loop_time = anyio.current_time
        self._driver = driver
        self._home, self._process_id = driver.home(), driver.process_id()
        self._task_id = _task_id()
        self._is_released_elsewhere = False
        self._is_interrupted = False
        self._contender = contender
        self._holding: Holding | None = None
        self._error: Exception | None = None
        self._is_stopped = driver.event()
        self._is_decided = driver.event()
        self._has_ended = driver.event()
        self._task = driver.spawn(self._run, "lock")

    @property
    def is_at_home(self) -> bool:
        """Whether the caller runs in the event loop of the background task."""
        return self._home == self._driver.home()

    async def acquire(self) -> Holding:
        """Wait for the lock."""
        try:
            await self._is_decided.wait()
        except BaseException:
            await self.abandon()
            raise
        if self._is_interrupted:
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
        if self._is_interrupted:
            raise LockLostError("the lock was released before the end of its block, because its client was closed")
        return None

    def interrupt(self) -> None:
        """End the wait or cancel the block, because the client is being closed."""
        if self._is_stopped.is_set() or self._is_released_elsewhere or self.body.cancel_called:
            return
        self._is_interrupted = True
        if self._is_decided.is_set() and self._task_id != _task_id():
            self.body.cancel()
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
        is_ours = self._process_id == self._driver.process_id()  # A fork doesn't own the lock.
        if is_ours and not self._is_released_elsewhere and not self._is_stopped.is_set():
            self._is_released_elsewhere = True
            await self._holding.release()

    def _stop(self) -> None:
        if self._is_stopped.is_set():
            return
        self._is_stopped.set()
        self._contender.stop()
        if self._holding is not None:
            self._holding.stop()
            if self.body.cancel_called and not self._is_interrupted:
                self._holding.lose()
            try:
                if not self._is_released_elsewhere:
                    self._holding.check()
                self.body.deadline = math.inf
            except LockLostError as error:
                self._error = self._error or error

    def _needs_cleanup(self) -> bool:
        return self._contender.has_sent_change and self._error is None

    async def _run(self) -> None:
        try:
            holding = self._holding = await self._contender.acquire()
            if holding is not None:
                if not self._is_stopped.is_set():
                    self._set_deadline()
                    self._is_decided.set()
                    await self._keep(holding)
                if not self._is_released_elsewhere:
                    await holding.release()
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._error = self._error or error
        finally:
            if self._is_released_elsewhere:
                self.body.deadline = math.inf
            elif self._holding is not None and not self._is_stopped.is_set():  # Nothing renews the lock any more.
                self.body.cancel()
            self._is_decided.set()
            self._has_ended.set()

    async def _keep(self, holding: Holding) -> None:
        try:
            await holding.keep(self._set_deadline)
        except self._cancelled:  # An asyncio program that ends cancels all tasks, so the block is about to end too.
            if not self._is_released_elsewhere and await self._is_stopped.wait(REPLY_SECONDS):
                await holding.release()
            raise

    def _set_deadline(self) -> None:
        """Let the event loop cancel the body when the lease ends, whatever the renewal is doing then."""
        if self._holding is not None and not self._is_stopped.is_set() and not self._is_released_elsewhere:
            self.body.deadline = self._loop_time() + self._holding.seconds_left


class AsyncLocks:
    """The locks that the tasks of one client hold or wait for."""

    def __init__(self, driver: Driver) -> None:
        self._driver: Final = driver
        self._tenures: Final = Dependents[_Tenure]()

    def begin(self, contender: Contender) -> _Tenure:
        """Begin to wait for a lock."""
        tenure = _Tenure(self._driver, contender)
        self._tenures.add(tenure)
        return tenure

    async def close(self) -> None:
        """Give up the locks of this event loop. Other tasks' blocks are cancelled first, and get time to end."""
        tenures = [each for each in self._tenures.members() if each.is_at_home]
        for tenure in tenures:
            tenure.interrupt()
        until = self._driver.now() + _UNWINDING_SECONDS
        with self._driver.shield():
            for tenure in tenures:
                await tenure.stop_after_block(until)
            for tenure in tenures:
                await tenure.abandon()


class AsyncHeldLock(BaseHeldLock):
    """A lock that a task holds until it is released or lost."""

    def __init__(self, holding: Holding, tenure: _Tenure) -> None:
        super().__init__(holding)
        self._tenure = tenure

    async def release(self) -> None:
        """Let others have the lock before the block ends. Raises LockLostError if it was lost before."""
        await self._tenure.release()


class AsyncLock:
    """A lock or a candidacy to use in ``async with`` statements, also of several tasks."""

    def __init__(self, contenders: Contenders, locks: AsyncLocks) -> None:
        self._contenders = contenders
        self._locks = locks
        self._blocks = OpenBlocks[AsyncHeldLock]()

    async def __aenter__(self) -> AsyncHeldLock:
        tenure = self._locks.begin(self._contenders.new())
        held = AsyncHeldLock(await tenure.acquire(), tenure)
        self._blocks.add(_task_id(), held)
        tenure.body.__enter__()
        return held

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        held, is_same_task = self._blocks.end(_task_id())
        tenure, has_failed = held._tenure, True  # noqa: SLF001 - it is of this module
        try:
            # Only the task that entered a cancel scope can leave it. Releasing the lock makes the scope harmless.
            is_swallowed = is_same_task and tenure.is_at_home and tenure.body.__exit__(kind, error, trace)
            has_failed = error is not None and not is_swallowed
        finally:
            await (tenure.abandon() if has_failed else tenure.release())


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
