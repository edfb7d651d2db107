"""Stop a server or a cluster cleanly when a signal asks for it, and at once when it is asked again.

The first SIGINT, SIGTERM or SIGHUP asks for a clean stop. One request often arrives as several signals: ``timeout``,
for example, signals its child and then the child's process group. So signals within `REPEAT_SECONDS` count as one. A
later one means that the user doesn't want to wait. Signals that arrive after the stop, just before the process ends,
change nothing.
"""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import FrameType
from typing import Final

import trio

from fileserver.host.process.exit_status import Exit

REPEAT_SECONDS: Final = 1.0
ANSWER_SECONDS: Final = 2.0
"""How long a stopping server goes on with requests that it has already received."""


def stop_signals() -> tuple[signal.Signals, ...]:
    """Return the signals that ask this process to stop. SIGHUP is one unless it is ignored, as it is under nohup."""
    signals = (signal.SIGINT, signal.SIGTERM)
    return signals if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (*signals, signal.SIGHUP)


async def skip_repeats(signals: AsyncIterator[int]) -> None:
    """Discard the signals that belong to the first one, which has just arrived."""
    with trio.move_on_after(REPEAT_SECONDS):
        async for _ in signals:
            pass


@contextmanager
def handled_signals(status: int | None = None) -> Iterator[Callable[[], None]]:
    """Handle stop signals that arrive while Trio doesn't receive them: before and after the server runs.

    The process must end after the ``with`` block. Until the function that the block is given has been called, a signal
    ends the process; afterwards signals are ignored. Call it before Trio's signal receiver closes.

    Args:
        status: the exit status for a signal; None ends the process by the signal itself.
    """
    has_stopped = False

    def stopped() -> None:
        nonlocal has_stopped
        has_stopped = True

    def handle(number: int, _frame: FrameType | None) -> None:
        if has_stopped:
            return
        if status is not None:
            os._exit(status)
        else:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            os._exit(Exit.SIGNALLED + number)  # The first process of a container ignores the signal.

    numbers = stop_signals()
    for number in numbers:
        signal.signal(number, handle)
    try:
        yield stopped
    finally:
        if has_stopped:  # The exiting interpreter removes Python handlers, but it leaves SIG_IGN in place.
            for number in numbers:
                signal.signal(number, signal.SIG_IGN)


@asynccontextmanager
async def stop_in_order() -> AsyncIterator[trio.Event]:
    """Shield a block, and turn its cancellation into an event. The block has to stop by itself, in its own order."""
    stop_requested = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_set_when_cancelled, stop_requested)
        with trio.CancelScope(shield=True):
            yield stop_requested
        nursery.cancel_scope.cancel()


async def _set_when_cancelled(event: trio.Event) -> None:
    try:
        await trio.sleep_forever()
    finally:
        event.set()
