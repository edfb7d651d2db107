"""Consistent views of the files, read in slices while the store keeps changing.

Theory of operation
    A view shows the files as they were when it was opened, in order of name. Opening it copies nothing. Before a file
    changes that the view hasn't reached yet, the table gives the view the old record, which the view saves until it
    gets there. A slice consists of the table's current records, replaced by the saved ones where there are any::

        names already read      |  names still to come
        a  b  c  d  e  f  g  h  |  i  j  k  l  m  n ...
                             cursor    ^saved: k had version 7, l didn't exist

    So the memory that a view needs depends on the changes made while it is open, not on the number of files.
    :attr:`StoreView.saved_bytes` tells how much it is.

Invariants
    Only names with a prefix are saved, from the start on, and after the cursor. The first record saved for a name is
    kept.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, MutableMapping
from heapq import merge
from itertools import accumulate, chain, compress, islice, tee
from operator import itemgetter, methodcaller
from typing import Final

import attrs
from sortedcontainers import SortedKeyList, SortedList

from fileserver.model.content.contents import pieces_of
from fileserver.model.files import FOLDER, NO_FILE, File, StoredFile, as_file, size_in
from fileserver.model.names import AFTER_ALL_PATHS, end_of_prefix, path_of, path_ranges, stored_name
from fileserver.store.tables.files.file_map import FileMap, path_of_item
from fileserver.store.tables.files.unpacked_files import UnpackedFiles
from fileserver.store.tables.sharded_dict import ShardedDict

SAVED_FILE_BYTES: Final = 300
"""The memory that a saved record takes, in addition to its content."""
_SHARDED_FROM: Final = 10_000
"""Enlarging one dictionary of many more saved records would stall the server. Most views save next to none."""
_AFTER_SLASH: Final = b"0"
_PERCENT: Final = ord("%")
_NO_RECORDS: Final = UnpackedFiles()


def _memory_of(record: StoredFile) -> int:
    """Return the memory that a saved file takes. Its blobs only take disk space."""
    content = as_file(record).content
    return SAVED_FILE_BYTES + sum(len(piece) for piece in pieces_of(content) if isinstance(piece, bytes))


@attrs.define(eq=False)
class StoreView:
    """The files whose names start with one of some prefixes, as they were when the view was opened.

    Opened by `Store.view`. Read it to the end or call :meth:`close`; until then it slows down changes and uses memory.
    """

    _prefixes: tuple[bytes, ...]
    """In order. None begins with another one."""
    _start: bytes
    """The name from which on they are shown."""
    _records: FileMap | UnpackedFiles = attrs.field(repr=False)
    _open_views: list[StoreView] = attrs.field(repr=False)
    """The table's open views, this one included."""
    _cursor: bytes | None = attrs.field(default=None, init=False)
    """The last name read."""
    _saved: MutableMapping[bytes, StoredFile] = attrs.field(factory=dict, init=False, repr=False)
    """Old records of files that have changed since; `NO_FILE` for files created since."""
    _removed_names: SortedList = attrs.field(factory=SortedList, init=False, repr=False)
    """Names of saved files that have been removed from the table."""
    saved_bytes: int = attrs.field(default=0, init=False)
    """The memory that the saved files take. Contents that the table still has are counted too."""

    def __attrs_post_init__(self) -> None:
        """Ask the table for old records."""
        self._open_views.append(self)

    @property
    def closed(self) -> bool:
        """Whether the view was read to its end or closed."""
        return self not in self._open_views

    def next_slice(self, limit: int, limit_bytes: int | None = None) -> list[tuple[bytes, File]]:
        """Return the next files, at least one and at most ``limit``; nothing at the end or if the view is closed.

        With ``limit_bytes``, return at most that much content, unless the first file alone has more.
        """
        while not self.closed:
            if files := self.step(limit, limit_bytes):
                return files
        return []

    def step(self, limit: int, limit_bytes: int | None = None) -> list[tuple[bytes, File]]:
        """Pass up to ``limit`` names of an open view, and return their files; none if all are newer than the view."""
        files = self._next_files(limit)
        if not files:
            self.close()
            return []
        if limit_bytes is not None:
            running_bytes = list(accumulate(map(size_in, map(itemgetter(1), files))))
            fitting = max(bisect_right(running_bytes, limit_bytes), 1)
            del files[fitting:]
        self._cursor, _ = files[-1]
        if self._saved:
            self._forget(map(itemgetter(0), files))
            files = [(name, file) for name, file in files if file.version]
        return files

    def save(self, name: bytes, record: StoredFile) -> None:
        """Save the record of a file that is about to change. Called by the table."""
        if name.startswith(self._prefixes) and self._is_to_come(name) and name not in self._saved:
            if type(self._saved) is dict and len(self._saved) >= _SHARDED_FROM:
                sharded = ShardedDict[bytes, StoredFile]()
                sharded.set_all([*self._saved], self._saved.values())
                self._saved = sharded
            self._saved[name] = record
            self.saved_bytes += _memory_of(record)

    def _is_to_come(self, name: bytes) -> bool:
        return name >= self._start if self._cursor is None else name > self._cursor

    def _forget(self, names: Iterable[bytes]) -> None:
        """Drop the saved records of files that have been read."""
        for name in names:
            record = self._saved.pop(name, None)
            if record is not None:
                self.saved_bytes -= _memory_of(record)
        del self._removed_names[: self._removed_names.bisect_right(self._cursor)]

    def name_removed(self, name: bytes) -> None:
        """Remember the name of a saved file that was removed. Called by the table."""
        if self._saved.get(name, NO_FILE) is not NO_FILE and name not in self._removed_names:
            self._removed_names.add(name)

    def name_unpacked(self, name: bytes) -> None:
        """Do nothing, since the view shows files in either form. Called by the table."""

    def close(self) -> None:
        """Stop saving changes. Can be called more than once."""
        if not self.closed:
            self._open_views.remove(self)
            self._records = _NO_RECORDS  # A snapshot may replace the table, whose content has to be freed then.
            self._saved = {}
            self.saved_bytes = 0
            self._removed_names.clear()

    def _next_files(self, limit: int) -> list[tuple[bytes, File]]:
        """Return up to ``limit`` files after the cursor. Those created since have the version 0."""
        start = self._start if self._cursor is None else self._cursor + b"\0"
        ranges = (self._records.items_between(max(prefix, start), end_of_prefix(prefix)) for prefix in self._prefixes)
        files = [*islice(chain.from_iterable(ranges), limit)]
        if not self._saved:
            return files
        current = dict(files)
        names = sorted([*(current | dict.fromkeys(islice(self._removed_names, limit)))])[:limit]
        return [(name, as_file(self._saved[name]) if name in self._saved else current[name]) for name in names]


