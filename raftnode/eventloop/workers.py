"""Long-lived threads that move bulk data for the event loop.

Unlike :mod:`raftnode.eventloop.threads`, they report straight to the loop, since a pass of Trio's scheduler costs about
as much as decrypting a message.

OpenSSL releases the GIL for each record of 16 KiB. Beside a loop that never sleeps, a thread may need 5 ms to get the
GIL back, and would receive 3 MB/s. So workers compute in *steps*, which never wait for the network, and the loop pauses
for a step that is overdue. That takes no longer than if the loop had done the step itself.
"""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Final, TypeAlias, TypeVar, TypeVarTuple

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")
Job: TypeAlias = Callable[[], None]

_PAUSE_SECONDS_MAX: Final = 0.003
"""How long the loop pauses for a step. The worker may be waiting for a core instead of the GIL."""
_WAKEUPS_MAX: Final = 4096


class Workers:
    """The workers of one event loop, and their way back to it."""

    def __init__(self) -> None:
        self.running: Final[set[Worker]] = set()
        self._callbacks: Final[deque[Job]] = deque()
        self._reading, self._writing = os.pipe()
        os.set_blocking(self._reading, False)
        os.set_blocking(self._writing, False)
        self._closing: Final = threading.Lock()
        self._is_closed = False

    def fileno(self) -> int:
        """Return a descriptor that is readable when it is time for `run_callbacks`."""
        return self._reading

    def call_soon(self, callback: Job) -> None:
        """Have the loop call a function. Any thread may call this."""
        self._callbacks.append(callback)
        with self._closing, suppress(BlockingIOError):
            if not self._is_closed:
                os.write(self._writing, b"\0")

    def run_callbacks(self) -> None:
        """Call the functions that are waiting, and leave later ones to the next turn."""
        with suppress(BlockingIOError):
            os.read(self._reading, _WAKEUPS_MAX)
        for _ in range(len(self._callbacks)):
            self._callbacks.popleft()()

    def close(self) -> None:
        """Close the descriptors, and ignore further callbacks."""
        with self._closing:
            if not self._is_closed:
                self._is_closed = True
                os.close(self._reading)
                os.close(self._writing)


class Worker:
    """A thread that runs jobs in order. An exception from a job is raised in the loop."""

    def __init__(self, workers: Workers) -> None:
        self.call_soon: Final = workers.call_soon
        self._workers: Final = workers
        self._jobs: Final = SimpleQueue[Job | None]()
        self._stepping: Final = threading.Lock()
        self._steps = 0
        self._checked_steps = 0
        self._is_stopped = False

    def start(self) -> bool:
        """Start the thread unless it is running. Return False if it was stopped, or the system refuses a thread."""
        if self._is_stopped:
            return False
        if self not in self._workers.running:
            try:
                threading.Thread(target=self._run, name="bulk data", daemon=True).start()
            except RuntimeError:
                return False
            self._workers.running.add(self)
        return True

    def submit(self, job: Job) -> None:
        """Queue a job, after `start` has succeeded."""
        self._jobs.put(job)

    def step(self, function: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
        """Call a function that never waits, while no other thread is in a step.

        Raises:
            ConnectionAbortedError: the worker was stopped.
        """
        with self._stepping:
            if self._is_stopped:
                raise ConnectionAbortedError("the connection was closed")
            self._steps += 1
            return function(*arguments)

    def let_catch_up(self) -> None:
        """Pause the caller if the worker is still in the same step as at the last call."""
        if self._steps == self._checked_steps and self._stepping.acquire(timeout=_PAUSE_SECONDS_MAX):
            self._stepping.release()
        self._checked_steps = self._steps

    def stop(self) -> None:
        """Wait for the current step, and refuse further ones. The thread exits soon afterwards."""
        self._is_stopped = True
        with self._stepping:
            self._jobs.put(None)
        self._workers.running.discard(self)

    def _run(self) -> None:
        while self._run_job(self._jobs.get()):  # A variable would keep the last job's data in memory.
            pass

    def _run_job(self, job: Job | None) -> bool:
        if job is None:
            return False
        try:
            job()
        except Exception as error:  # noqa: BLE001 - a thread that died silently would stall its connection for good
            self.call_soon(partial(_raise, error))
        return True


def _raise(error: Exception) -> None:
    raise error
