"""Locks and elections for Trio and asyncio programs; :mod:`~fileserver.client.recipes` does the work.

A background task acquires, renews and releases the lock. The caller's cancellation doesn't reach it, so it learns the
outcome of a change that is in flight, and can undo it.
"""

from __future__ import annotations

import math
from types import TracebackType

from fileserver.client.core.driver import Driver
from fileserver.client.errors import ClientError, LockLostError
from fileserver.client.lock import BaseHeldLock, Contenders
from fileserver.client.recipes.contender import REPLY_SECONDS, Contender
from fileserver.client.recipes.election import Observer
from fileserver.client.recipes.holding import Holding
from fileserver.client.results import Leader


class _Tenure:
    """One ``async with`` statement, from waiting to releasing."""

    def __init__(self, driver: Driver, contender: Contender) -> None:
        import anyio  # noqa: PLC0415 - blocking programs needn't wait for this

        self.body = anyio.CancelScope()
        self._cancelled = anyio.get_cancelled_exc_class()
        self._loop_time = anyio.current_time
        self._driver = driver
        self._contender = contender
        self._holding: Holding | None = None
        self._error: Exception | None = None
        self._is_stopped = driver.event()
        self._is_decided = driver.event()
        self._has_ended = driver.event()
        self._task = driver.spawn(self._run, "lock")

    async def acquire(self) -> Holding:
        """Wait for the lock."""
        try:
            await self._is_decided.wait()
        except BaseException:
            await self.abandon()
            raise
        if self._holding is None:
            raise self._error or ClientError("the wait for the lock was cancelled")
        return self._holding

    async def release(self) -> None:
        """Let others have the lock. Raises LockLostError if it was lost before."""
        self._stop()
        try:
            if self._needs_cleanup():
                await self._has_ended.wait()
        finally:
            await self.abandon()
        if self._error is not None:
            raise self._error

    async def abandon(self) -> None:
        """Leave the queue or release the lock, even in a cancelled task. If that takes long, let the files expire."""
        self._stop()
        with self._driver.shield():
            if self._needs_cleanup():
                await self._has_ended.wait(REPLY_SECONDS)
            self._task.cancel()
            await self._task.join()

    def _stop(self) -> None:
        if self._is_stopped.is_set():
            return
        self._is_stopped.set()
        self._contender.stop()
        if self._holding is not None:
            self._holding.stop()
            if self.body.cancel_called:
                self._holding.lose()
            try:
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
                await holding.release()
        except Exception as error:  # noqa: BLE001 - the caller raises it
            self._error = self._error or error
        finally:
            if self._holding is not None and not self._is_stopped.is_set():  # Nothing renews the lock any more.
                self.body.cancel()
            self._is_decided.set()
            self._has_ended.set()

    async def _keep(self, holding: Holding) -> None:
        try:
            await holding.keep(self._set_deadline)
        except self._cancelled:  # An asyncio program that ends cancels all tasks, so the block is about to end too.
            if await self._is_stopped.wait(REPLY_SECONDS):
                await holding.release()
            raise

    def _set_deadline(self) -> None:
        """Let the event loop cancel the body when the lease ends, whatever the renewal is doing then."""
        if self._holding is not None and not self._is_stopped.is_set():
            self.body.deadline = self._loop_time() + self._holding.seconds_left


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

    def __init__(self, contenders: Contenders) -> None:
        self._contenders = contenders
        self._tenures: dict[int, list[_Tenure]] = {}
        """The statements that are running, by task. One that has released the lock early can contain another."""

    async def __aenter__(self) -> AsyncHeldLock:
        tenure = _Tenure(self._contenders.driver, self._contenders.new())
        holding = await tenure.acquire()
        self._tenures.setdefault(_task_id(), []).append(tenure)
        tenure.body.__enter__()
        return AsyncHeldLock(holding, tenure)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        tenures = self._tenures.pop(_task_id(), None)
        if not tenures:
            raise RuntimeError("a lock's block must end in the task that began it, which losing the lock cancels")
        tenure = tenures.pop()
        if tenures:
            self._tenures[_task_id()] = tenures
        has_failed = True
        try:
            has_failed = not tenure.body.__exit__(kind, error, trace) and error is not None
        finally:
            await (tenure.abandon() if has_failed else tenure.release())


def _task_id() -> int:
    import anyio  # noqa: PLC0415 - blocking programs needn't wait for this

    return anyio.get_current_task().id


class AsyncLeaderWatch:
    """An async iterator over the leaders of an election. It ends when it is closed, which another task may do."""

    def __init__(self, observer: Observer) -> None:
        self._core = observer

    async def __aenter__(self) -> AsyncLeaderWatch:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        await self._core.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __aiter__(self) -> AsyncLeaderWatch:
        return self

    async def __anext__(self) -> Leader | None:
        if not await self._core.advance():
            raise StopAsyncIteration
        return self._core.leader

    async def close(self) -> None:
        """End the watch."""
        self._core.close()
