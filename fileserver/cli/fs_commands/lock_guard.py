"""The process between ``bin/fs lock`` and its command. It ends everything that the command has started, in time.

``bin/fs lock`` can't do this alone, since it may be killed or stopped. It tells the guard when the lease ends, after
each renewal. The guard ends the command's processes when that time comes close, when the connection to ``bin/fs lock``
is closed, and when the command itself has exited. As a subreaper it inherits their orphans, so none of them can escape
by forking twice or by calling ``setsid``.

The guard runs as a script and imports only the standard library, so that it starts quickly.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import select
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Final

POLL_SECONDS: Final = 0.05
TERMINATE_AT: Final = 0.3
KILL_AT: Final = 0.1
"""The fractions of the lease that are left when processes get SIGTERM and SIGKILL."""
_FOR_COMMAND_ONLY: Final = (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
"""Daemons take these as orders, such as to reopen their logs. They would kill a daemon's children."""
FORWARDED: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, *_FOR_COMMAND_ONLY)

RENEWED: Final = "renewed"
SIGNAL: Final = "signal"
LOST: Final = "lost"
EXITED: Final = "exited"
NOT_STARTED: Final = "not started"
"""Messages are pairs of one of these and a number.

The guard receives `RENEWED` with the end of the lease, `SIGNAL` with a signal for the command, and `LOST`. Its only
message is `EXITED` with the command's return code, `NOT_STARTED` with an errno, or `LOST`.
"""

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LENGTH_BYTES: Final = 4


class MessagePipe:
    """Carries messages over one end of a socket pair. Loading `multiprocessing` would double the guard's CPU time."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor: Final = descriptor
        self._poller: Final = select.poll()
        self._poller.register(descriptor, select.POLLIN)

    def send(self, message: tuple[Any, ...]) -> None:
        """Send a message. Raises ConnectionError."""
        encoded = marshal.dumps(message)
        rest = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]

    def poll(self, seconds: float) -> bool:
        """Return whether a message arrives within this time, or the other end is closed."""
        return bool(self._poller.poll(seconds * 1000))

    def receive(self) -> Any:
        """Wait for the next message. Raises EOFError and ConnectionError."""
        size_bytes = int.from_bytes(self._read(_LENGTH_BYTES))
        return marshal.loads(self._read(size_bytes))

    def _read(self, size_bytes: int) -> bytes:
        received = b""
        while len(received) < size_bytes:
            piece = os.read(self._descriptor, size_bytes - len(received))
            if not piece:
                raise EOFError
            received += piece
        return received


def now() -> float:
    """Return the time on a clock that all processes share, and that advances while the computer sleeps."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def adopt_orphans() -> None:
    """Become the parent of all descendants whose parent exits."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def descendants(spared: Collection[int] = ()) -> dict[int, int]:
    """Return the process group of each descendant of this process, except for ``spared`` and their descendants."""
    children: defaultdict[int, dict[int, int]] = defaultdict(dict)
    for process in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError, ValueError), open(f"/proc/{process}/stat", "rb") as file:  # Processes come and go.
            _state, parent, group, *_ = file.read().rpartition(b")")[2].split()
            if process not in spared:
                children[int(parent)][process] = int(group)
    found: dict[int, int] = {}
    parents = [os.getpid()]
    while parents:
        generation = children.pop(parents.pop(), {})
        found |= generation
        parents += generation
    return found


def end_descendants(kill_at: float, shared_group: int, spared: Collection[int] = ()) -> None:
    """Send SIGTERM to all descendants and SIGKILL from ``kill_at`` on, and return when none is left.

    Signals go to whole process groups, which also reaches processes that fork faster than they can be listed. The
    exception is ``shared_group``, which has other members.
    """
    is_first = True
    while found := descendants(spared):
        is_late = now() >= kill_at
        if is_first or is_late:
            for target in {process if group == shared_group else -group for process, group in found.items()}:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(target, signal.SIGKILL if is_late else signal.SIGTERM)
        is_first = False
        time.sleep(POLL_SECONDS / 5)
        for process in found:
            with suppress(ChildProcessError):
                os.waitpid(process, os.WNOHANG)


class _Guard:
    def __init__(self, holder: MessagePipe) -> None:
        self._holder = holder
        self._command: Sequence[bytes]
        self._command, self._environment, self._group, self._lease_seconds, self._ends_at = holder.receive()
        """``_group`` is the process group for the command to join, or 0 for a new one."""

    def run(self) -> tuple[str, int]:
        """Run the command, end all that is left of it, and return the outcome."""
        if not self._has_time():
            return LOST, 0
        try:
            adopt_orphans()
            process = subprocess.Popen(
                self._command,
                env=self._environment,
                close_fds=False,
                process_group=self._group,
                preexec_fn=lambda: _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL),  # noqa: PLW1509 - there are no threads
            )
        except OSError as error:
            return NOT_STARTED, error.errno or 0
        try:
            return self._wait_for(process.pid)
        finally:
            grace_ends_at = now() + (TERMINATE_AT - KILL_AT) * self._lease_seconds
            end_descendants(min(grace_ends_at, self._ends_at - KILL_AT * self._lease_seconds), self._group)

    def _has_time(self) -> bool:
        return bool(now() < self._ends_at - TERMINATE_AT * self._lease_seconds)

    def _wait_for(self, command_id: int) -> tuple[str, int]:
        while True:
            child_id, status = os.waitpid(-1, os.WNOHANG)
            if child_id == command_id:
                return EXITED, os.waitstatus_to_exitcode(status)
            if child_id:  # An adopted orphan has exited, and there may be more to reap.
                continue
            if not self._holder.poll(POLL_SECONDS):
                if not self._has_time():
                    return LOST, 0
                continue
            kind, number = self._holder.receive()
            if kind == RENEWED:
                self._ends_at = number
            elif kind == SIGNAL:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(command_id if self._group or number in _FOR_COMMAND_ONLY else -command_id, number)
            else:
                return LOST, 0


def _main() -> None:
    # A service manager sends its signal to all processes. Unlike SIG_IGN, the command doesn't inherit a handler.
    for number in FORWARDED:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda _number, _frame: None)
    descriptor = int(sys.argv[1])
    os.set_inheritable(descriptor, False)
    holder = MessagePipe(descriptor)
    with suppress(EOFError, ConnectionError):  # bin/fs lock was killed.
        holder.send(_Guard(holder).run())


if __name__ == "__main__":
    _main()
