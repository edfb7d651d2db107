"""Reads files that the disk can't read completely, which is damage like any other.

A bad sector fails with EIO. So does a flipped bit on a file system with checksums, such as btrfs or ZFS. A read is
tried twice, so that a transient error doesn't count.
"""

from __future__ import annotations

import errno
from typing import Final

from raftnode.storage.filesystem import FileSystem

UNREADABLE: Final = "the disk can't read it"
PAGE_BYTES: Final = 4096
_ATTEMPTS: Final = 2
_FILLER: Final = b"\xa5"
"""Stands for unreadable bytes. Zeros would pass for the end of a log."""


def read_if_possible(filesystem: FileSystem, handle: int, size_bytes: int, offset: int) -> bytes | None:
    """Return a part of a file, or None if it has a bad block. Raises OSError."""
    for _ in range(_ATTEMPTS):
        try:
            return filesystem.read(handle, size_bytes, offset)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
    return None


def salvage(filesystem: FileSystem, handle: int) -> tuple[bytes, list[int]]:
    """Return a whole file with filler in place of its unreadable pages, and their offsets. Raises OSError."""
    size_bytes = filesystem.size(handle)
    if (data := read_if_possible(filesystem, handle, size_bytes, 0)) is not None:
        return data, []
    pages = []
    bad_offsets = []
    for offset in range(0, size_bytes, PAGE_BYTES):
        page_bytes = min(PAGE_BYTES, size_bytes - offset)
        page = read_if_possible(filesystem, handle, page_bytes, offset)
        if page is None:
            page = _FILLER * page_bytes
            bad_offsets.append(offset)
        pages.append(page)
    return b"".join(pages), bad_offsets
