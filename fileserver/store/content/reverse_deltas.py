"""What a kept version holds if patches have replaced it: only the bytes that they have overwritten or cut off.

Such a *reverse delta* is content: the number of ranges (4 bytes), the start and end of each (8 bytes each), and then
their bytes. Its first piece is loose and has all of these numbers, because applying the log has to read them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import accumulate, chain, pairwise
from struct import Struct
from typing import Final, TypeAlias

from fileserver.model.content.contents import Content, join_all, lengths_of, pieces_of, size_of, slice_of
from fileserver.store.content.layout import Layout
from fileserver.store.meter import Meter

Range: TypeAlias = tuple[int, int]
_COUNT: Final = Struct("<I")
_RANGE: Final = Struct("<QQ")
_Found: TypeAlias = tuple[int, list[Range]]
"""A shift and some ranges of a version. Adding the shift gives their offsets in the content that holds them."""
_BEYOND_ALL: Final = 1 << 64
_PIECES_PER_RANGE: Final = 8
_STEPS_PER_DELTA: Final = 6
_STEPS_PER_RANGE: Final = 8
_STEPS_PER_PART: Final = 25
_STEPS_PER_PIECE: Final = 8
_BYTES_PER_STEP: Final = 256


def reverse_delta(old: Layout, changed: Iterable[Range]) -> Content | None:
    """Return the delta for some ranges, which may overlap or exceed the content; None if they leave none of it."""
    bounds: list[int] = []
    for start, end in changed:
        _cover(bounds, start, min(end, old.size))
    if not old.size or bounds == [0, old.size]:
        return None
    ranges = [*zip(bounds[::2], bounds[1::2], strict=True)]
    head = _COUNT.pack(len(ranges)) + b"".join([_RANGE.pack(*each) for each in ranges])
    return join_all((head, *(old.slice(*each) for each in ranges)))


def ranges_in(delta: Content) -> list[Range]:
    """Return the ranges of a valid delta."""
    head = pieces_of(delta)[0]
    assert isinstance(head, bytes), "see the module's docstring"
    return [*_RANGE.iter_unpack(head[_COUNT.size : _head_bytes(head)])]


def head_bytes(delta: Content) -> int:
    """Return the length of the numbers with which a valid delta begins."""
    head = pieces_of(delta)[0]
    assert isinstance(head, bytes), "see the module's docstring"
    return _head_bytes(head)


def _head_bytes(head: bytes) -> int:
    return _COUNT.size + _RANGE.size * int.from_bytes(head[: _COUNT.size], "little")


def is_delta(delta: Content, size: int) -> bool:
    """Return whether content is a valid delta for a version of this size."""
    head = pieces_of(delta)[0]
    if not isinstance(head, bytes) or len(head) < _head_bytes(head):
        return False
    ranges = ranges_in(delta)
    is_in_order = all(left < right for left, right in pairwise((*chain(*ranges), size + 1)))
    return is_in_order and size_of(delta) == _head_bytes(head) + sum(end - start for start, end in ranges)


def needed_bytes(delta: Content, size: int) -> int:
    """Return how long the next version must be for a delta to give a version of this size."""
    return next((start for start, end in ranges_in(delta) if end == size), size)


def weight_of(delta: Content) -> int:
    """Return about how many ranges a delta adds to the work of `rebuilt`."""
    return head_bytes(delta) // _RANGE.size + len(pieces_of(delta)) // _PIECES_PER_RANGE


def rebuilt(start: int, end: int, deltas: Iterable[Content], latest: Content, meter: Meter) -> Content:
    """Return a range of a version, given its delta or the next one, all that follow it, and then whole content."""
    bounds = [-1, start, end, _BEYOND_ALL]  # What isn't wanted counts as found.
    parts: dict[int, Content] = {}
    heads: set[bytes] = set()
    steps = 0
    for delta in deltas:
        first: bytes = delta if type(delta) is bytes else delta[0]  # type: ignore[assignment]
        at = _COUNT.size + _RANGE.size * _COUNT.unpack_from(first)[0]
        steps += _STEPS_PER_DELTA
        # The oldest delta that has a byte has it as it was, so a delta with the same ranges adds nothing.
        if (head := first[_COUNT.size : at]) in heads:
            continue
        heads.add(head)
        found: list[_Found] = []
        for low, high in _RANGE.iter_unpack(head):
            place = bisect_right(bounds, low)
            if not place % 2 or bounds[place] < high:
                found.append((at - low, _cover(bounds, low, high)))
            at += high - low
        steps += _STEPS_PER_RANGE * len(head) // _RANGE.size
        if found:
            steps += _take(delta, found, parts)
        if len(bounds) == 2:
            break
    else:
        steps += _take(latest, [(0, _cover(bounds, start, end))], parts)
    content = join_all(map(parts.__getitem__, sorted(parts)))
    copied_bytes = sum([len(piece) for piece in pieces_of(content) if type(piece) is bytes])
    meter.charge(steps + _STEPS_PER_PART * len(parts) + copied_bytes // _BYTES_PER_STEP, copied_bytes)
    return content


def _take(source: Content, found: list[_Found], parts: dict[int, Content]) -> int:
    """Add ranges of a source to the parts of a version, by offset. Return the steps spent on the source's pieces."""
    pieces = pieces_of(source)
    starts = [0, *accumulate(lengths_of(pieces))]
    for shift, ranges in found:
        for low, high in ranges:
            first = bisect_right(starts, low + shift) - 1
            last = bisect_left(starts, high + shift)
            at = shift - starts[first]
            if last == first + 1:
                parts[low] = (pieces[first][low + at : high + at],)
            else:
                parts[low] = slice_of(pieces[first:last], low + at, high + at)
    return _STEPS_PER_PIECE * len(pieces)


def _cover(bounds: list[int], start: int, end: int) -> list[Range]:
    """Add a range to ``bounds``, and return the parts of it that weren't covered before.

    ``bounds`` alternates between the starts and ends of disjoint ranges, in ascending order. So an offset is covered
    if bisecting for it gives an odd index.
    """
    if start >= end:
        return []
    first = bisect_left(bounds, start)
    last = bisect_right(bounds, end)
    if first == last and not first % 2:  # Most ranges touch no other.
        bounds[first:first] = start, end
        return [(start, end)]
    opening = [] if first % 2 else [start]
    closing = [] if last % 2 else [end]
    edges = opening + bounds[first:last] + closing
    bounds[first:last] = opening + closing
    return [(low, high) for low, high in zip(edges[::2], edges[1::2], strict=True) if low < high]
