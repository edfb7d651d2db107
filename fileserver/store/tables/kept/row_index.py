"""Rows in order of path and id, in about 115 bytes each.

Theory of operation
    The rows are in *buckets* of columns, with their numbers packed into one byte string. So a row has no objects of its
    own, the garbage collector has nothing to visit, and sums and searches take no line of Python per row.

    Buckets are immutable: a change replaces one. So a copy of a million rows, which snapshots, dumps and listings read
    while the store changes, is a copy of twenty thousand references.

    How the rows are divided into buckets differs between servers, and must not affect any result.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import compress, groupby
from operator import itemgetter
from struct import Struct, unpack
from typing import Any, Final, NamedTuple, TypeAlias

from fileserver.model.contents import Content
from fileserver.model.files import VERSION_MAX, Attributes, File, Name, renamed_us_of
from fileserver.model.keeping.kept import Instant
from fileserver.model.names import AFTER_ALL_PATHS, path_of, path_ranges, stem_of
from fileserver.store.tables.kept.row import ANY_ROW, CURRENT, KEPT, NULL, NUMBERS, Row, as_row

BUCKET_ROWS_MAX: Final = 96
BUCKET_ROWS_MIN: Final = 24
_MERGED_ROWS_MIN: Final = 5
_NUMBER_FIELDS: Final = Row._fields[NUMBERS]
_PACKED: Final = Struct(f"={len(_NUMBER_FIELDS)}q")
_COLUMNS: Final = {field: slice(at, None, len(_NUMBER_FIELDS)) for at, field in enumerate(_NUMBER_FIELDS)}
_PERCENT: Final = ord("%")
_NO_ROWS: Final[list[tuple[Any, ...]]] = [()] * len(Row._fields)

_Key: TypeAlias = tuple[bytes, Name, int]
"""Path, name and id."""
_END: Final[_Key] = AFTER_ALL_PATHS * 2, b"", 0


def _order(name: Name) -> tuple[bytes, Name]:
    return path_of(name), name


@cache
def _selector(mask: int) -> bytes:
    """Return a table that translates flags to 1 if they have any of these, and else to 0."""
    return bytes(bool(flags & mask) for flags in range(256))


class Span(NamedTuple):
    """Consecutive rows. A bucket is one, and so is any part of it."""

    names: tuple[Name, ...] = ()
    flags: bytes = b""
    numbers: bytes = b""
    contents: tuple[Content, ...] = ()
    attributes: tuple[Attributes, ...] = ()
    clients: tuple[bytes, ...] = ()
    kept: int = 0
    """How many of the rows are kept versions."""
    charged_bytes: int = 0
    newest: int = 0
    """At least the highest ``since`` and ``until``."""
    is_plain: bool = True
    """If so, no name has an escape. Then the names are their own paths, and searching them is faster."""

    @classmethod
    def of(cls, names: tuple[Name, ...], flags: bytes, numbers: bytes, *others: Any) -> Span:
        """Return a span with these columns."""
        view = memoryview(numbers).cast("q")
        totals = sum(view[_COLUMNS["charged_bytes"]]), max((0, *view[_COLUMNS["since"]], *view[_COLUMNS["until"]]))
        kept, is_plain = flags.translate(_selector(KEPT)).count(1), _PERCENT not in b"".join(names)
        return tuple.__new__(cls, (names, flags, numbers, *others, kept, *totals, is_plain))

    def column(self, field: str) -> memoryview:
        """Return one of the numbers of each row."""
        return memoryview(self.numbers).cast("q")[_COLUMNS[field]]

    def count_with(self, mask: int) -> int:
        """Count the rows that have any of these flags."""
        return self.flags.translate(_selector(mask)).count(1)

    def row(self, at: int) -> Row:
        """Return a row."""
        numbers = _PACKED.unpack_from(self.numbers, at * _PACKED.size)
        return as_row(
            (self.names[at], self.flags[at], *numbers, self.contents[at], self.attributes[at], self.clients[at])
        )

    def last_change(self, limit: int, *, is_date: bool) -> Instant:
        """Return the last change that has begun or ended a row up to a version or a date, or else zeros."""
        last = 0, 0
        for version, edge in (("id", "since"), ("until", "until")):
            dates = self.column(f"{edge}_us")
            is_early = map(limit.__ge__, dates if is_date else self.column(edge))
            last = max(last, max(compress(zip(self.column(version), dates, strict=True), is_early), default=last))
        return Instant(*last)

    def names_changed_after(self, version: int) -> Iterator[Name]:
        """Yield the names of the rows that later changes have begun or ended, perhaps repeatedly."""
        if self.newest <= version:
            return iter(())
        if self.names[0] == self.names[-1] and self.column("since")[-1] > version:
            return iter(self.names[:1])
        return compress(self.names, map(version.__lt__, map(max, self.column("since"), self.column("until"))))

    def part(self, start: int, end: int) -> Span:
        """Return some of the rows."""
        if end - start == len(self.names):
            return self
        some, numbers = slice(start, end), self.numbers[start * _PACKED.size : end * _PACKED.size]
        return Span.of(self.names[some], self.flags[some], numbers, *(column[some] for column in self[3:6]))

    def spliced(self, start: int, end: int, rows: Sequence[Row]) -> Span:
        """Return the span with other rows in the place of some. Every change under a rule comes here."""
        names, flags, numbers, contents, attributes, clients, kept, charged_bytes, newest, is_plain = self
        for old in map(self.row, range(start, end)):
            kept -= old.flags & KEPT != 0
            charged_bytes -= old.charged_bytes
        for row in rows:
            kept += row.flags & KEPT != 0
            charged_bytes += row.charged_bytes
            newest = max(newest, row.since, row.until)
            is_plain = is_plain and _PERCENT not in row.name
        new = [*zip(*rows, strict=True)] or _NO_ROWS
        packed = b"".join([_PACKED.pack(*row.numbers) for row in rows])
        columns = (
            names[:start] + new[0] + names[end:],
            flags[:start] + bytes(new[1]) + flags[end:],
            b"".join((numbers[: start * _PACKED.size], packed, numbers[end * _PACKED.size :])),
            contents[:start] + new[-3] + contents[end:],
            attributes[:start] + new[-2] + attributes[end:],
            clients[:start] + new[-1] + clients[end:],
        )
        return tuple.__new__(Span, (*columns, kept, charged_bytes, newest, is_plain))

    def merged(self, rows: Iterable[Row]) -> Span:
        """Return the span with two or more other rows, which replace those with their names and ids."""
        new_names, flags, *numbers, contents, attributes, clients = zip(*rows, strict=True)
        names, ids = self.names + new_names, (*self.column("id"), *numbers[0])
        places = dict(zip(zip(map(path_of, names), names, ids, strict=True), range(len(names)), strict=True))
        pick = itemgetter(*map(places.__getitem__, sorted(places)))
        packed = (*unpack(f"{_PACKED.size}s" * len(self.names), self.numbers), *map(_PACKED.pack, *numbers))
        others = self.contents + contents, self.attributes + attributes, self.clients + clients
        return Span.of(pick(names), bytes(pick(self.flags + bytes(flags))), b"".join(pick(packed)), *map(pick, others))


class RowIndex:
    """A sorted set of rows. It must not change while one of its iterators is in use; iterate over a `copy` then."""

    __slots__ = ("_bounds", "_buckets")

    def __init__(self) -> None:
        self._buckets = [Span()]  # Only a sole bucket can be empty.
        self._bounds: list[_Key] = []  # The first key of each bucket but the first.

    def copy(self) -> RowIndex:
        """Return a copy that later changes don't affect."""
        copy = RowIndex()
        copy._buckets, copy._bounds = self._buckets.copy(), self._bounds.copy()
        return copy

    # Changes

    def put(self, *rows: Row) -> Row | None:
        """Add rows that no other lies between. The first replaces a row with its name and id, which is returned."""
        first = rows[0]
        number, place = self._locate((*_order(first.name), first.id))
        bucket = self._buckets[number]
        found = bucket.row(place) if bucket.names[place : place + 1] == (first.name,) else None
        old = found if found is not None and found.id == first.id else None
        self._splice(number, place, place + (old is not None), rows)
        return old

    def put_all(self, rows: Iterable[Row]) -> None:
        """Add or replace different rows in any order. Neighbours take a fraction of the time that `put` would."""
        keyed = sorted([(path_of(row.name), row.name, row.id, row) for row in rows])
        while keyed:
            number = bisect_right(self._bounds, keyed[-1])
            start = bisect_left(keyed, self._bounds[number - 1]) if number else 0
            own = [each[-1] for each in keyed[start:]]
            del keyed[start:]
            if len(own) >= _MERGED_ROWS_MIN:
                self._replace(number, self._buckets[number].merged(own))
                continue
            for row in own:
                self.put(row)

    def remove(self, row: Row) -> None:
        """Remove a row, which must be there."""
        number, place = self._locate((*_order(row.name), row.id))
        self._splice(number, place, place + 1, ())

    def _splice(self, number: int, start: int, end: int, rows: Sequence[Row]) -> None:
        bucket = self._buckets[number].spliced(start, end, rows)
        if start and BUCKET_ROWS_MIN <= len(bucket.names) <= BUCKET_ROWS_MAX:
            self._buckets[number] = bucket
        else:
            self._replace(number, bucket)

    def _replace(self, number: int, bucket: Span) -> None:
        """Replace a bucket, and keep the sizes within their limits."""
        buckets, end = self._buckets, number + 1
        if len(bucket.names) < BUCKET_ROWS_MIN and len(buckets) > 1:
            if end == len(buckets):
                number -= 1
                left, right = buckets[number], bucket
            else:
                left, right = bucket, buckets[end]
                end += 1
            bucket = Span.of(*(ours + theirs for ours, theirs in zip(left[:6], right, strict=False)))  # type: ignore[operator]
        size = len(bucket.names)
        count = -(size // -BUCKET_ROWS_MAX) or 1
        parts = [bucket.part(size * each // count, size * (each + 1) // count) for each in range(count)]
        buckets[number:end] = parts
        bounds = [(*_order(each.names[0]), each.column("id")[0]) for each in parts[not number :]]
        self._bounds[max(number - 1, 0) : end - 1] = bounds

    # The rows of one name

    def rows_of(
        self, name: Name, first: int = 0, last: int = VERSION_MAX, mask: int = ANY_ROW, *, reverse: bool = False
    ) -> Iterator[Row]:
        """Yield a name's rows with ids from ``first`` to ``last`` that have any of the flags in ``mask``."""
        order = _order(name)
        return self._rows((*order, first), (*order, last + 1), mask, reverse)

    def next_of(self, name: Name, first: int = 0, mask: int = ANY_ROW) -> Row | None:
        """Return the first of `rows_of`, if any."""
        low, start = self._locate((path_of(name), name, first))
        for number in range(low, len(self._buckets)):
            bucket = self._buckets[number]
            if (place := bucket.flags.translate(_selector(mask)).find(1, start)) >= 0:
                return bucket.row(place) if bucket.names[place] == name else None
            if start < len(bucket.names) and bucket.names[-1] != name:
                break
            start = 0
        return None

    def last_of(self, name: Name, last: int = VERSION_MAX) -> Row | None:
        """Return the last of `rows_of`, if any."""
        number, place = self._locate((path_of(name), name, last + 1))
        if number and not place:
            number -= 1
            place = len(self._buckets[number].names)
        bucket = self._buckets[number]
        return bucket.row(place - 1) if place and bucket.names[place - 1] == name else None

    def row_of(self, name: Name, file: File) -> Row:
        """Return the row of a current file, or the one that it would have if its rule were older."""
        return self.row_after(self.last_of(name), name, file)

    def row_after(self, row: Row | None, name: Name, file: File) -> Row:
        """Return the real or supposed row of a current file, given the last row of its name."""
        version = file.version
        if row is not None and row.version == version:
            return row
        is_null = row is None or self.next_of(name, mask=NULL) is None
        date_us = max(file.modified_us, renamed_us_of(file.attributes))
        return Row(name if row is None else row.name, CURRENT | NULL * is_null, version, version, version, date_us)

    def count_kept(self, name: Name, first: int = 0) -> int:
        """Count a name's kept versions from an id on."""
        path = path_of(name)
        low, start = self._locate((path, name, first))
        if (bucket := self._buckets[low]).is_plain and path == name and bucket.names[-1:] > (name,):
            return bucket.flags[start : bisect_right(bucket.names, name, start)].translate(_selector(KEPT)).count(1)
        high, end = self._locate((path, name, VERSION_MAX))
        before, within = bucket.flags[:start], self._buckets[high].flags[:end]
        whole = sum([bucket.kept for bucket in self._buckets[low:high]])
        return whole + within.translate(_selector(KEPT)).count(1) - before.translate(_selector(KEPT)).count(1)

    def last_flags(self, name: Name, count: int) -> bytes:
        """Return the flags of a name's last rows, oldest first."""
        order = _order(name)
        (low, start), (high, end) = self._locate((*order, 0)), self._locate((*order, VERSION_MAX))
        first = max(low, high - count // BUCKET_ROWS_MIN - 1)
        flags = b"".join([bucket.flags for bucket in self._buckets[first:high]]) + self._buckets[high].flags[:end]
        return flags[start if first == low else 0 :][-count:]

    # The rows of many names

    def all_rows(self, *, reverse: bool = False) -> Iterator[Row]:
        """Yield all rows."""
        return self._rows((b"", b"", 0), _END, ANY_ROW, reverse)

    def rows_with(self, prefix: Name, mask: int = ANY_ROW) -> Iterator[Row]:
        """Yield the rows whose names begin with a prefix, and that have any of the flags in ``mask``."""
        for span in self.spans(prefix):
            yield from map(span.row, compress(range(len(span.names)), span.flags.translate(_selector(mask))))

    def spans(self, prefix: Name) -> Iterator[Span]:
        """Yield all rows whose names begin with a prefix, in spans that aren't empty."""
        is_exact = stem_of(prefix) == prefix
        for low, high in path_ranges(prefix):
            for bucket, start, end in self._between((low, b"", 0), (high, b"", 0)):
                if is_exact:
                    yield bucket.part(start, end)
                    continue
                for matches, group in groupby(bucket.names[start:end], lambda name: name.startswith(prefix)):
                    first, start = start, start + len([*group])
                    if matches:
                        yield bucket.part(first, start)

    def names_between(self, start: bytes, end: bytes) -> Iterator[Name]:
        """Yield each name once whose path is from ``start`` to before ``end``."""
        key: _Key = start, b"", 0
        while found := next(self._between(key, (end, b"", 0)), None):
            bucket, first, stop = found
            yield from dict.fromkeys(bucket.names[first:stop])
            key = *_order(bucket.names[stop - 1]), VERSION_MAX

    def _rows(self, start: _Key, end: _Key, mask: int, reverse: bool) -> Iterator[Row]:
        for bucket, first, stop in self._between(start, end, reverse):
            if 1 in (selected := bucket.flags[first:stop].translate(_selector(mask))):
                places = [*compress(range(first, stop), selected)]
                yield from map(bucket.row, reversed(places) if reverse else places)

    def _between(self, start: _Key, end: _Key, reverse: bool = False) -> Iterator[tuple[Span, int, int]]:
        """Yield each bucket that has rows from ``start`` to before ``end``, with their range."""
        (low, first), (high, stop) = self._locate(start), self._locate(end)
        for number in range(high, low - 1, -1) if reverse else range(low, high + 1):
            bucket = self._buckets[number]
            bounds = first if number == low else 0, stop if number == high else len(bucket.names)
            if bounds[0] < bounds[1]:
                yield bucket, *bounds

    def _locate(self, key: _Key) -> tuple[int, int]:
        """Return the bucket and the place in it before which all keys are lower."""
        number = bisect_right(self._bounds, key)
        bucket, (path, name, row_id) = self._buckets[number], key
        names = bucket.names
        is_plain = bucket.is_plain and name == path
        if is_plain and row_id >= VERSION_MAX:
            return number, bisect_right(names, name)
        place = bisect_left(names, name) if is_plain else bisect_left(names, (path, name), key=_order)
        if row_id and place < len(names) and names[place] == name:
            end = bisect_right(names, name, place) if is_plain else place + names.count(name)
            place = bisect_left(bucket.column("id"), row_id, place, end)
        return number, place
