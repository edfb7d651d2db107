"""Runs blocking calls outside a transfer's event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVarTuple

Arguments = TypeVarTuple("Arguments")


async def in_thread(function: Callable[[*Arguments], object], *arguments: *Arguments) -> None:
    """Call a function in a thread of its own.

    Unlike with `asyncio.to_thread`, a cancelled task waits for the call, which may use a file that the task would close
    next. This also works after the program's main thread has ended, when thread pools refuse new work.
    """
    outcome: Future[object] = Future()
    outcome.set_running_or_notify_cancel()

    def call() -> None:
        try:
            outcome.set_result(function(*arguments))
        except BaseException as error:  # noqa: BLE001 - the task raises it
            outcome.set_exception(error)

    thread = Thread(target=call)
    thread.start()
    try:
        await asyncio.wrap_future(outcome)
    finally:
        thread.join()
