"""What a kept version holds if patches have replaced it: only the bytes that they have overwritten or cut off.

Such an *undo record* is content: the number of ranges (4 bytes), the start and end of each (8 bytes each), and then
their bytes. Its first piece is loose and has all of these numbers, because applying the log has to read them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import chain, pairwise
from operator import itemgetter
from struct import Struct
from typing import Final, TypeAlias

from fileserver.model.contents import Content, join_all, pieces_of, size_of
from fileserver.store.content.layout import Layout

Range: TypeAlias = tuple[int, int]
_COUNT: Final = Struct("<I")
_RANGE: Final = Struct("<QQ")


def undo_record(old: Layout, changed: Iterable[Range]) -> Content | None:
    """Return the record for some ranges, which may overlap or exceed the content; None if they leave none of it."""
    bounds: list[int] = []
    for start, end in changed:
        _cover(bounds, start, min(end, old.size))
    if not old.size or bounds == [0, old.size]:
        return None
    ranges = [*zip(bounds[::2], bounds[1::2], strict=True)]
    head = _COUNT.pack(len(ranges)) + b"".join([_RANGE.pack(*each) for each in ranges])
    return join_all((head, *(old.slice(*each) for each in ranges)))


def ranges_in(record: Content) -> list[Range]:
    """Return the ranges of a valid record."""
    head = pieces_of(record)[0]
    assert isinstance(head, bytes), "see the module's docstring"
    return [*_RANGE.iter_unpack(head[_COUNT.size : _head_bytes(head)])]


def _head_bytes(head: bytes) -> int:
    return _COUNT.size + _RANGE.size * int.from_bytes(head[: _COUNT.size], "little")


def is_record(record: Content, size: int) -> bool:
    """Return whether content is a valid record for a version of this size."""
    head = pieces_of(record)[0]
    if not isinstance(head, bytes) or len(head) < _head_bytes(head):
        return False
    ranges = ranges_in(record)
    is_in_order = all(left < right for left, right in pairwise((*chain(*ranges), size + 1)))
    return is_in_order and size_of(record) == _head_bytes(head) + sum(end - start for start, end in ranges)


def needed_bytes(record: Content, size: int) -> int:
    """Return how long the next version must be for a record to give a version of this size."""
    return next((start for start, end in ranges_in(record) if end == size), size)


def rebuilt(size: int, records: Sequence[Content], latest: Content) -> Content:
    """Return a version, given its record or the next one, all that follow it, and then some whole content."""
    bounds: list[int] = []
    parts: list[tuple[int, Content]] = []

    def take(source: Layout, at: int, start: int, end: int) -> None:
        # The oldest record that has a byte has it as it was.
        for low, high in _cover(bounds, start, min(end, size)):
            parts.append((low, source.slice(at + low - start, at + high - start)))

    for record in records:
        source, ranges = Layout.of(record), ranges_in(record)
        at = _COUNT.size + _RANGE.size * len(ranges)
        for start, end in ranges:
            take(source, at, start, end)
            at += end - start
    take(Layout.of(latest), 0, 0, size)
    return join_all(content for _, content in sorted(parts, key=itemgetter(0)))


def _cover(bounds: list[int], start: int, end: int) -> list[Range]:
    """Add a range to the starts and ends of others, and return the parts of it that are new."""
    if start >= end:
        return []
    first, last = bisect_left(bounds, start), bisect_right(bounds, end)
    opening, closing = [] if first % 2 else [start], [] if last % 2 else [end]
    edges = opening + bounds[first:last] + closing
    bounds[first:last] = opening + closing
    return [(low, high) for low, high in zip(edges[::2], edges[1::2], strict=True) if low < high]
