"""Rows in the guise of files, so that dumps, backups and comparisons treat them like any other.

The name of such a file is the row's name, a tab, and its *details*: the flags, the numbers that a file lacks, and the
client, separated by commas. No real name has a tab. The cluster clock means nothing to another cluster, so the details
have an age instead. The rows come in descending order, in which none needs content from a later one.

A row without content takes it from the next row, and purges leave no trace of which row that is. So a restore puts
`UNBROKEN` in front of the details to say that the backup lacks no row between this one and its content.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.contents import pieces_of, size_of, unused_bytes
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.kept import BEGINNING, Gap, Instant
from fileserver.model.users import USER_BYTES_MAX
from fileserver.store.content.undo import is_record
from fileserver.store.tables.files.views import StoreView
from fileserver.store.tables.kept.row import BARE, CURRENT, EDITED, HAS_CONTENT, KEPT, NULL, TOMBSTONE, Row
from fileserver.store.tables.kept.row_index import RowIndex

SEPARATOR: Final = b"\t"
UNBROKEN: Final = b"+"
_UNCHARGED: Final = 128
"""A flag that only dumps have: the content counts for quotas under the name that a rename has given it."""
_NUMBERS: Final = 8
_KINDS: Final = (CURRENT, CURRENT | HAS_CONTENT, KEPT, KEPT | HAS_CONTENT, KEPT | EDITED, TOMBSTONE, TOMBSTONE | BARE)


def row_from(name: Name, details: bytes, file: File, clock_us: int) -> Row:
    """Return the row that was dumped as a file, with ages relative to ``clock_us``. Raises ValueError."""
    *words, client = details.split(b",", _NUMBERS)
    numbers = [*map(int, words)]
    flags, row_id, since, since_us, until, until_us, age_us, size = numbers
    is_uncharged = size > 0 and flags & ~NULL == KEPT | HAS_CONTENT | _UNCHARGED
    if is_uncharged:
        flags &= ~_UNCHARGED
    if (
        flags & ~NULL not in _KINDS
        or not all(0 <= number < VERSION_MAX for number in (*numbers, file.version, file.modified_us))
        or not 0 < row_id <= file.version
        or len(client) > USER_BYTES_MAX
    ):
        raise ValueError("the details of a version are out of range")
    charged_bytes = 0
    if flags & KEPT and not is_uncharged:
        charged_bytes = size_of(file.content) + unused_bytes(pieces_of(file.content))
    until_clock_us = clock_us - age_us if until else 0
    modified_us = file.modified_us if flags & KEPT else 0
    times = since, since_us, until, until_us, until_clock_us
    row = Row(name, flags, row_id, file.version, *times, size, modified_us, charged_bytes, client=client)
    return row._replace(content=file.content, attributes=file.attributes, origin=file.origin)


def row_named(dumped_name: Name) -> Row:
    """Return as much of a row as its name in a dump says. Raises ValueError."""
    name, _, details = dumped_name.partition(SEPARATOR)
    return row_from(name, details, File(VERSION_MAX - 1, 0, 0, b""), 0)


def gap_without(dumped_name: Name) -> tuple[Name, Gap]:
    """Return the gap that a row leaves if its content is lost. Raises ValueError."""
    row = row_named(dumped_name)
    end = Instant(row.until, row.until_us).at_least(row.began)
    return row.name, Gap(BEGINNING, end)  # Earlier versions may have needed its content.


def has_undo_record(details: bytes) -> bool:
    """Return whether the content that comes with some details is an undo record, whose first piece must stay loose."""
    flags = details.removeprefix(UNBROKEN).partition(b",")[0]
    return flags in (b"%d" % (KEPT | EDITED), b"%d" % (KEPT | EDITED | NULL))


def is_charged_elsewhere(row: Row) -> bool:
    """Return whether a kept version has content of its own that quotas do not count."""
    return row.flags & ~NULL == KEPT | HAS_CONTENT and row.size > 0 and not row.charged_bytes


def is_complete(row: Row) -> bool:
    """Return whether a row has as much content as its details say."""
    if row.flags & EDITED:
        return is_record(row.content, row.size)
    return size_of(row.content) == (row.size if row.flags & HAS_CONTENT else 0)


class DumpView:
    """All rows as they were when it was made. It is read like a `StoreView`."""

    def __init__(self, index: RowIndex, clock_us: int, *, with_origins: bool = False) -> None:
        self._with_origins: Final = with_origins
        self._rows = index.copy().all_rows(reverse=True)
        self._clock_us: Final = clock_us

    def next_slice(self, limit: int, limit_bytes: int) -> list[tuple[Name, File]]:
        """Return the next rows, up to a limit of their number and their content; nothing at the end."""
        files: list[tuple[Name, File]] = []
        for row in self._rows:
            age_us = max(self._clock_us - row.until_clock_us, 0) if row.until else 0
            flags = row.flags
            if self._with_origins and is_charged_elsewhere(row):
                flags |= _UNCHARGED
            numbers = flags, row.id, row.since, row.since_us, row.until, row.until_us, age_us, row.size
            name = row.name + SEPARATOR + b"%d," * _NUMBERS % numbers + row.client
            size = row.size if row.flags & HAS_CONTENT else size_of(row.content)
            origin = row.origin if self._with_origins else ()
            files.append((name, row.file(row.content)._replace(size=size, origin=origin)))
            limit_bytes -= size
            if len(files) == limit or limit_bytes <= 0:
                break
        return files

    def close(self) -> None:
        """Release the rows."""
        self._rows = iter(())


def next_of_both(view: StoreView, kept: DumpView, limit: int, limit_bytes: int) -> list[tuple[Name, File]] | None:
    """Return the next files, and after them the rows; None at the end. A slice of only newer files is empty."""
    files = [] if view.closed else view.step(limit, limit_bytes)
    if view.closed:  # The step may have closed it.
        return kept.next_slice(limit, limit_bytes) or None
    return files
