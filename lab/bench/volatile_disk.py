"""An ext4 file system on a loop device, whose power can be cut. It needs root.

The cut is ext4's shutdown without a flush of the journal, which xfstests uses for the same purpose. It loses the page
cache and the journal's open transaction. It doesn't lose what the device has received without a flush.
"""

from __future__ import annotations

import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

import attrs

from lab.bench.local import wait_until
from lab.system_tools import run_tool
from raftnode import portable

_EXT4_IOC_SHUTDOWN: Final = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH: Final = 2
_UNMOUNT_SECONDS: Final = 30


@attrs.frozen
class VolatileDisk:
    """A file system and its mount point."""

    path: Path
    _device: str

    def cut_power(self) -> None:
        """Lose what hasn't been flushed, and fail all further I/O."""
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def mount(self) -> None:
        """Mount it, which replays the journal after a power cut."""

        def succeeds() -> bool:
            run_tool("mount", self._device, str(self.path))
            try:
                TemporaryFile(dir=self.path).close()
            except OSError:  # While another mount namespace has a copy of the old mount, we get that dead file system.
                self.unmount()
                return False
            return True

        wait_until(f"{self.path} is mounted", succeeds, _UNMOUNT_SECONDS)

    def unmount(self) -> None:
        """Unmount it, once the processes that use it have ended."""

        def succeeds() -> bool:
            try:
                run_tool("umount", str(self.path))
            except OSError:  # A server's second process ends a moment after the first.
                return False
            return True

        wait_until(f"{self.path} is unmounted", succeeds, _UNMOUNT_SECONDS)


@contextmanager
def volatile_disk(directory: Path, size_bytes: int) -> Iterator[VolatileDisk]:
    """Provide an empty disk, with its image and its mount point in a directory. Raises OSError."""
    image = directory / "disk.img"
    path = directory / "disk"
    path.mkdir()
    with image.open("wb") as file:
        portable.allocate(file.fileno(), size_bytes)
    run_tool("mkfs.ext4", "-q", "-m", "0", "-T", "largefile", "-E", "nodiscard", str(image))
    device = run_tool("losetup", "--find", "--show", "--direct-io=on", str(image)).strip()
    try:
        disk = VolatileDisk(path, device)
        disk.mount()
        try:
            yield disk
        finally:
            disk.unmount()
    finally:
        run_tool("losetup", "--detach", device)
