"""Files as they were at an earlier instant. That state never changes, so reading it in pages needs no view."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import compress, groupby, islice
from operator import itemgetter, methodcaller
from typing import Final

import attrs

from fileserver.model.content.contents import Content
from fileserver.model.errors import Gone, Invalid, Reason
from fileserver.model.files import FOLDER, File, Name
from fileserver.model.keeping.kept import BEGINNING, Gap, Instant, Unknown
from fileserver.model.names import path_of, path_ranges
from fileserver.store.content.medium import is_equal
from fileserver.store.meter import Work
from fileserver.store.state import State
from fileserver.store.tables.kept.row import CURRENT, KEPT, TOMBSTONE, Row

_LEAVES_AT_ONCE: Final = 100
"""Searching this many takes about 2 ms."""
_SKIPPED_AT_ONCE: Final = 64
_NAMES_AT_ONCE: Final = 40
_SEARCHED_NAMES_MAX: Final = 5000
"""Bounds the search for unknown files in a gap without names. The gap's prefix stands for the other files."""
_STEPS_PER_NAME: Final = 100
_STEPS_PER_GAP: Final = 20
_AFTER_SLASH: Final = b"0"
_version_in: Final = itemgetter(File._fields.index("version"))


def after_entry(name: Name, *, is_folder: bool) -> bytes:
    """Return the first path after a file, or after all files in a folder."""
    return path_of(name)[:-1] + _AFTER_SLASH if is_folder else path_of(name) + b"\0"


def folder_of(name: Name, prefix: Name) -> Name:
    """Return the folder that stands for a name in a listing of a prefix; empty if it is listed by itself."""
    return name[: name.find(b"/", len(prefix)) + 1]


