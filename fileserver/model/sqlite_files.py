"""The companion files that SQLite keeps next to a database.

A *journal* is a rollback journal or a write-ahead log. SQLite applies it to whichever database has its name, so a
command that replaces a database or a journal has to keep the two at one instant. An empty journal is ignored.

``X-journal``, ``X-wal`` and ``X-shm`` belong to a database ``X`` only if one of the four begins with a magic number of
SQLite, now or in the version that would come back. Otherwise they are ordinary files. Only locks and the order of
changes go by the names alone.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from fileserver.model.files import Name

ROLLBACK_SUFFIX: Final = b"-journal"
WAL_SUFFIX: Final = b"-wal"
SHARED_MEMORY_SUFFIX: Final = b"-shm"
"""The log's index, which SQLite can rebuild."""
JOURNAL_SUFFIXES: Final = (ROLLBACK_SUFFIX, WAL_SUFFIX)
_COMPANION_SUFFIXES: Final = (*JOURNAL_SUFFIXES, SHARED_MEMORY_SUFFIX)

_DATABASE_MAGIC_NUMBER: Final = b"SQLite format 3\0"
_JOURNAL_MAGIC_NUMBERS: Final = tuple(map(bytes.fromhex, ("d9d505f920a163d7", "377f0682", "377f0683")))
_INDEX_MAGIC_NUMBERS: Final = tuple(map(bytes.fromhex, ("18e22d00", "002de218")))
_MAGIC_NUMBERS: Final = (_DATABASE_MAGIC_NUMBER, *_JOURNAL_MAGIC_NUMBERS, *_INDEX_MAGIC_NUMBERS)
MAGIC_BYTES: Final = max(map(len, _MAGIC_NUMBERS))
HEADER_BYTES: Final = 28
"""A database's header up to the end of its change counter."""
_ORIGINAL_PAGE_COUNT: Final = slice(16, 20)
_FIRST_PAGE_NUMBER: Final = (1).to_bytes(4)
PAGE_BYTES_MAX: Final = 65536
WAL_HEADER: Final = Struct(">8xI4x8s8x")
"""The page size of a write-ahead log, and its salt, which changes whenever SQLite starts over in the same file."""
FRAME_HEADER: Final = Struct(">II8s8x")
"""What precedes each page in that log: its number, the database's page count if this is a commit, and the salt."""


def has_magic_number(head: bytes) -> bool:
    """Return whether a file that begins with these bytes is a database or one of its companions."""
    return head.startswith(_MAGIC_NUMBERS)


def is_journal(name: Name, head: bytes) -> bool:
    """Return whether SQLite would apply a file that begins with these bytes to its database."""
    return name.endswith(JOURNAL_SUFFIXES) and head.startswith(_JOURNAL_MAGIC_NUMBERS)


def has_pages_to_restore(head: bytes) -> bool:
    """Return whether a rollback journal with this header is valid, and began with a database that wasn't empty."""
    return head.startswith(_JOURNAL_MAGIC_NUMBERS) and any(head[_ORIGINAL_PAGE_COUNT])


def saved_header_in(journal: bytes) -> bytes | None:
    """Return the database's old header, if this part of a rollback journal has all `HEADER_BYTES` of it."""
    found = journal.find(_FIRST_PAGE_NUMBER + _DATABASE_MAGIC_NUMBER)
    start = found + len(_FIRST_PAGE_NUMBER)
    header = journal[start : start + HEADER_BYTES]
    return header if found >= 0 and len(header) == HEADER_BYTES else None


def journals_of(database: Name) -> list[Name]:
    """Return the names that a database's journals would have."""
    return [database + suffix for suffix in JOURNAL_SUFFIXES]


def how_to_checkpoint(journal: Name) -> str:
    """Return the advice that empties a journal without losing a transaction, as a phrase that follows a verb."""
    if journal.endswith(WAL_SUFFIX):
        return "with PRAGMA wal_checkpoint(TRUNCATE) or by closing it cleanly"
    # In PERSIST mode, a rollback journal outlasts its connection. SQLite deletes it only when the mode changes.
    return "with PRAGMA journal_mode=TRUNCATE; PRAGMA journal_mode=DELETE"


def files_of(database: Name) -> list[Name]:
    """Return the name of a database, and those that its companions would have."""
    return [database + suffix for suffix in (b"", *_COMPANION_SUFFIXES)]


def pairs_with(name: Name) -> list[Name]:
    """Return the names that a file must not be separated from: a journal's database, or a database's journals."""
    database = database_of(name)
    if name == database:
        return journals_of(name)
    return [] if name.endswith(SHARED_MEMORY_SUFFIX) else [database]


def is_named_like_companion(name: Name) -> bool:
    """Return whether a file would belong to a database, if there were one."""
    return database_of(name) != name


def database_of(name: Name) -> Name:
    """Return the database to which one of SQLite's companion files belongs. Return any other name as it is."""
    stem, dash, suffix = name.rpartition(b"-")
    return stem if stem and dash + suffix in _COMPANION_SUFFIXES else name
