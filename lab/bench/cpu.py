"""The CPU time of other processes, and the CPU time that the host has taken from this virtual machine.

The kernel has a CPU clock for every process. ``clock_gettime`` reads it, given an id that is made from the process id
(``clock_getcpuclockid(3)``). The clock counts nanoseconds, of all threads including those that have ended;
``/proc/PID/stat`` counts only hundredths of a second. Threads of other processes have no such clock, so their time
comes from ``schedstat``, which can lag by one tick of the scheduler.

While a virtual machine has work to do, its host may run others. The kernel counts that time as *steal* (proc(5)).
"""

from __future__ import annotations

import errno
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

_PROCESS_CLOCK_BITS = 3
_MACHINE_TIMES = Path("/proc/stat")
_TIMES = slice(1, 9)  # user, nice, system, idle, iowait, irq, softirq, steal; these include the guest times after them
_SCHEDULER_CLOCK = 2  # CPUCLOCK_SCHED: user and system time together


class ProcessGone(Exception):
    """A process has ended. The text names it."""


def cpu_us(pids: Iterable[int]) -> int:
    """Return the CPU time that these processes have used since they began, in microseconds.

    Raises:
        ProcessGone: one of them has ended.
    """
    return sum(_cpu_ns(pid) for pid in pids) // 1000


def _cpu_ns(pid: int) -> int:
    try:
        return time.clock_gettime_ns((~pid << _PROCESS_CLOCK_BITS) | _SCHEDULER_CLOCK)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ESRCH):
            raise ProcessGone(f"process {pid} has ended") from error
        raise


def thread_cpu_us(pid: int, thread_id: int) -> int:
    """Return the CPU time of a thread, or 0 if it has ended. The main thread has the id of its process."""
    try:
        fields = Path(f"/proc/{pid}/task/{thread_id}/schedstat").read_bytes().split()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return int(fields[0]) // 1000


def _cpu_us_by_thread(pids: Iterable[int]) -> Counter[int]:
    used_us = Counter[int]()
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            for task in Path(f"/proc/{pid}/task").iterdir():
                thread_id = int(task.name)
                used_us[thread_id] = thread_cpu_us(pid, thread_id)
    return used_us


def _machine_times() -> list[int]:
    """Return how long all CPUs did what `_TIMES` lists, in the kernel's ticks; all 0 except on Linux."""
    try:
        with _MACHINE_TIMES.open() as lines:
            return [int(ticks) for ticks in lines.readline().split()[_TIMES]]
    except FileNotFoundError:
        return [0] * (_TIMES.stop - _TIMES.start)


class CpuMeter:
    """Measures the CPU time that some processes and this one use, and the time stolen from this machine."""

    def __init__(self, pids: Iterable[int] = ()) -> None:
        """Measure from now on. Raises ProcessGone."""
        self._pids = tuple(pids)
        self._servers_us = cpu_us(self._pids)
        self._threads_us = _cpu_us_by_thread(self._pids)
        self._own_ns = time.process_time_ns()
        self._machine = _machine_times()

    def servers_us(self) -> int | None:
        """Return what the processes have used so far; None if there are none, or if one has ended."""
        try:
            return cpu_us(self._pids) - self._servers_us if self._pids else None
        except ProcessGone:
            return None

    def threads_us(self) -> Counter[int]:
        """Return what each thread of the processes has used so far, by its id. Threads that have ended are missing."""
        return _cpu_us_by_thread(self._pids) - self._threads_us

    def busiest_thread_us(self) -> int | None:
        """Return the most that one thread has used so far; None if that is unknown, or if a process has ended."""
        if self.servers_us() is None:
            return None
        return max(self.threads_us().values(), default=None)

    def own_us(self) -> int:
        """Return what this process has used so far."""
        return (time.process_time_ns() - self._own_ns) // 1000

    def stolen_share(self) -> float:
        """Return the share of this machine's CPU time that its host gave to others, from 0 to 1."""
        passed = [now - before for now, before in zip(_machine_times(), self._machine, strict=True)]
        return passed[-1] / max(sum(passed), 1)
