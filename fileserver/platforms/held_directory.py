"""Read the files below a directory that stays the same one, even if the link that led to it changes."""

from __future__ import annotations

import errno
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

if sys.platform == "win32":

    class HeldDirectory:
        """A directory, known by its resolved path. All methods raise OSError."""

        descriptor: Final = None

        def __init__(self, path: Path) -> None:
            self._path: Final = path.resolve(strict=True)

        def close(self) -> None:
            """Do nothing, since nothing is open."""

        def open(self, path: bytes) -> int:
            """Open a file for reading, unless it is a link, and return its descriptor."""
            return os.open(self._locate(path), os.O_RDONLY | os.O_BINARY)

        def reset_times(self, path: bytes) -> None:
            """Set a file's times to zero, without following any link."""
            os.utime(self._locate(path), (0, 0))

        def _locate(self, path: bytes) -> Path:
            if b"\\" in path or b":" in path:  # These could name another folder, a drive or a stream.
                raise OSError(errno.EINVAL, "Windows doesn't allow this name; use WSL")
            located = self._path / path.decode(errors="replace")
            if located.resolve(strict=True) != located:
                raise OSError(errno.EINVAL, "its path contains a link")
            return located

else:
    _READ: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK

    class HeldDirectory:
        """An open directory. All methods raise OSError."""

        def __init__(self, path: Path) -> None:
            self.descriptor: Final = os.open(path, os.O_RDONLY | os.O_DIRECTORY)

        def close(self) -> None:
            """Close the directory."""
            os.close(self.descriptor)

        def open(self, path: bytes) -> int:
            """Open a file for reading, unless it is a link, and return its descriptor."""
            return os.open(path, _READ, dir_fd=self.descriptor)

        def reset_times(self, path: bytes) -> None:
            """Set a file's times to zero, without following any link."""
            with ExitStack() as stack:
                folder = self.descriptor
                *parents, name = path.split(b"/")
                for each in parents:
                    folder = os.open(each, _READ, dir_fd=folder)
                    stack.callback(os.close, folder)
                os.utime(name, (0, 0), dir_fd=folder, follow_symlinks=False)
