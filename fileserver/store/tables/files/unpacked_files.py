"""The files that are held as Python objects, which are fast to read and to change."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import tee

import attrs

from fileserver.model.files import NO_FILE, File, Name, StoredFile, as_file
from fileserver.store.tables.files.path_index import PathIndex
from fileserver.store.tables.files.sorted_names import SortedNames
from fileserver.store.tables.sharded_dict import SHARDS, ShardedDict


@attrs.define(eq=False, repr=False)
class UnpackedFiles:
    """A dictionary of files, and its keys in both orders."""

    by_name: ShardedDict[Name, StoredFile] = attrs.field(factory=ShardedDict, init=False)
    names: SortedNames = attrs.field(factory=SortedNames, init=False)
    by_path: PathIndex = attrs.field(init=False)
    """The names in the order of listings. Snapshots and checkpoints have the order of names."""
    arrivals: int = attrs.field(default=0, init=False)
    """How many files were added, or have become packable, since the packer last ran."""

    def __attrs_post_init__(self) -> None:
        """Create the index of paths."""
        self.by_path = PathIndex(self.names)

    def get_all(self, names: Iterable[Name], default: StoredFile) -> Iterator[StoredFile]:
        """Look up files lazily."""
        return self.by_name.get_all(names, default)

    def names_between(self, start: Name, end: Name) -> Iterator[Name]:
        """Iterate over the names from ``start`` to before ``end``. The files must not change meanwhile."""
        names: Iterator[Name] = self.names.irange(start, end, inclusive=(True, False))
        return names

    def items_between(self, start: Name, end: Name) -> Iterator[tuple[Name, File]]:
        """Iterate over the names and files in a range of names."""
        return self._with_files(self.names_between(start, end))

    def names_by_path(self, start: bytes, end: bytes) -> Iterator[Name]:
        """Iterate over the names in a range of paths."""
        return self.by_path.between(start, end)

    def items_by_path(self, start: bytes, end: bytes) -> Iterator[tuple[Name, File]]:
        """Iterate over the names and files in a range of paths."""
        return self._with_files(self.names_by_path(start, end))

    def _with_files(self, wanted: Iterable[Name]) -> Iterator[tuple[Name, File]]:
        """Look up files without a line of Python for each."""
        names, keys = tee(wanted)
        return zip(names, map(as_file, self.by_name.get_all(keys, NO_FILE)), strict=True)

    def add(self, name: Name, file: StoredFile) -> None:
        """Add a file with a new name."""
        self.by_path.add(name)
        self.names.add(name)
        self.by_name.shards[hash(name) % SHARDS][name] = file
        self.arrivals += 1

    def pop(self, name: Name) -> StoredFile:
        """Remove a file, which must be there, and return it."""
        file = self.by_name.shards[hash(name) % SHARDS].pop(name)
        self.names.remove(name)
        self.by_path.remove(name)
        return file

    def load(self, names: Sequence[Name], files: Iterable[StoredFile]) -> None:
        """Add files from a snapshot, whose names are in order and come after all others."""
        self.by_path.load(names)
        self.names.load(names)
        self.by_name.set_all(names, files)
