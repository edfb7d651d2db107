"""Files that are in use by another process.

Unix has advisory locks for this. Windows refuses to remove or replace any file that Python has open.
"""

from __future__ import annotations

import errno
import os
import sys
import time
from pathlib import Path
from typing import Final

if sys.platform == "win32":
    _RETRY_PAUSES_SECONDS: Final = (0.01, 0.05, 0.2, 0.5, 1.0)

    def lock(descriptor: int, *, waits: bool) -> None:
        """Raise OSError, as a file system without locks does."""
        raise OSError(errno.ENOSYS, "Windows has no advisory locks")

    def claim(path: Path) -> int:
        """Open a lock file, which is ours until the descriptor is closed. Raises BlockingIOError if it is taken."""
        try:
            path.unlink(missing_ok=True)
        except PermissionError as error:
            raise BlockingIOError(errno.EAGAIN, "the file is open", str(path)) from error
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)

    def remove_if_abandoned(path: Path) -> None:
        """Remove a file. Raises OSError if its writer still has it open."""
        path.unlink()

    def replace(source: Path, target: Path) -> None:
        """Rename a file over another, waiting briefly for readers such as virus scanners. Raises OSError."""
        for seconds in _RETRY_PAUSES_SECONDS:
            try:
                source.replace(target)
            except PermissionError:
                time.sleep(seconds)
            else:
                return
        source.replace(target)

else:
    import fcntl

    def lock(descriptor: int, *, waits: bool) -> None:
        """Lock a file exclusively until it is closed. Raises BlockingIOError if it is taken, or another OSError."""
        fcntl.flock(descriptor, fcntl.LOCK_EX if waits else fcntl.LOCK_EX | fcntl.LOCK_NB)

    def claim(path: Path) -> int:
        """Open a lock file, which is ours until the descriptor is closed. Raises BlockingIOError if it is taken."""
        try:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o666)
        except PermissionError:
            if not path.exists():
                raise
            descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)  # A command under sudo has created it.
        try:
            lock(descriptor, waits=False)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor

    def remove_if_abandoned(path: Path) -> None:
        """Remove a file, unless it is empty and so may be about to get its lock. Raises OSError if it is locked."""
        with open(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "rb") as file:
            if os.fstat(file.fileno()).st_size:
                lock(file.fileno(), waits=False)
                path.unlink()

    def replace(source: Path, target: Path) -> None:
        """Rename a file over another. Raises OSError."""
        source.replace(target)
