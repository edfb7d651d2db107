"""A few dozen consecutive rows, stored by column.

The numbers of all rows are packed into one array. So a row has no objects of its own, and sums and searches take no
line of Python per row. Changes work on the columns too, since unpacking a `Row` and packing it again would cost more
than the change itself.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import compress
from os.path import commonprefix
from struct import Struct
from typing import Any, Final

import attrs

from fileserver.model.content.contents import Content
from fileserver.model.files import Name
from fileserver.model.keeping.kept import UNPROTECTED, Instant, Protection
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.outline import EARLIEST_OF_NONE, LATEST_OF_NONE, Outline, extreme_ends
from fileserver.store.tables.kept.row import CURRENT, KEPT, NUMBERS, OTHERS, TOMBSTONE, Row, as_row

_COLUMNS: Final = Row._fields[NUMBERS]
WIDTH: Final = len(_COLUMNS)
"""The numbers per row. For example, the version of the row ``at`` is ``leaf.numbers[at * WIDTH + VERSION]``."""
ID: Final = _COLUMNS.index("id")
VERSION: Final = _COLUMNS.index("version")
SINCE: Final = _COLUMNS.index("since")
SINCE_US: Final = _COLUMNS.index("since_us")
UNTIL: Final = _COLUMNS.index("until")
UNTIL_US: Final = _COLUMNS.index("until_us")
SIZE: Final = _COLUMNS.index("size")
CHARGED_BYTES: Final = _COLUMNS.index("charged_bytes")
TTL_SECONDS: Final = _COLUMNS.index("ttl_seconds")
RENAME: Final = _COLUMNS.index("rename")
_OTHER_COLUMNS: Final = Row._fields[OTHERS]
OTHERS_WIDTH: Final = len(_OTHER_COLUMNS)
"""The other fields per row. For example, its content is ``leaf.others[at * OTHERS_WIDTH + CONTENT]``."""
CONTENT: Final = _OTHER_COLUMNS.index("content")
ATTRIBUTES: Final = _OTHER_COLUMNS.index("attributes")
ORIGIN: Final = _OTHER_COLUMNS.index("origin")
PERCENT: Final = ord("%")

_NUMBER_BYTES: Final = 8
_ROW_BYTES: Final = WIDTH * _NUMBER_BYTES
_ALL_NUMBERS: Final = Struct(f"={WIDTH}q")
_NUMBERS_AT_END: Final = Struct(f"={RENAME + 1 - UNTIL}q")
"""The numbers that a row gets when its version is kept."""
LATER_NUMBERS: Final = (0,) * (WIDTH - SIZE - 1)
"""The numbers after the size, as a new row has them."""


@cache
def selector(mask: int) -> bytes:
    """Return a table that translates flags to 1 if they have any of these, and else to 0."""
    return bytes(bool(flags & mask) for flags in range(256))


@attrs.define(eq=False)
class Leaf:
    """Consecutive rows. Queries also make a leaf from a part of another."""

    names: list[Name] = attrs.Factory(list)
    flags: bytearray = attrs.Factory(bytearray)
    numbers: array[int] = attrs.Factory(lambda: array("q"))
    others: list[Any] = attrs.Factory(list)
    """The content, attributes, client and origin of one row after the other."""
    protections: list[Protection] = attrs.Factory(list)
    """The protection of each row. The list stays empty until a row has any."""
    content_ids: list[int] = attrs.Factory(list)
    """Likewise for `Row.content_id`."""
    kept: int = 0
    """How many of the rows are kept versions."""
    charged_bytes: int = 0
    newest: int = 0
    """At least the highest ``since`` and ``until``."""
    is_plain: bool = True
    """If so, no name has an escape. Then the names are their own paths, and searching them is faster."""
    owner: object = None
    cached_outline: Outline | None = None

    @classmethod
    def of(
        cls,
        names: list[Name],
        flags: bytearray,
        numbers: array[int],
        others: list[Any],
        protections: list[Protection],
        content_ids: list[int],
    ) -> Leaf:
        """Return a leaf with these columns."""
        leaf = cls(names, flags, numbers, others, protections, content_ids)
        leaf.is_plain = PERCENT not in b"".join(names)
        leaf.kept = leaf.count_with(KEPT)
        leaf.charged_bytes = sum(leaf.column("charged_bytes"))
        leaf.newest = max((0, *leaf.column("since"), *leaf.column("until")))
        return leaf

    def part(self, start: int, end: int) -> Leaf:
        """Return a copy of some of the rows."""
        numbers = self.numbers[start * WIDTH : end * WIDTH]
        others = self.others[start * OTHERS_WIDTH : end * OTHERS_WIDTH]
        protections = self.protections[start:end]
        content_ids = self.content_ids[start:end]
        return Leaf.of(self.names[start:end], self.flags[start:end], numbers, others, protections, content_ids)

    def joined(self, right: Leaf) -> Leaf:
        """Return a copy of the rows, followed by those of the next leaf."""
        numbers = self.numbers + right.numbers
        others = self.others + right.others
        protections = self.all_protections() + right.all_protections() if self.protections or right.protections else []
        content_ids = self.all_content_ids() + right.all_content_ids() if self.content_ids or right.content_ids else []
        return Leaf.of(self.names + right.names, self.flags + right.flags, numbers, others, protections, content_ids)

    # Reading

    def row(self, at: int) -> Row:
        """Return a row."""
        numbers = _ALL_NUMBERS.unpack_from(self.numbers, at * _ROW_BYTES)
        others = self.others[at * OTHERS_WIDTH : (at + 1) * OTHERS_WIDTH]
        protection = self.protections[at] if self.protections else UNPROTECTED
        content_id = self.content_ids[at] if self.content_ids else 0
        return as_row((self.names[at], self.flags[at], *numbers, *others, protection, content_id))

    def all_protections(self) -> list[Protection]:
        """Return the protection of each row."""
        return self.protections or [UNPROTECTED] * len(self.names)

    def all_content_ids(self) -> list[int]:
        """Return the content id of each row."""
        return self.content_ids or [0] * len(self.names)

    def numbers_of(self, at: int) -> tuple[int, ...]:
        """Return the `NUMBERS` of a row."""
        return _ALL_NUMBERS.unpack_from(self.numbers, at * _ROW_BYTES)

    @property
    def contents(self) -> list[Content]:
        """The content of each row."""
        return self.others[CONTENT::OTHERS_WIDTH]

    def column(self, field: str) -> array[int]:
        """Return one of the numbers of each row."""
        return self.numbers[_COLUMNS.index(field) :: WIDTH]

    def count_with(self, mask: int) -> int:
        """Count the rows that have any of these flags."""
        return self.flags.translate(selector(mask)).count(1)

    def positions_with(self, mask: int) -> Iterator[int]:
        """Yield the positions of the rows that have any of these flags."""
        return compress(range(len(self.names)), self.flags.translate(selector(mask)))

    def outline(self) -> Outline:
        """Return the extremes of the rows."""
        if self.cached_outline is None:
            self.cached_outline = self._compute_outline()
        return self.cached_outline

    def _compute_outline(self) -> Outline:
        names = self.names
        are_kept = self.flags.translate(selector(KEPT))
        earliest = EARLIEST_OF_NONE
        latest = LATEST_OF_NONE
        if 1 in are_kept:
            dates = [*compress(self.column("until_us"), are_kept)]
            clocks = [*compress(self.column("until_clock_us"), are_kept)]
            protections = [*compress(self.protections, are_kept)] or [UNPROTECTED]
            earliest, latest = extreme_ends(dates, clocks, protections)
        outer_names = names[:1] + names[-1:] if self.is_plain else names  # Only plain names are sorted.
        tombstones = [*self.positions_with(TOMBSTONE)] if self.count_with(TOMBSTONE) else []
        return Outline(
            prefix=commonprefix(outer_names) or b"",  # noqa: RUF071 - it needn't end with a slash
            earliest=earliest,
            latest=latest,
            has_tombstone=bool(tombstones),
            has_lone_tombstone=any(at and names[at - 1] != names[at] for at in tombstones),
            has_ended_tombstone=any(self.numbers[at * WIDTH + UNTIL] for at in tombstones),
        )

    def last_change(self, limit: int, *, is_date: bool) -> Instant:
        """Return the last change that has begun or ended a row up to a version or a date, or else zeros."""
        last = 0, 0
        for version, edge in (("id", "since"), ("until", "until")):
            dates = self.column(f"{edge}_us")
            compared = dates if is_date else self.column(edge)
            changes = zip(self.column(version), dates, strict=True)
            early_changes = compress(changes, map(limit.__ge__, compared))
            last = max(last, max(early_changes, default=last))
        return Instant(*last)

    def names_changed_after(self, version: int) -> Iterator[Name]:
        """Yield the names of the rows that later changes have begun or ended, perhaps repeatedly."""
        if self.newest <= version:
            return iter(())
        if self.names[0] == self.names[-1] and self.column("since")[-1] > version:
            return iter(self.names[:1])
        last_changes = map(max, self.column("since"), self.column("until"))
        return compress(self.names, map(version.__lt__, last_changes))

    def names_at(self, version: int, start: int, end: int) -> Iterable[Name]:
        """Return the names of those of some rows that had a file at a version."""
        since = self.column("since")[start:end]
        until = self.column("until")[start:end]
        if (self.newest <= version and not self.count_with(CURRENT)) or min(since) > version:
            return ()
        has_file = self.flags[start:end].translate(selector(CURRENT | KEPT))
        rows = compress(zip(self.names[start:end], since, until, strict=True), has_file)
        return [name for name, began, ended in rows if began <= version and not 0 < ended <= version]

    # Changes. Only the owner of the leaf may make them.

    def insert(
        self,
        at: int,
        name: Name,
        flags: int,
        numbers: tuple[int, ...],
        others: tuple[Any, ...],
        protection: Protection,
        content_id: int = 0,
    ) -> None:
        """Insert a row, given its `NUMBERS` and its `OTHERS`."""
        if self.protections or protection is not UNPROTECTED:
            self.protections = self.all_protections()
            self.protections.insert(at, protection)
        if self.content_ids or content_id:
            self.content_ids = self.all_content_ids()
            self.content_ids.insert(at, content_id)
        self.names.insert(at, name)
        self.flags.insert(at, flags)
        start = at * WIDTH
        self.numbers[start:start] = array("q", _ALL_NUMBERS.pack(*numbers))
        start = at * OTHERS_WIDTH
        self.others[start:start] = others
        if flags & KEPT:
            self.kept += 1
            self.charged_bytes += numbers[CHARGED_BYTES]
        if PERCENT in name:
            self.is_plain = False
        if numbers[SINCE] > self.newest:
            self.newest = numbers[SINCE]
        if numbers[UNTIL] > self.newest:
            self.newest = numbers[UNTIL]

    def keep(self, at: int, flags: int, change: FileChange, content: Content, charged_bytes: int, ttl: int) -> None:
        """Turn a current row into a kept version of the file that a change replaces."""
        old = change.old
        assert old is not None, "the row is that of a current file"
        until = change.since
        self.flags[at] = flags
        offset = (at * WIDTH + UNTIL) * _NUMBER_BYTES
        ending = until, change.date_us, change.clock_us, old.size, old.modified_us, charged_bytes, ttl, change.rename
        _NUMBERS_AT_END.pack_into(self.numbers, offset, *ending)
        start = at * OTHERS_WIDTH
        self.others[start + CONTENT] = content
        self.others[start + ATTRIBUTES] = old.attributes
        self.others[start + ORIGIN] = old.origin
        if until > self.newest:
            self.newest = until
        self.kept += 1
        self.charged_bytes += charged_bytes

    def delete(self, at: int) -> None:
        """Remove a row."""
        del self.names[at]
        if self.protections:
            del self.protections[at]
        if self.content_ids:
            del self.content_ids[at]
        start = at * WIDTH
        if self.flags.pop(at) & KEPT:
            self.kept -= 1
            self.charged_bytes -= self.numbers[start + CHARGED_BYTES]
        del self.numbers[start : start + WIDTH]
        start = at * OTHERS_WIDTH
        del self.others[start : start + OTHERS_WIDTH]
