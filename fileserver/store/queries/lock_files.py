"""Find the files of ``bin/fs lock``, client locks and elections, for the answer to ``top``."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from fileserver.model.files import NO_FILE, File, Name, as_file
from fileserver.model.locks.lock_marks import QUEUE_INFIX, is_held_lock, is_waiter
from fileserver.store.tables.files.file_table import FileTable

SEARCHED_FILES_MAX: Final = 10_000
"""Leases are short, so locks are among the files that expire first. Searching all files would stall the server."""
_SEARCHED_WAITERS_MAX: Final = 10
_HOLDER_BYTES_MAX: Final = 100


def held_locks(table: FileTable, clock_us: int) -> Iterator[tuple[Name, File]]:
    """Yield the lock files, beginning with the first to expire. Skip waiters and announcements."""
    unexpired = table.deadlines.irange((clock_us + 1,))
    names = [name for _, _, name in islice(unexpired, SEARCHED_FILES_MAX)]
    for name, stored in zip(names, table.files.unpacked.get_all(names, NO_FILE), strict=True):  # No lock is packed.
        file = as_file(stored)
        if is_held_lock(name, file):
            yield name, file


def has_waiters(table: FileTable, lock: Name) -> bool:
    """Return whether any client is queued for a lock."""
    names = islice(table.names_with(lock + QUEUE_INFIX), _SEARCHED_WAITERS_MAX)
    return any(map(is_waiter, names))


def holder_of(file: File) -> bytes:
    """Return the holder's description of itself: by default, its process id and host name."""
    return file.content[:_HOLDER_BYTES_MAX] if isinstance(file.content, bytes) else b""
