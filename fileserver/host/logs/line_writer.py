"""Write lines to a terminal, a pipe or a file without ever waiting for it."""

from __future__ import annotations

import os
import select
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from threading import Condition, Thread
from typing import Final

from fileserver.host.logs.log_file import LogFile
from raftnode import portable

LINES_MAX: Final = 10_000
"""Most lines to keep while none can be written."""
LAST_LINES_SECONDS: Final = 1.0
"""How long to wait at the end for lines that haven't been written yet."""
_LINES_AT_ONCE: Final = 200
_RETRY_SECONDS: Final = 1.0


def _lost_note(count: int) -> str:
    return f'level=warning event="lines of this log were lost" count={count}'


class LineWriter:
    """Writes lines from a thread of its own, during a ``with`` block.

    So a terminal paused by ^S, a pipe that nobody reads, or a disk that hangs stops neither the program nor its end.
    Lines that can't be written are dropped. Their number is written once it is possible again, after the rest of any
    line that a full disk has cut. A log file's permanent lines are never dropped: they wait, and are flushed.
    """

    def __init__(
        self,
        target: int | LogFile,
        *,
        errors: str = "backslashreplace",
        lost_note: Callable[[int], str] = _lost_note,
        pause_seconds: float = 0,
    ) -> None:
        """Take over a log file, or write to a file descriptor, which can be closed later.

        ``errors`` says how to encode what isn't UTF-8. ``lost_note`` makes the line about dropped lines. After a write,
        lines gather for ``pause_seconds``: in a busy log, waking the thread for each would cost more than the line.
        """
        self._target: Final = os.dup(target) if isinstance(target, int) else target
        self._is_permanent: Callable[[str], object] = lambda _line: False
        if not isinstance(target, int) and target.is_permanent is not None:
            self._is_permanent = target.is_permanent
        self._lost_note: Final = lost_note
        self._errors = errors
        self._pause_seconds: Final = pause_seconds
        self._changed = Condition()
        self._waiting: deque[str] = deque()
        self._lost = 0
        self._is_ending = False
        self._thread = Thread(target=self._write_lines, name="line writer", daemon=True)

    def __enter__(self) -> LineWriter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._changed:
            self._is_ending = True
            self._changed.notify()
        self._thread.join(LAST_LINES_SECONDS)

    def write(self, line: str) -> None:
        """Write a line as soon as possible; its line end is added here."""
        with self._changed:
            if len(self._waiting) < LINES_MAX or self._is_permanent(line):
                self._waiting.append(line)
                self._changed.notify()
            else:
                self._lost += 1

    def _write_lines(self) -> None:
        target = self._target
        count_max = 1 if isinstance(target, int) else _LINES_AT_ONCE  # A pipe keeps only short writes in one piece.
        unwritten = bytearray()
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_ending, _RETRY_SECONDS if unwritten else None)
                if self._is_ending and not self._waiting:
                    break
                lines = [self._waiting.popleft() for _ in range(min(len(self._waiting), count_max))]
                lost = self._lost
            notes = [self._lost_note(lost)] if lost else []
            text = "".join(f"{line}\n" for line in notes + lines)
            data = text.encode("utf-8", self._errors)
            unwritten += data
            permanent = [f"{line}\n" for line in lines if self._is_permanent(line)]
            with suppress(OSError):
                descriptor = target if isinstance(target, int) else target.descriptor()
                _write_all(descriptor, unwritten)
                if permanent or not lines:  # Without lines, this is a retry.
                    portable.flush(descriptor)
            # A partly written batch is completed later, so that no line stays truncated. A batch of which nothing was
            # written is dropped, except for its permanent lines, so that a full disk doesn't exhaust the memory too.
            is_begun = len(unwritten) < len(data)
            if not is_begun:
                unwritten[len(unwritten) - len(data) :] = "".join(permanent).encode()
            with self._changed:
                if is_begun:
                    self._lost -= lost  # The batch has reported these.
                else:
                    self._lost += len(lines) - len(permanent)
            if self._pause_seconds and len(lines) < count_max:
                time.sleep(self._pause_seconds)
        if isinstance(target, int):
            os.close(target)
        else:
            target.close()


def _write_all(descriptor: int, data: bytearray) -> None:
    """Write the data, and remove from it what has been written. Raises OSError."""
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    while data:
        try:
            del data[: os.write(descriptor, data)]
        except BlockingIOError:  # A program that shares the pipe has made it non-blocking.
            poller.poll()
