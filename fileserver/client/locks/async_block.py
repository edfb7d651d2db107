"""Cancels the body of an ``async with`` statement when its lock is lost. Only imported when an async lock is used."""

from __future__ import annotations

import asyncio
import math
from types import TracebackType
from typing import Final

import anyio

from fileserver.client.callers import current_task
from fileserver.client.core.driver import Driver


def new_block(driver: Driver) -> Block:
    """Return a block for the running task."""
    task = current_task()
    if isinstance(task, asyncio.Task):
        return _AsyncioBlock(driver, task)
    return Block(driver)


class Block:
    """The body of an ``async with`` statement: where it runs, and when it is cancelled."""

    def __init__(self, driver: Driver) -> None:
        self.cancellation: Final = anyio.get_cancelled_exc_class()
        self.task_id: Final = anyio.get_current_task().id
        self.home: Final = driver.home()
        self._scope: Final = anyio.CancelScope()

    @property
    def is_cancelled(self) -> bool:
        """Whether `cancel` was called, or the time is up."""
        return self._scope.cancel_called

    def cancel(self) -> None:
        """Cancel the block now."""
        self._scope.cancel()

    def cancel_in(self, seconds: float) -> None:
        """Let the event loop cancel the block after this time, instead of the time that was set before."""
        self._scope.deadline = anyio.current_time() + seconds

    def enter(self) -> None:
        """Begin the block."""
        self._scope.__enter__()

    def leave(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> bool:
        """End the block. Return whether the error is nothing but the block's own cancellation."""
        return self._scope.__exit__(kind, error, trace)


class _AsyncioBlock(Block):
    """Tells the block's own cancellation from that of its task, which asyncio may fold into one exception.

    Only ``Task.cancelling`` reveals the second one. Older releases of anyio ignore that count, so a campaign would
    outlive its cancellation. Newer ones compare it with the count at the start of the block. But before Python
    3.13, a ``TaskGroup`` whose child has failed can leave the count raised for good. A lost lock would then look like a
    cancelled task, and end a campaign silently. So this compares with the count at the instant of the loss.
    """

    def __init__(self, driver: Driver, task: asyncio.Task[object]) -> None:
        super().__init__(driver)
        self._task: Final = task
        self._requests_at_start: Final = task.cancelling()
        self._requests_at_loss = 0
        self._timer: asyncio.TimerHandle | None = None

    def cancel(self) -> None:
        if not self.is_cancelled:
            self._requests_at_loss = self._task.cancelling()
            super().cancel()

    def cancel_in(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if seconds <= 0:
            self.cancel()
        elif seconds != math.inf:
            self._timer = self._task.get_loop().call_later(seconds, self.cancel)

    def leave(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> bool:
        is_swallowed = super().leave(kind, error, trace)  # This withdraws the scope's own requests from the count.
        if not self.is_cancelled or not isinstance(error, asyncio.CancelledError):
            return is_swallowed
        requests = self._task.cancelling()
        if requests <= self._requests_at_start:
            return is_swallowed
        is_outer_scope_cancelled = anyio.current_effective_deadline() == -math.inf
        if requests > self._requests_at_loss or is_outer_scope_cancelled:
            return False
        return _began_in_cancel_scope(error)


def _began_in_cancel_scope(error: asyncio.CancelledError) -> bool:
    """Return whether anyio has sent a cancellation, and hasn't just interrupted the cleanup after another one."""
    while isinstance(error.__context__, asyncio.CancelledError):
        error = error.__context__
    return "cancel scope" in str(error)
