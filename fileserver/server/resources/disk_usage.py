"""How much space a server's disk has, for monitoring and for refusing large files that can't fit."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sized
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from raftnode.eventloop.threads import run_in_thread
from raftnode.eventloop.ticks import sleep_roughly

CHECK_SECONDS: Final = 5


@attrs.define
class DiskUsage:
    """Knows the space of a directory's file system, as long as `watch` runs; None before that."""

    size_bytes: int | None = attrs.field(default=None, init=False)
    free_bytes: int | None = attrs.field(default=None, init=False)
    inodes: int | None = attrs.field(default=None, init=False)
    """Stays None on a file system without a limit, such as btrfs."""
    _free_inodes_at_look: int = attrs.field(default=0, init=False)
    _blobs_at_look: int = attrs.field(default=0, init=False)
    _blobs: Sized = attrs.field(default=(), init=False)
    _directory: Path | None = attrs.field(default=None, init=False)

    @property
    def free_inodes(self) -> int | None:
        """How many more files fit. A burst of small blobs can use thousands between two looks, so those count too."""
        if self.inodes is None:
            return None
        new_blobs = max(len(self._blobs) - self._blobs_at_look, 0)  # A blob that is being replaced keeps its inode.
        return max(self._free_inodes_at_look - new_blobs, 0)

    async def watch(self, directory: Path, blobs: Sized = ()) -> None:
        """Look regularly until cancelled, in a thread: a disk that hangs mustn't stop the server's event loop."""
        self._directory = directory
        self._blobs = blobs
        while True:
            await run_in_thread(self._look, abandon_on_cancel=True)
            await sleep_roughly(CHECK_SECONDS)

    def has_room(self, size_bytes: int) -> bool:
        """Return whether content may fit. Look again before saying no, since files may have just been deleted."""
        if self.free_bytes is not None and size_bytes > self.free_bytes:
            self._look()
        return self.free_bytes is None or size_bytes <= self.free_bytes

    def _look(self) -> None:
        assert self._directory is not None, "the disk is being watched"
        with suppress(OSError):
            self.size_bytes, _, self.free_bytes = shutil.disk_usage(self._directory)
            found = os.statvfs(self._directory)
            self._blobs_at_look = len(self._blobs)
            self._free_inodes_at_look = found.f_favail
            is_limited = found.f_files > 0 and 0 <= found.f_favail <= found.f_files
            self.inodes = found.f_files if is_limited else None
