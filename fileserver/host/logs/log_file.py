"""A log's file, which rotates by itself. A server and its gateway may both append to it.

Rotating renames files, so no line is lost. Before each write, a process checks that the name still leads to its file.
So it also follows when the other process, or a program like logrotate, has renamed or removed the file.
"""

from __future__ import annotations

import fcntl
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from fileserver.host.durable_file import has_name
from raftnode import portable

OLDER_FILES: Final = 3
_STANDARD_OUTPUTS: Final = (1, 2)


class LogFile:
    """Only one thread of a process may use it, since each method may wait for the disk."""

    def __init__(self, path: Path, bytes_max: int, is_permanent: Callable[[str], object] | None = None) -> None:
        """Open nothing yet. With a ``bytes_max`` of 0, the file grows without limit.

        Lines that are permanent stay in the file when it rotates. Only one process may write such a file.
        """
        self.is_permanent: Final = is_permanent
        self._kept_bytes = 0
        self._path: Final = path
        self._bytes_max: Final = bytes_max
        self._descriptor: int | None = None

    def open(self) -> int:
        """Open the file that has the name now, and return its descriptor. Raises OSError."""
        new = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        if self._descriptor is not None:
            for each in _STANDARD_OUTPUTS:  # Whoever started the process may have sent crash reports to the log.
                with suppress(OSError):
                    if os.path.sameopenfile(each, self._descriptor):
                        os.dup2(new, each)
        self.close()
        self._descriptor = new
        return new

    def close(self) -> None:
        """Close the file, if it is open."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    def descriptor(self) -> int:
        """Return where to write the next lines. Raises OSError only if the file has never been open."""
        descriptor = self.open() if self._descriptor is None else self._descriptor
        with suppress(OSError):  # A file that is too large is better than none.
            if 0 < self._bytes_max <= os.fstat(descriptor).st_size - self._kept_bytes:
                self._rotate(descriptor)
            if not has_name(descriptor, self._path):
                return self.open()
        return descriptor

    def _rotate(self, descriptor: int) -> None:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)  # If this fails, the other process is rotating.
        try:
            # A link leads to a place that the operator looks after.
            if has_name(descriptor, self._path) and stat.S_ISREG(self._path.lstat().st_mode):
                names = [str(self._path), *(f"{self._path}.{number + 1}" for number in range(OLDER_FILES))]
                for number in reversed(range(1, OLDER_FILES)):
                    with suppress(FileNotFoundError):
                        os.replace(names[number], names[number + 1])
                self._set_aside(names[1])
        finally:
            fcntl.flock(descriptor, fcntl.LOCK_UN)

    def _set_aside(self, older: str) -> None:
        if self.is_permanent is None:
            os.replace(self._path, older)
            return
        self._kept_bytes = self._path.stat().st_size  # If the disk is full, don't try again with each line.
        create = partial(open, mode="w", encoding="utf-8", opener=partial(os.open, mode=0o600))
        with (
            self._path.open(encoding="utf-8", errors="ignore") as lines,
            create(older) as others,
            create(f"{self._path}.new") as kept,
        ):
            for line in lines:
                if self.is_permanent(line):
                    kept.write(line)
                else:
                    others.write(line)
            kept.flush()
            portable.flush(kept.fileno())
            os.replace(kept.name, self._path)
            self._kept_bytes = kept.tell()
