"""All packed files, as a sorted list of pages.

Theory of operation
    A page covers the names from its first one up to the first one of the next page. Inserting entries rewrites their
    page, and splits it if it is full. Removing one only sets a bit, until half of the page is gone or memory
    runs out.

Invariants
    The entries ascend both by name and by path, so one list serves both orders. The two orders rarely disagree, as
    they do for ``a#`` and ``a%20b``, and then `PageList.insert` declines the entry that comes later. No page is empty.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, compress, pairwise
from math import ceil
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias, TypeVar

import attrs

from fileserver.model.files import Name
from fileserver.model.names import path_of
from fileserver.store.tables.files.packed.entries import EntryFields, PageEntry, as_entry
from fileserver.store.tables.files.packed.pages import OpenPage, encode_page, may_contain, open_page, verify_page

PAGE_BYTES: Final = 16 << 10
"""Pages with larger entries get fewer, because a lookup decompresses the whole page."""
_PAGE_OVERHEAD_BYTES: Final = 250
_REWRITTEN_BYTES_MIN: Final = 1024
"""A smaller page waits for `PageList.compact`, so that deleting a folder doesn't rewrite each page at every halving."""
_name_of: Final = attrgetter("name")
_record_of: Final = attrgetter("record")

T = TypeVar("T")
Order: TypeAlias = Callable[[Name], bytes] | None
"""`path_of` for the order of paths, or None for that of names."""
Run: TypeAlias = tuple[Sequence[bytes], Sequence[Name], Iterator[EntryFields]]
"""The sort keys, names and entries of consecutive files."""


class ListedPage(NamedTuple):
    """A page, and the entries that were removed since it was written."""

    data: bytes
    removed: int = 0
    """A bit for each place."""

    def remaining(self, column: Sequence[T], places: range) -> Sequence[T]:
        """Return a part of a column without the removed entries."""
        if not self.removed:
            return column[places.start : places.stop]
        return [column[place] for place in places if not self.removed >> place & 1]

    def remaining_entries(self, page: OpenPage, places: range) -> Iterator[EntryFields]:
        """Iterate over a part of the opened page without the removed entries."""
        entries = page.entries_at(places)
        if not self.removed:
            return entries
        return compress(entries, (not self.removed >> place & 1 for place in places))

    def entries(self) -> Sequence[PageEntry]:
        """Return the remaining entries."""
        page = OpenPage(self.data)
        return [*map(as_entry, self.remaining_entries(page, range(len(page.names))))]

    def for_snapshot(self) -> bytes:
        """Return the page without any trace of the removed entries, which may have been purged."""
        if self.removed:
            return encode_page(self.entries())
        verify_page(self.data)
        return self.data