class UnpackedView(StoreView):
    """The files that were unpacked when the view was opened. With the pages of that moment, they are a snapshot."""

    def name_unpacked(self, name: bytes) -> None:
        """Leave out a file that was in the pages."""
        self.save(name, NO_FILE)


@attrs.define(eq=False)
class PathView(StoreView):
    """A view in order of path, which can also show a folder in place of all files in it.

    It is for listings, so its files may lack their content.
    """

    _next_path: bytes = attrs.field(default=b"", init=False)
    """The lowest path that is still to come."""
    _saved_names: SortedKeyList = attrs.field(factory=lambda: SortedKeyList(key=path_of), init=False, repr=False)
    """The keys of `_saved`, in order of path."""

    def __attrs_post_init__(self) -> None:
        """Ask the table for old records."""
        self._open_views.append(self)
        self._next_path = path_of(self._start)

    def next_slice(self, limit: int, limit_bytes: int | None = None) -> list[tuple[bytes, File]]:
        """Return the next files, at least one and at most ``limit``; nothing at the end or if the view is closed."""
        assert limit_bytes is None, "listings have no content"
        files = [] if self.closed else [*islice(self._files(), limit)]
        if files:
            last_name, _ = files[-1]
            self._next_path = path_of(last_name) + b"\0"
            self._forget_passed()
        else:
            self.close()
        return files

    def next_entries(self, limit: int, prefix: bytes) -> list[tuple[bytes, File]]:
        """Return a slice in which `FOLDER` stands for the files with a further slash after ``prefix``.

        It takes as long as it has entries, however many files are in its folders.
        """
        entries: list[tuple[bytes, File]] = []
        files = iter(()) if self.closed else self._files()
        while len(entries) < limit and (entry := next(files, None)):
            name, _ = entry
            slash = name.find(b"/", len(prefix))
            if slash >= 0:
                folder = name[: slash + 1]
                entry = folder, FOLDER
                self._next_path = path_of(folder)[:-1] + _AFTER_SLASH
                files = self._after_folder(prefix)
            else:
                self._next_path = path_of(name) + b"\0"
            entries.append(entry)
        if entries:
            self._forget_passed()
        else:
            self.close()
        return entries

    def save(self, name: bytes, record: StoredFile) -> None:
        """Save the record of a file that is about to change. Called by the table."""
        saved_bytes = self.saved_bytes
        StoreView.save(self, name, record)
        if self.saved_bytes > saved_bytes:
            self._saved_names.add(name)

    def name_removed(self, name: bytes) -> None:
        """Do nothing: the name is among the saved ones if it is needed."""

    def close(self) -> None:
        """Stop saving changes. Can be called more than once."""
        StoreView.close(self)
        self._saved_names.clear()

    def _forget_passed(self) -> None:
        passed = self._saved_names.bisect_key_left(self._next_path)
        for name in self._saved_names[:passed]:
            self.saved_bytes -= _memory_of(self._saved.pop(name))
        del self._saved_names[:passed]

    def _is_to_come(self, name: bytes) -> bool:
        return path_of(name) >= self._next_path

    def _after_folder(self, prefix: bytes) -> Iterator[tuple[bytes, File]]:
        """Seek past a folder. If another one follows, return only its first name, since its files aren't needed."""
        if not self._saved:  # Otherwise the table's names may differ from the view's.
            name = next(self._records.names_by_path(self._next_path, AFTER_ALL_PATHS), b"")
            if name.startswith(self._prefixes) and name.find(b"/", len(prefix)) >= 0:
                return iter([(name, FOLDER)])
        return self._files()

    def _files(self) -> Iterator[tuple[bytes, File]]:
        """Return the files that are still to come. The table must not change meanwhile."""
        return chain.from_iterable(self._groups())

    def _groups(self) -> Iterator[Iterable[tuple[bytes, File]]]:
        """Yield the saved files, and between them groups of unchanged ones, which take no line of Python each."""
        start = self._next_path
        for name in self._saved_names.irange_key(start):
            yield self._unchanged(start, path_of(name))
            if self._saved[name] is not NO_FILE:
                yield ((name, as_file(self._saved[name])),)
            start = path_of(name) + b"\0"
        yield self._unchanged(start, AFTER_ALL_PATHS)

    def _unchanged(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, File]]:
        ranges = [self._range(prefix, start, end) for prefix in self._prefixes]
        return ranges[0] if len(ranges) == 1 else merge(*ranges, key=path_of_item)

    def _range(self, prefix: bytes, start: bytes, end: bytes) -> Iterator[tuple[bytes, File]]:
        ranges = (self._records.items_by_path(max(low, start), min(high, end)) for low, high in path_ranges(prefix))
        if _PERCENT not in prefix and stored_name(prefix) == prefix:  # Only escapes bring other names into the range.
            return chain.from_iterable(ranges)
        items, again = tee(chain.from_iterable(ranges))
        names = map(itemgetter(0), again)
        return compress(items, map(methodcaller("startswith", prefix), names))
