"""Runs a student's code in a process of its own, so that no loop, crash or exit reaches the grader.

This guards against accidents. It is no sandbox: the code can do whatever its user can.
"""

from __future__ import annotations

import json
import math
import os
import resource
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, NoReturn

Finish = Callable[[Any], NoReturn]
"""Ends the process, and hands a value that JSON can express to its parent."""

_WAITING_FACTOR = 30
"""How much longer than its processor time a test may take on a busy machine."""
_MEMORY_BYTES_MAX = 2 << 30
_MEMORY_CHECK_SECONDS = 0.02


class Died(Exception):
    """A process has ended without a result. The text says how."""


def isolated(work: Callable[[Finish], Any]) -> Any:
    """Return what a function returns, or passes to its argument, in a fork of this process."""
    reading, writing = os.pipe()
    sys.stdout.flush()
    if (child := os.fork()) == 0:

        def finish(result: Any) -> NoReturn:
            signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGPROF, signal.SIGALRM, signal.SIGVTALRM))
            with open(writing, "w", encoding="utf-8") as pipe:
                json.dump(result, pipe)
            os._exit(0)

        try:
            os.close(reading)
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            nowhere = os.open(os.devnull, os.O_RDWR)
            for stream in range(3):
                os.dup2(nowhere, stream)
            finish(work(finish))
        finally:
            os._exit(1)
    os.close(writing)
    with open(reading, "rb") as pipe:
        data = pipe.read()
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    try:
        return json.loads(data)
    except ValueError:
        if status == -signal.SIGXCPU:
            raise Died("didn't return in time") from None
        how = f"signal {-status}, {signal.strsignal(-status)}" if status < 0 else f"exit status {status}"
        raise Died(f"ended its process ({how})") from None


@contextmanager
def limited(seconds: float, give_up: Callable[[traceback.StackSummary], NoReturn], *, memory: bool) -> Iterator[None]:
    """Limit the block's processor time, its time on the clock, and perhaps its memory.

    ``give_up`` has to end the process, because a loop could catch any exception.
    """

    def interrupt(_number: int, frame: FrameType | None) -> None:
        stop_timers()
        give_up(traceback.extract_stack(frame))

    def stop_timers() -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)

    # Python runs no signal handler during one long operation, such as a huge power, so the kernel has the last word.
    limits = {resource.RLIMIT_CORE: 0, resource.RLIMIT_CPU: math.ceil(time.process_time() + 2 * seconds + 1)}
    if memory and sys.platform == "darwin":
        # macOS refuses any useful limit on the address space, so a timer checks the resident memory instead.
        signal.signal(signal.SIGVTALRM, _check_memory)
        signal.setitimer(signal.ITIMER_VIRTUAL, _MEMORY_CHECK_SECONDS, _MEMORY_CHECK_SECONDS)
    elif memory:
        limits[resource.RLIMIT_AS] = _MEMORY_BYTES_MAX
    before = {kind: resource.getrlimit(kind) for kind in limits}
    for kind, (_, hard) in before.items():
        resource.setrlimit(kind, (limits[kind] if hard == resource.RLIM_INFINITY else min(limits[kind], hard), hard))
    signal.signal(signal.SIGPROF, interrupt)
    signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_PROF, seconds)
    signal.setitimer(signal.ITIMER_REAL, seconds * _WAITING_FACTOR)
    try:
        yield
    finally:
        stop_timers()
        for kind, limit in before.items():
            resource.setrlimit(kind, limit)


def _check_memory(_number: int, _frame: FrameType | None) -> None:
    peak_bytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss  # macOS counts bytes, unlike Linux.
    if peak_bytes > _MEMORY_BYTES_MAX:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)  # The peak never falls, and the failure has yet to be reported.
        raise MemoryError
