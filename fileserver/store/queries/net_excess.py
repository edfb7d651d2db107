"""Chooses the rows that have to leave the safety net. The generators yield None to let the caller pause.

The top-level folders that hold the most are cut to a common level, so that a busy queue doesn't push out the few files
that were deleted elsewhere. Within a folder, the oldest rows go first.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Generator, Iterable, Iterator, Mapping
from itertools import compress
from typing import Final, TypeAlias

import attrs

from fileserver.model.files import Name
from fileserver.store.tables.kept.leaf import Leaf
from fileserver.store.tables.net.horizons import top_folder
from fileserver.store.tables.net.rows import NetRows, sizes_in

_AGE_GROUPS: Final = 4096
"""Sorting all rows would take too long and too much memory, so they are counted in this many groups."""
Chosen: TypeAlias = Iterator[tuple[Name, int] | None]
"""The name and the id of each row, oldest first within a file."""


def older_than(table: NetRows, date_us: int) -> Chosen:
    """Yield the rows that haven't changed since a date."""
    for leaf in _consumed(_leaves_of(table)):
        last_dates = map(max, leaf.column("since_us"), leaf.column("until_us"))
        yield from compress(zip(leaf.names, leaf.column("id"), strict=True), map(date_us.__gt__, last_dates))
        yield None


def beyond(table: NetRows, resource: int, total: int) -> Chosen:
    """Yield the rows without which one field of the net's `NetSize` is at most a total."""
    leaves = _leaves_of(table)
    width = yield from _group_width(leaves)
    sizes: defaultdict[Name, Counter[int]] = defaultdict(Counter)
    smallest: dict[Name, int] = {}
    for leaf in leaves:
        for name, version, size in zip(leaf.names, _last_versions(leaf), sizes_in(leaf, resource), strict=True):
            folder = top_folder(name)
            sizes[folder][version // width] += size
            if size:
                smallest[folder] = min(size, smallest.get(folder, size))
        yield None
    level = level_for([each.total() for each in sizes.values()], total)
    cuts = {folder: _Cut.at(level, each) for folder, each in sizes.items() if each.total() > level}
    _spare_newest(cuts, smallest, unused=total - sum(min(each.total(), level) for each in sizes.values()))
    for leaf in _consumed(leaves):
        rows = zip(leaf.names, leaf.column("id"), _last_versions(leaf), sizes_in(leaf, resource), strict=True)
        for name, row_id, version, size in rows:
            cut = cuts.get(top_folder(name))
            if cut is not None and cut.takes(version // width, size):
                yield name, row_id
        yield None


def _spare_newest(cuts: Mapping[Name, _Cut], smallest: Mapping[Name, int], unused: int) -> None:
    """Lessen the newest cuts by what the older ones free beyond their share, since rows can't be divided.

    If every folder rounded down, two videos that don't fit together would both go.
    """
    remaining = sum(cut.excess for cut in cuts.values()) - unused
    for folder, cut in sorted(cuts.items(), key=lambda each: each[1].group):
        cut.excess = min(cut.excess, remaining)
        remaining -= max(cut.excess, smallest[folder])


def level_for(sizes: Iterable[int], total: int) -> int:
    """Return the highest level such that the sizes, cut to it, add up to at most a total."""
    ascending = sorted(sizes)
    for done, size in enumerate(ascending):
        share = total // (len(ascending) - done)
        if size > share:
            return share
        total -= size
    return max(ascending, default=0)


@attrs.define
class _Cut:
    """A folder loses all groups before one, and some of that."""

    group: int
    excess: int

    @classmethod
    def at(cls, level: int, sizes: Mapping[int, int]) -> _Cut:
        excess = sum(sizes.values()) - level
        *earlier, last = sorted(sizes)
        for group in earlier:
            if sizes[group] >= excess:
                return cls(group, excess)
            excess -= sizes[group]
        return cls(last, excess)

    def takes(self, group: int, size: int) -> bool:
        if group != self.group:
            return group < self.group
        is_taken = self.excess > 0
        self.excess -= size
        return is_taken


def _leaves_of(table: NetRows) -> list[Leaf]:
    return [*table.index.copy().leaves_with(b"")]


def _consumed(leaves: list[Leaf]) -> Iterator[Leaf]:
    """Yield the leaves and drop them, since they would keep the content of removed rows alive."""
    leaves.reverse()
    while leaves:
        yield leaves.pop()


def _last_versions(leaf: Leaf) -> Iterator[int]:
    return map(max, leaf.column("version"), leaf.column("until"))


def _group_width(leaves: Iterable[Leaf]) -> Generator[None, None, int]:
    """Return how many versions a group spans."""
    extremes: list[int] = []
    for leaf in leaves:
        extremes += min(leaf.column("version")), leaf.newest
        yield None
    return (max(extremes, default=0) - min(extremes, default=0)) // _AGE_GROUPS + 1
