"""Processes that work for a command and end with it.

They are spawned, so they inherit no state. Each watches a pipe to the command, and ends at once when the command closes
it or dies. Ctrl-C is handled by the command alone.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from multiprocessing.connection import Connection


@contextmanager
def workers(count: int) -> Iterator[ProcessPoolExecutor]:
    """Run processes until the block ends, and end them at once after an exception."""
    context = get_context("spawn")
    wanted, wanting = context.Pipe(duplex=False)
    with wanted, wanting, ProcessPoolExecutor(count, context, _begin, (wanted,)) as pool:
        try:
            yield pool
        except BaseException:
            wanting.close()
            raise


def _begin(wanted: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_when_unwanted, args=(wanted,), name="ends with the command", daemon=True).start()


def _end_when_unwanted(wanted: Connection) -> None:
    wanted.poll(None)  # Returns when the pipe is closed: nothing is ever sent.
    os._exit(1)
