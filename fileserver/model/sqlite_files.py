"""The companion files that SQLite keeps next to a database.

A *journal* is a rollback journal or a write-ahead log. SQLite applies it to whichever database has its name, so a
command that replaces a database or a journal has to keep the two at one instant. An empty journal is ignored.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.files import Name

ROLLBACK_SUFFIX: Final = b"-journal"
WAL_SUFFIX: Final = b"-wal"
SHARED_MEMORY_SUFFIX: Final = b"-shm"
"""The log's index, which SQLite can rebuild."""
JOURNAL_SUFFIXES: Final = (ROLLBACK_SUFFIX, WAL_SUFFIX)
_COMPANION_SUFFIXES: Final = (*JOURNAL_SUFFIXES, SHARED_MEMORY_SUFFIX)

JOURNAL_MAGIC_NUMBERS: Final = tuple(map(bytes.fromhex, ("d9d505f920a163d7", "377f0682", "377f0683")))
"""How a journal begins if SQLite would apply it."""
MAGIC_BYTES: Final = max(map(len, JOURNAL_MAGIC_NUMBERS))
HEAD_BYTES: Final = 4
_INDEX_HEADS: Final = tuple(map(bytes.fromhex, ("18e22d00", "002de218")))
_UNUSED_HEADS: Final = (bytes(HEAD_BYTES), b"")
COMPANION_HEADS: Final = frozenset((*(it[:HEAD_BYTES] for it in JOURNAL_MAGIC_NUMBERS), *_INDEX_HEADS, *_UNUSED_HEADS))
"""How any companion file begins, as opposed to a file that is only named like one."""


def database_of(name: Name) -> Name:
    """Return the database to which one of SQLite's companion files belongs. Return any other name as it is."""
    stem, dash, suffix = name.rpartition(b"-")
    return stem if stem and dash + suffix in _COMPANION_SUFFIXES else name