@attrs.define(eq=False, repr=False)
class PageList:
    """A sorted set of entries. The attributes are for reading only."""

    _page_files: int
    """The most entries in a new page."""
    pages: list[ListedPage] = attrs.Factory(list)
    first_names: list[Name] = attrs.Factory(list)
    """The first name in each page, even if that entry was removed."""
    counts: bytearray = attrs.Factory(bytearray)
    """The remaining entries of each page."""
    files: int = 0
    memory_bytes: int = 0
    _last_appended: Name = b""
    _compacted: int = 0
    """No page before this number has removed entries."""

    def copy(self) -> PageList:
        """Return a copy that shares the pages."""
        return attrs.evolve(
            self, pages=self.pages.copy(), first_names=self.first_names.copy(), counts=self.counts.copy()
        )

    # Reading

    def number_of(self, name: Name) -> int:
        """Return the number of the page that covers a name. The first page also covers all lower names."""
        return max(bisect_right(self.first_names, name) - 1, 0)

    def end_of_page(self, name: Name) -> Name | None:
        """Return the lowest name beyond the page that covers this one; None for the last page."""
        following = self.number_of(name) + 1
        return self.first_names[following] if following < len(self.pages) else None

    def get(self, name: Name) -> PageEntry | None:
        """Return the entry with this name, or None."""
        number = bisect_right(self.first_names, name) - 1
        if number < 0:
            return None
        data, removed = self.pages[number]
        if not may_contain(data, name):
            return None
        page = open_page(data)
        place = bisect_right(page.names, name) - 1
        if page.names[place] != name or removed >> place & 1:
            return None
        return page.entry(place)

    def names(self, start: bytes, end: bytes, order: Order = None) -> Iterator[Name]:
        """Iterate over the names from ``start`` to before ``end``. The list must not change meanwhile."""
        ranges = self._ranges(start, end, order)
        return chain.from_iterable(listed.remaining(page.names, places) for listed, page, places in ranges)

    def runs(self, start: bytes, end: bytes, order: Order = None) -> Iterator[Run]:
        """Yield the entries of the files that `names` returns, a page at a time."""
        for listed, page, places in self._ranges(start, end, order):
            names = listed.remaining(page.names, places)
            keys = names if order is None else listed.remaining(page.paths, places)
            yield keys, names, listed.remaining_entries(page, places)

    def sizes(self, start: Name, end: Name) -> Iterator[int]:
        """Iterate over the sizes of the files that `names` returns."""
        ranges = self._ranges(start, end, None)
        return chain.from_iterable(listed.remaining(page.sizes, places) for listed, page, places in ranges)

    def count(self, start: Name, end: Name, limit: int) -> int:
        """Count the entries in a range up to a limit. Only the pages at its two ends are decompressed."""
        first = self.number_of(start)
        last = self.number_of(end)
        if last - first > limit:  # No page is empty.
            return limit
        count = sum(self.counts[first:last]) - self._count_before(first, start) + self._count_before(last, end)
        return min(count, limit)

    def _count_before(self, number: int, name: Name) -> int:
        listed = self.pages[number]
        names = open_page(listed.data).names
        return len(listed.remaining(names, range(bisect_left(names, name))))

    def _ranges(self, start: bytes, end: bytes, order: Order) -> Iterator[tuple[ListedPage, OpenPage, range]]:
        first = max(bisect_right(self.first_names, start, key=order) - 1, 0)
        for number in range(first, bisect_left(self.first_names, end, key=order)):
            listed = self.pages[number]
            page = open_page(listed.data)
            keys = page.names if order is None else page.paths
            yield listed, page, range(bisect_left(keys, start), bisect_left(keys, end))

    # Changes

    def insert(self, new: Sequence[PageEntry]) -> list[PageEntry]:
        """Add sorted entries with new names that one page covers. Return those that fit into both orders."""
        if not new:
            return []
        number = self.number_of(new[0].name)
        entries = [*self.pages[number].entries()] if self.pages else []
        # The first names of this page and the next one stand for the entries of all other pages.
        neighbours = [*self.first_names[number : number + 2], *map(_name_of, entries)]
        accepted = _fitting_both_orders(new, neighbours)
        if accepted:
            self._replace(number, sorted(entries + accepted, key=_name_of))
            self.files += len(accepted)
        return accepted

    def remove_all(self, names: Sequence[Name]) -> None:
        """Remove entries, which must be there, and visit each page once. The names must be sorted."""
        start = 0
        while start < len(names):
            following = bisect_right(self.first_names, names[start])
            is_last = following == len(self.pages)
            stop = len(names) if is_last else bisect_left(names, self.first_names[following], start)
            self._remove_from(following - 1, names[start:stop])
            start = stop

    def _remove_from(self, number: int, unwanted: Sequence[Name]) -> None:
        data, removed = self.pages[number]
        names = open_page(data).names
        for name in unwanted:
            place = bisect_left(names, name)
            assert names[place] == name, "the entry is on this page"
            removed |= 1 << place
        listed = ListedPage(data, removed)
        self.pages[number] = listed
        self.counts[number] -= len(unwanted)
        self.files -= len(unwanted)
        self._compacted = min(self._compacted, number)
        is_mostly_removed = 2 * listed.removed.bit_count() > len(names)
        if not self.counts[number] or (is_mostly_removed and len(data) > _REWRITTEN_BYTES_MIN):
            self._replace(number, listed.entries())

    def compact(self, pages_max: int) -> bool:
        """Rewrite some of the pages that have removed entries, and return whether none is left."""
        rewritten = 0
        while self._compacted < len(self.pages) and rewritten < pages_max:
            listed = self.pages[self._compacted]
            if listed.removed:
                self._replace(self._compacted, listed.entries())
                rewritten += 1
            self._compacted += 1
        return rewritten < pages_max

    def append(self, data: bytes) -> OpenPage:
        """Add a page from a snapshot, and return it. Raises ValueError."""
        page = OpenPage(data)
        first_name = page.names[0]
        if self.pages and not _precedes(self._last_appended, first_name):
            raise ValueError("the pages are out of order")
        self._last_appended = page.names[-1]
        self.pages.append(ListedPage(data))
        self.first_names.append(first_name)
        self.counts.append(len(page.names))
        self.files += len(page.names)
        self.memory_bytes += memory_of_pages(self.pages[-1:])
        return page

    def release(self, number: int) -> ListedPage:
        """Return a page, and stop holding it in memory. Only the later pages can be used afterwards."""
        listed = self.pages[number]
        self.pages[number] = ListedPage(b"")
        return listed

    def _replace(self, number: int, entries: Sequence[PageEntry]) -> None:
        """Replace a page by as many as the entries need."""
        groups = self._divide(entries) if entries else []
        pages = [ListedPage(encode_page(group)) for group in groups]
        old = slice(number, number + 1)
        self.memory_bytes += memory_of_pages(pages) - memory_of_pages(self.pages[old])
        self.pages[old] = pages
        self.counts[old] = bytes(map(len, groups))
        self.first_names[old] = [group[0].name for group in groups]

    def _divide(self, entries: Sequence[PageEntry]) -> list[Sequence[PageEntry]]:
        size_bytes = sum(map(len, map(_name_of, entries))) + sum(map(len, map(_record_of, entries)))
        count = ceil(max(len(entries) / self._page_files, size_bytes / PAGE_BYTES))
        bounds = [len(entries) * number // count for number in range(count + 1)]
        return [entries[start:end] for start, end in pairwise(bounds)]


def memory_of_pages(pages: Sequence[ListedPage]) -> int:
    """Estimate the memory that some pages take."""
    return sum([len(listed.data) + _PAGE_OVERHEAD_BYTES for listed in pages])


def _precedes(name: Name, other: Name) -> bool:
    return name < other and path_of(name) < path_of(other)


def _fitting_both_orders(new: Sequence[PageEntry], neighbours: list[Name]) -> list[PageEntry]:
    all_names = b"".join([*neighbours, *map(_name_of, new)])
    if b"%" not in all_names:
        return [*new]
    names = sorted({*neighbours})
    return [entry for entry in new if _insert_in_both_orders(names, entry.name)]


def _insert_in_both_orders(names: list[Name], name: Name) -> bool:
    """Insert a name unless its path belongs elsewhere, and return whether the list has it now."""
    place = bisect_left(names, name)
    if place > 0 and not _precedes(names[place - 1], name):
        return False
    if place < len(names) and not _precedes(name, names[place]):
        return name == names[place]
    names.insert(place, name)
    return True