@attrs.frozen
class Past:
    """The past of one store."""

    _state: State

    def nonexistent(self, at: int) -> Invalid | None:
        """Return an error if the cluster has never been at a version. Such a number may be meant as a date."""
        if at > self._state.version:
            return Invalid(Reason.FUTURE_VERSION, (self._state.version,))
        if self._state.kept.rules.is_skipped(at):
            return Invalid(Reason.SKIPPED_VERSION, (at,))
        return None

    def gaps(self, names: Iterable[Name], *, is_prefix: bool = True) -> list[Gap] | None:
        """Return when any of these files or prefixes isn't known; None if one has no rule."""
        gaps = []
        for name in names:
            if (own := self._state.kept.rules.gaps_of(name, is_prefix=is_prefix)) is None:
                return None
            gaps += own
        if is_prefix:  # Each rule within a prefix has a gap.
            self._state.meter.charge(_STEPS_PER_GAP * len(gaps))
        return gaps

    def unknown(self, names: Iterable[Name], at: int, *, is_prefix: bool = True) -> Gone | None:
        """Return an error unless these files or prefixes are completely known at a version."""
        if (gaps := self.gaps(names, is_prefix=is_prefix)) is None:
            return Gone(self._state.version) if at < self._state.version else None
        is_unknown = any(start.version <= at < end.version for start, end in gaps)
        return Gone(max(gap.end.version for gap in gaps)) if is_unknown else None

    def all_gaps(self, prefixes: Iterable[Name]) -> tuple[list[tuple[Name, Gap]], list[tuple[Name, Gap]]]:
        """Return the gaps of single files, and those of whole prefixes. Without a rule, the whole past is a gap."""
        state = self._state
        named = []
        nameless = []
        for prefix in prefixes:
            named += state.kept.rules.named_gaps(prefix)
            nameless += state.kept.rules.nameless_gaps(prefix)
            if not any(state.kept.rules.covering(prefix)):
                nameless.append((prefix, Gap(BEGINNING, Instant(state.version, state.date_us))))
        return named, nameless

    def unknown_files(self, prefixes: Iterable[Name], at: int) -> Iterator[Unknown | None]:
        """Search in steps for the files with these prefixes that aren't known at a version. The result comes last."""
        named, nameless = self.all_gaps(prefixes)
        names = {name for name, (start, end) in named if start.version <= at < end.version}
        affected = {prefix for prefix, (start, end) in nameless if start.version <= at < end.version}
        outermost: list[Name] = []
        for prefix in sorted(affected):
            if not outermost or not prefix.startswith(outermost[-1]):
                outermost.append(prefix)
        for prefix in outermost:
            names.update(islice(self._names((prefix,), b""), max(_SEARCHED_NAMES_MAX - len(names), 0)))
            yield None
        unknown = []
        for count, name in enumerate(sorted(names, key=path_of)):
            if not count % _NAMES_AT_ONCE:
                yield None
            # Gaps are joined to save memory, so a file may be known in spite of one.
            if not self._known_file(name, at, with_content=False) and self.unknown((name,), at, is_prefix=False):
                unknown.append(name)
        yield Unknown(tuple(unknown), tuple(outermost))

    def file(self, name: Name, at: int, *, with_content: bool = True) -> File | Gone | None:
        """Return a file as it was at a version; None if it didn't exist."""
        return self._known_file(name, at, with_content=with_content) or self.unknown((name,), at, is_prefix=False)

    def _known_file(self, name: Name, at: int, *, with_content: bool = True) -> File | None:
        kept = self._state.kept
        current = self._state.table.get(name)
        if current is not None and current.version <= at:
            return current
        row = self._row_at(name, at)
        if row is None or row.flags & TOMBSTONE or 0 < row.until <= at:
            return None
        version = row.id if at < row.version else row.version
        if version != row.version and self.unknown((name,), at, is_prefix=False):
            return None  # Another version was current for a while.
        if row.flags & CURRENT:
            return current._replace(version=version) if current and current.version == row.version else None
        file = kept.file_of(row) if with_content else row.file()
        return file if version == file.version else file._replace(version=version)

    def _row_at(self, name: Name, at: int) -> Row | None:
        """Return the last row that has begun at a version. The rest of that transaction has higher ids."""
        index = self._state.kept.index
        row = index.last_of(name, at)
        if row is not None and at < row.until:
            return row
        while True:
            after = at if row is None else row.id
            later = index.next_of(name, after + 1)
            if later is None or later.since > at:
                return row
            row = later

    def page(
        self, prefixes: tuple[Name, ...], start: bytes, at: int, count: int, parent: Name | None
    ) -> tuple[list[tuple[Name, File]], bytes | None]:
        """List those of the next ``count`` names from a path on that had a file at a version; check `unknown` first.

        With ``parent``, `FOLDER` stands for the files in each of its folders. Also return the path to continue from;
        None at the end.
        """
        entries: list[tuple[Name, File]] = []
        names = self._names(prefixes, start, at)
        for _ in range(count):
            if (name := next(names, None)) is None:
                return entries, None
            file = self._known_file(name, at, with_content=False)
            folder = b"" if file is None or parent is None else folder_of(name, parent)
            start = after_entry(folder or name, is_folder=bool(folder))
            if folder:
                entries.append((folder, FOLDER))
                names = self._names(prefixes, start, at)
            elif file is not None:
                entries.append((name, file))
        return entries, start

    def _names(self, prefixes: tuple[Name, ...], start: bytes, at: int | None = None) -> Iterator[Name]:
        """Yield the names that have a file or a row, by path. With ``at``, skip most that had no file then."""
        sources = self._current_names, self._state.kept.index.names_between
        ranges = [
            filter(methodcaller("startswith", prefix), between(max(low, start), high, at))
            for prefix in prefixes
            for low, high in path_ranges(prefix)
            for between in sources
            if start < high
        ]
        return (name for name, _ in groupby(merge(*ranges, key=path_of)))

    def _current_names(self, start: bytes, end: bytes, at: int | None) -> Iterator[Name]:
        """Do for the current files what `RowIndex.names_between` does for the rows."""
        table = self._state.table
        names = table.files.names_by_path(start, end)
        if at is None:
            yield from names
            return
        for name in names:
            yield name
            some = [*islice(names, _SKIPPED_AT_ONCE)]
            versions = map(_version_in, map(table.files.__getitem__, some))
            yield from compress(some, map(at.__ge__, versions))  # Skips newer files without a Python loop.

    def differences(self, prefix: Name, at: int, names_max: int) -> Work[list[tuple[Name, File | None]] | None]:
        """Return the files that differ from what they were at a version, as they were then; check `unknown` first.

        Return None if more than ``names_max`` names have had a change since.
        """
        names: dict[Name, None] = {}
        for count, leaf in enumerate(self._state.kept.index.leaves_with(prefix), 1):
            if not count % _LEAVES_AT_ONCE:
                yield
            names |= dict.fromkeys(leaf.names_changed_after(at))
            if len(names) > names_max:
                return None
        files = []
        meter = self._state.meter

        def compare(name: Name) -> None:
            meter.check_budget()
            meter.charge(_STEPS_PER_NAME)
            file = self._known_file(name, at)
            if not is_same(file, self._state.table.get(name)):
                files.append((name, file))

        yield from meter.for_each(names, compare)
        return files

    def changes_up_to(self, prefixes: Iterable[Name], limit: int, *, is_date: bool) -> Iterator[Instant]:
        """Search in steps for the last change under these prefixes up to a version or a date."""
        index = self._state.kept.index.copy()
        leaves = (leaf for prefix in prefixes for leaf in index.leaves_with(prefix))
        while some := [*islice(leaves, _LEAVES_AT_ONCE)]:
            yield max(leaf.last_change(limit, is_date=is_date) for leaf in some)

    def version(self, name: Name, version: int, *, with_content: bool = True) -> File | None:
        """Return a current or kept version. Rebuilding the content of a patched one can take tens of milliseconds."""
        current = self._state.table.get(name)
        if current is not None and current.version == version:
            return current
        row = self._state.kept.find(name, version)
        if row is None or row.flags & TOMBSTONE:
            return None
        if row.flags & KEPT:
            return self._state.kept.file_of(row) if with_content else row.file()
        return current if current is not None and current.version == row.version else None

    def version_in_net(self, name: Name, version: int, *, with_content: bool = True) -> File | None:
        """Return a version that the safety net has kept. Only those who may write the file may see it."""
        table = self._state.net.rows
        row = table.find(name, version)
        if row is None or not row.flags & KEPT:
            return None
        return table.file_of(row) if with_content else row.file()

    def range_of(self, name: Name, file: File, start: int, end: int) -> Content:
        """Return some bytes of any version. A kept version may have been looked up without its content."""
        if not file.content:
            table = self._state.table_with(name, file.version)
            if row := table.find(name, file.version):
                return table.range_of(row, start, min(end, file.size))
        return self._state.table.slice(name, file.content, start, end)


def is_same(left: File | None, right: File | None) -> bool:
    """Return whether two files have the same content and attributes, as far as that shows without reading blobs."""
    if left is None or right is None:
        return left is right
    return left.attributes == right.attributes and left.size == right.size and is_equal(left.content, right.content)
