"""What the type of a local file system says about it."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import cache
from typing import Final

from fileserver.platforms.mounts import file_system_types
from raftnode.portable import flush

NEEDS_FSYNC_FIRST: Final = sys.platform == "darwin"
"""Whether `flush_whole` covers only the files and directories that have had a plain fsync.

macOS has no syncfs. Its fsync quickly hands a file to the drive, and one slow flush then empties the drive's cache.
"""
_FOREIGN: Final = frozenset(b"vfat msdos exfat ntfs fuseblk cifs smb3 smbfs vboxsf windows".split())
_FLUSHED_AS_A_WHOLE: Final = frozenset(b"ext3 ext4 xfs btrfs f2fs overlay tmpfs apfs hfs".split())
_WITH_RELIABLE_CTIME: Final = frozenset((b"ext4", b"xfs"))
_SYNC_FILE_RANGE_WAIT_BEFORE: Final = 1
_SYNC_FILE_RANGE_WRITE: Final = 2


class FileSystems:
    """The mounts at one moment, by the device numbers of their files."""

    def __init__(self) -> None:
        self._type_of: Final = file_system_types()

    def is_foreign(self, device: int) -> bool:
        """Return whether a file system usually makes up modes, rounds times and has no links, as FAT does."""
        return self._type_of(device) in _FOREIGN

    def can_flush_whole(self, device: int) -> bool:
        """Return whether `flush_whole` makes all files durable. FUSE, for one, accepts the call and ignores it."""
        return self._type_of(device) in _FLUSHED_AS_A_WHOLE

    def has_reliable_ctime(self, device: int) -> bool:
        """Return whether the first write after `start_writeback` sets a file's ctime, from this machine's clock."""
        return self._type_of(device) in _WITH_RELIABLE_CTIME


def flush_whole(descriptor: int) -> None:
    """Flush the file system that an open file is on, subject to `NEEDS_FSYNC_FIRST`. Raises OSError."""
    if NEEDS_FSYNC_FIRST:
        flush(descriptor)
        return
    import ctypes  # noqa: PLC0415 - it takes time, and only large downloads need it

    if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def start_writeback(descriptor: int) -> None:
    """Start writing all dirty pages of a file, without waiting for the disk. Linux only; raises OSError."""
    if _sync_file_range()(descriptor, 0, 0, _SYNC_FILE_RANGE_WAIT_BEFORE | _SYNC_FILE_RANGE_WRITE):
        raise OSError("the file's writeback can't be started")


@cache
def _sync_file_range() -> Callable[[int, int, int, int], int]:
    import ctypes  # noqa: PLC0415 - it takes time, and only large transfers need it

    function = ctypes.CDLL(None).sync_file_range
    function.argtypes = ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint
    return function
