"""A small file system for each server, which can be filled up."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterable
from pathlib import Path

from lab.system_tools import run_tool
from lab.torture.servers import disk_of

DISK_BYTES = 96 * 1024 * 1024
_PIECE = bytes(256 * 1024)


class SmallDisks:
    """Mounts the file systems. They vanish with the mount namespace, or with `close`."""

    def __init__(self, directory: Path, servers: Iterable[int], size_bytes: int = DISK_BYTES) -> None:
        """Mount one for each server. Raises OSError if that isn't allowed."""
        self._directory = directory
        self._mounted: list[int] = []
        try:
            for server in servers:
                place = disk_of(directory, server)
                place.mkdir(parents=True)
                run_tool("mount", "-t", "tmpfs", "-o", f"size={size_bytes},mode=700", "quintet-torture", str(place))
                self._mounted.append(server)
        except BaseException:
            self.close()
            raise

    def fill(self, server: int) -> int:
        """Use up all space on a server's disk; return the number of bytes this took.

        Raises:
            OSError: something other than a full disk went wrong.
        """
        descriptor = os.open(self._filler(server), os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        taken = 0
        piece = memoryview(_PIECE)
        try:
            while piece:
                try:
                    taken += os.write(descriptor, piece)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    piece = piece[: len(piece) // 2]
        finally:
            os.close(descriptor)
        return taken

    def free_bytes(self, server: int) -> int:
        """Return how much space is left."""
        found = os.statvfs(disk_of(self._directory, server))
        return found.f_bavail * found.f_frsize

    def clear(self, server: int) -> None:
        """Free the space that `fill` took."""
        self._filler(server).unlink(missing_ok=True)

    def _filler(self, server: int) -> Path:
        return disk_of(self._directory, server) / "filler"

    def close(self) -> None:
        """Unmount the file systems. Their files are lost."""
        while self._mounted:
            with contextlib.suppress(OSError):  # If it is in use, it vanishes with the namespace.
                run_tool("umount", str(disk_of(self._directory, self._mounted[-1])))
            self._mounted.pop()
