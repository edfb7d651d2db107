"""What can go wrong with storage.

Two kinds of failed writes need opposite reactions:

* A full disk (:class:`DiskFull`) damages nothing. The save didn't happen, and can be repeated when there is room.
* Any other failed write or flush (:class:`DiskFailed`) is final. After a failed flush Linux marks the pages as clean,
  so another flush would succeed without the data being on disk. :class:`DiskHealth` therefore remembers the first
  failure and makes every later call fail. The server stops, and recovery finds out what really is on disk.

Damage found while reading (:class:`LogCorrupt`, :class:`SnapshotCorrupt`) is reported with the file and the offset.
:mod:`raftnode.storage.findings` decides what it means for a start.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

FULL_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT})
"""The disk is full, or the user's quota is used up."""
TEMPORARY_ERRORS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM})
"""The process lacks resources, which says nothing about the disk."""


class StorageError(Exception):
    """The base of all errors below."""


class DiskFull(StorageError):
    """There is no room. Everything saved before is intact; the new data is not saved."""


class DiskFailed(StorageError):
    """A write, flush or read failed. Storage refuses every later call."""


class DirectoryInUse(StorageError):
    """Another process, or another Storage in this one, has the directory open."""


class WrongDirectory(StorageError):
    """The directory belongs to another cluster or server, or has a format that this version doesn't know."""


class Corrupt(StorageError):
    """A file is damaged at ``offset`` (in bytes)."""

    def __init__(self, path: Path, offset: int, why: str) -> None:
        super().__init__(f"{path} is damaged at offset {offset}: {why}")
        self.path = path
        self.offset = offset
        self.why = why


class LogCorrupt(Corrupt):
    """The log is damaged or shortened, so acknowledged entries may be lost."""


class SnapshotCorrupt(Corrupt):
    """A snapshot is damaged."""


class EntriesGone(StorageError):
    """The entries were removed because a snapshot covers them."""


class SnapshotGone(StorageError):
    """The snapshot was removed because there are newer ones."""


class DiskHealth:
    """Remembers the first failure of a disk. Shared by everything that writes to it."""

    __slots__ = ("failure",)

    def __init__(self) -> None:
        self.failure: str | None = None
        """A description of the first failure, or None."""

    def require(self) -> None:
        """Raise DiskFailed if anything has failed before."""
        if self.failure is not None:
            raise DiskFailed(self.failure)

    def error_for(self, action: str, path: Path, error: OSError) -> DiskFull | DiskFailed:
        """Return the exception for a failed write. Unless the disk is full, remember the failure."""
        if error.errno in FULL_ERRORS:
            return DiskFull(f"{action} {path}: {error.strerror}")
        return self.failed(action, path, error)

    def failed(self, action: str, path: Path, error: OSError) -> DiskFailed:
        """Return the exception for an error that is always final, such as a failed flush, and remember it."""
        why = f"{action} {path}: {error.strerror or error}"
        if self.failure is None:
            self.failure = why
        return DiskFailed(why)

    @contextmanager
    def critical(self, action: str, path: Path) -> Iterator[None]:
        """Turn any OSError within the block into :meth:`failed`."""
        try:
            yield
        except OSError as error:
            raise self.failed(action, path, error) from error
