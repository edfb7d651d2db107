"""What the type of a local file system says about it. Without Linux's table of mounts, all types are unknown."""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from typing import Final

_FOREIGN: Final = frozenset(b"vfat msdos exfat ntfs fuseblk cifs smb3 vboxsf".split())
_FLUSHED_AS_A_WHOLE: Final = frozenset(b"ext3 ext4 xfs btrfs f2fs overlay tmpfs".split())


class FileSystems:
    """The mounts at one moment, by the device numbers of their files."""

    def __init__(self) -> None:
        self._types: Final[dict[int, bytes]] = {}
        with suppress(OSError), open("/proc/self/mountinfo", "rb") as mounts:
            for fields in map(bytes.split, mounts):
                major, minor = map(int, fields[2].split(b":"))
                self._types[os.makedev(major, minor)] = fields[fields.index(b"-") + 1]

    def is_foreign(self, device: int) -> bool:
        """Return whether a file system usually makes up modes, rounds times and has no links, as FAT does."""
        return self._types.get(device) in _FOREIGN

    def can_flush_whole(self, device: int) -> bool:
        """Return whether `flush_whole` makes all files durable. FUSE, for one, accepts the call and ignores it."""
        return self._types.get(device) in _FLUSHED_AS_A_WHOLE


def flush_whole(descriptor: int) -> None:
    """Flush the file system that an open file is on. Raises OSError."""
    if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
