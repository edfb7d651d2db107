"""The client's one fork check.

A child inherits its parent's objects and shares their sockets, but it has none of the parent's threads. A mutex that
one of those threads held stays locked for ever, including the one inside a ``threading.Event``. So an inherited object
must replace its sockets, flags and mutexes without using them, or refuse to work.

The check compares process ids. ``os.register_at_fork`` would miss servers that fork in C without running its hooks.
"""

from __future__ import annotations

import os
import threading
from typing import Final


def process_id() -> int:
    """Return a number that changes with a fork."""
    return os.getpid()


class OriginalProcess:
    """The process in which an object was created."""

    __slots__ = ("_process_id",)

    def __init__(self) -> None:
        self._process_id: Final = os.getpid()

    @property
    def is_inherited(self) -> bool:
        """Whether the caller runs in a fork of that process."""
        return self._process_id != os.getpid()

    def check(self, what: str) -> None:
        """Raise RuntimeError in a fork. ``what`` names the object."""
        if self._process_id != os.getpid():
            raise RuntimeError(f"this {what} was opened before a fork and belongs to the parent: open a new one here")


class ProcessMutex:
    """A separate mutex for each process, so that a child never waits for a thread of its parent."""

    def __init__(self) -> None:
        self._mutexes: Final[dict[int, threading.RLock]] = {}

    def here(self) -> threading.RLock:
        """Return this process's mutex. It is reentrant, because a signal handler may interrupt its holder."""
        return self._mutexes.setdefault(process_id(), threading.RLock())
