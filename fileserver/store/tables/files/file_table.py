"""The files of a store, indexed by name, by path and by deadline.

Theory of operation
    A `ShardedDict` holds the files. The sorted names, the deadlines and the totals are derived from it and updated with
    every change. Open views (:mod:`fileserver.store.tables.files.views`) get the old file before it changes.

Invariants
    ``names`` and ``by_path`` hold all keys of ``files``, and ``deadlines`` one entry for each file that expires.
    ``content_bytes`` is the sum of all sizes and ``digest`` the sum of all fingerprints, those of attributes included.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, islice, repeat
from operator import add, mul
from typing import Final
from zlib import crc32

import attrs

from fileserver.model.contents import PIECE_BYTES, Content, memory_of, slice_of
from fileserver.model.files import (
    FLAGS_ATTRIBUTE,
    FLAGS_MAX,
    NAME_BYTES_MAX,
    NO_FILE,
    Attributes,
    File,
    Name,
    PackedOrigin,
    StoredFile,
    as_file,
    size_in,
)
from fileserver.model.quotas import Quota
from fileserver.store.content.layout import LONG_ROPE_PIECES, Layout
from fileserver.store.content.medium import LOOSE_BYTES_MAX, SealableIndex
from fileserver.store.meter import Work
from fileserver.store.tables.files.deadlines import Deadlines
from fileserver.store.tables.files.path_index import PathIndex
from fileserver.store.tables.files.sorted_names import SortedNames
from fileserver.store.tables.files.views import PathView, StoreView
from fileserver.store.tables.quota_table import QuotaTable
from fileserver.store.tables.sharded_dict import SHARDS, ShardedDict

DUE_FILES_SEARCHED: Final = 1000
"""The most files that `FileTable.last_due_us` looks at."""
_SUMMED_AT_ONCE: Final = 5000
_FEW_PIECES: Final = 16
"""With more extra pieces, a file may need compaction even if it wastes no byte."""
FEW_ATTRIBUTES: Final = 16
"""Going through more attributes than this takes longer than the rest of a change."""
_LAST_SUFFIX: Final = b"\xff" * NAME_BYTES_MAX


def fingerprint(version: int, deadline_us: int) -> int:
    """Return what a file adds to the digest of all files.

    The version identifies the content, since no two changes have the same version.
    """
    return version + (deadline_us << 64)


def _total_of(attributes: Attributes) -> int:
    """Return the part of a file's fingerprint that depends on its attributes. Flags count as in cluster version 1."""
    total = 0
    for key, value in attributes:
        total += int(value) if key == FLAGS_ATTRIBUTE else (crc32(f"{key}\0{value}".encode()) + 1) * (FLAGS_MAX + 1)
    return total


def _total_of_origin(origin: PackedOrigin) -> int:
    """Return the part of a file's fingerprint that depends on its origin.

    The first two fields count as in earlier releases, so that an upgrade needn't visit every file.
    """
    if not origin:
        return 0
    identity, renamed_us, *later = origin
    text = f"\0{renamed_us} {identity}"
    if later:
        text += ascii(later)
    return (crc32(text.encode()) + 1) * (FLAGS_MAX + 1)


def checksums_of(keys: Sequence[str], columns: Sequence[Sequence[str]], files: int) -> Iterable[int]:
    """Return each file's `_total_of` divided by ``FLAGS_MAX + 1``, given attributes other than flags by column.

    A column with a single value applies to all files.
    """
    common = len(keys)
    varying = []
    for key, values in zip(keys, columns, strict=True):
        checksums = map(crc32, map(str.encode, values), repeat(crc32(f"{key}\0".encode())))
        if len(values) == 1:
            common += next(checksums)
        else:
            varying.append(checksums)
    totals: Iterable[int] = repeat(common, files)
    for checksums in varying:
        totals = map(add, totals, checksums)
    return totals


def _if_large(size: int) -> int:
    return size if size > PIECE_BYTES else 0


def _memory_if_rope(content: Content) -> int:
    return memory_of(content) if type(content) is tuple else 0


@lru_cache(maxsize=256)
def _shared_key(key: str) -> str:
    return key


@lru_cache(maxsize=256)
def shared_attribute(attribute: tuple[str, str]) -> tuple[str, str]:
    """Return an equal attribute that shares memory with recent ones. Most files have the same keys, type and mode."""
    return _shared_key(attribute[0]), attribute[1]


@attrs.define(eq=False, repr=False)
class FileTable:
    """All files of one store. Its attributes are for reading only."""

    files: ShardedDict[Name, StoredFile] = attrs.field(factory=ShardedDict, init=False)
    names: SortedNames = attrs.field(factory=SortedNames, init=False)
    by_path: PathIndex = attrs.field(init=False)
    """The names in the order of listings. Snapshots and checkpoints have the order of names, as in earlier releases."""
    deadlines: Deadlines = attrs.field(factory=Deadlines, init=False)
    """A tuple (deadline in microseconds, version, name) for each file that expires."""
    may_expire: bool = attrs.field(default=False, init=False)
    """Whether there are `deadlines`. Every batch asks, and this is faster."""
    views: list[StoreView] = attrs.field(factory=list, init=False)
    """The open views."""
    quotas: QuotaTable = attrs.field(factory=QuotaTable, init=False)
    """By prefix."""
    content_bytes: int = attrs.field(default=0, init=False)
    large_bytes: int = attrs.field(default=0, init=False)
    """The part of ``content_bytes`` that is in large files."""
    rope_bytes: int = attrs.field(default=0, init=False)
    """The memory that large files take beside their blobs, above all for what was last appended."""
    _small_rope_bytes: int = attrs.field(default=0, init=False)
    """The part of ``content_bytes`` that is in ropes, but not in large files."""
    sealable: SealableIndex[Name] = attrs.field(factory=SealableIndex, init=False)
    unused: dict[Name, int] = attrs.field(factory=dict, init=False)
    """The :func:`~fileserver.model.contents.unused_bytes` of the few files that have any."""
    layouts: dict[Name, Layout] = attrs.field(factory=dict, init=False)
    """The layouts of the files that have unused or enclosed bytes, or many pieces."""
    reshaped: dict[Name, None] = attrs.field(factory=dict, init=False)
    """The names whose layouts have changed. It isn't replicated: the compactor removes what it has looked at."""
    _loaded_layouts: dict[int, Layout] = attrs.field(factory=dict, init=False)
    """By the id of the content, which copies share."""
    digest: int = attrs.field(default=0, init=False)
    _by_identity: ShardedDict[int, Name] = attrs.field(factory=ShardedDict, init=False)
    """The files whose identity isn't their version. Files that are only ever written cost no entry."""
    _totals: ShardedDict[Name, int] = attrs.field(factory=ShardedDict, init=False)
    """The `_total_of` of each file with many attributes."""

    def __attrs_post_init__(self) -> None:
        """Create the index of paths."""
        self.by_path = PathIndex(self.names)

    def get(self, name: Name) -> File | None:
        """Return a file, or None if it doesn't exist."""
        stored = self.files.shards[hash(name) % SHARDS].get(name)
        return None if stored is None else as_file(stored)

    def name_of(self, identity: int, *guesses: Name) -> Name | None:
        """Return the name of the file with an identity, if that has been renamed or edited, or is among the guesses."""
        if indexed := self._by_identity.get(identity):
            return indexed
        for name in guesses:
            file = self.get(name)
            if file is not None and file.identity == identity:
                return name
        return None

    def view(self, prefixes: tuple[Name, ...], start: Name) -> StoreView:
        """Open a view of the files whose names start with one of the prefixes, from the name ``start`` on."""
        return StoreView(prefixes, start, self.files, self.names, self.views)

    def view_by_path(self, prefixes: tuple[Name, ...], start: Name) -> PathView:
        """Open a view as `view` does, but in order of path."""
        return PathView(prefixes, start, self.files, self.names, self.views, self.by_path)

    def names_with(self, prefix: Name) -> Iterator[Name]:
        """Yield the names that start with ``prefix``, in order. The table must not change meanwhile."""
        names: Iterator[Name] = self.names.irange(prefix, prefix + _LAST_SUFFIX)
        return names

    def has_prefix(self, prefix: Name) -> bool:
        """Return whether any name starts with ``prefix``. A folder's marker saves the search."""
        return prefix in self.files or next(self.names_with(prefix), None) is not None

    def count(self, prefix: Name) -> int:
        """Count the files whose names start with ``prefix``."""
        return int(self.names.bisect_right(prefix + _LAST_SUFFIX) - self.names.bisect_left(prefix))

    @property
    def small_bytes(self) -> int:
        """The part of ``content_bytes`` that isn't in large files."""
        return self.content_bytes - self.large_bytes

    @property
    def resident_bytes(self) -> int:
        """How much content stays in memory even if all blobs are evicted."""
        return self.content_bytes - self.large_bytes - self._small_rope_bytes + self.rope_bytes

    def has_versions(self, names: Sequence[Name], versions: Sequence[int]) -> bool:
        """Return whether these are different files, and each has its version; 0 means that it doesn't exist."""
        current = [self.files.shards[hash(name) % SHARDS].get(name, NO_FILE)[0] for name in names]
        return current == [*versions] and len(set(names)) == len(names)

    # Changes

    def put(self, name: Name, file: StoredFile) -> None:
        """Create or replace a file."""
        files = self.files.shards[hash(name) % SHARDS]
        old = files.get(name, NO_FILE)
        if self.views:
            for view in self.views:
                view.save(name, old)
        if old is NO_FILE:
            self.by_path.add(name)
            self.names.add(name)
        old_version, old_deadline_us, old_size, old_content, old_attributes, _, old_origin = old
        version, deadline_us, size, content, attributes, modified_us, origin = file
        if old_deadline_us or deadline_us:
            if old_deadline_us:
                self.deadlines.remove((old_deadline_us, old_version, name))
            if deadline_us:
                self.deadlines.add((deadline_us, version, name))
            self.may_expire = bool(deadline_us or self.deadlines)
            self.digest += fingerprint(0, deadline_us - old_deadline_us)
        if self.quotas.by_prefix:
            added_files = int(old is NO_FILE)
            self.quotas.add(name, size - old_size, added_files)
        self.content_bytes += size - old_size
        if size > PIECE_BYTES or old_size > PIECE_BYTES:
            self.large_bytes += _if_large(size) - _if_large(old_size)
        if type(content) is tuple or type(old_content) is tuple:
            self._count_rope(old_content, old_size, -1)
            self._count_rope(content, size, 1)
            if name in self.layouts and type(content) is bytes:
                self.set_layout(name, None)
            self.sealable.note(name, content)
        elif size != old_size and (size > LOOSE_BYTES_MAX or old_size > LOOSE_BYTES_MAX):
            self.sealable.note(name, content)
        self.digest += version - old_version
        if attributes == old_attributes:
            attributes = old_attributes
        else:
            attributes = self._replace_attributes(name, old_attributes, attributes)
        if origin != old_origin:
            self._replace_origin(name, old_origin, origin)
        files[name] = (version, deadline_us, size, content, attributes, modified_us, origin)

    def _count_rope(self, content: Content, size: int, sign: int) -> None:
        """Add content to the totals of ropes (1), or take it out (-1), if it is a rope."""
        if type(content) is tuple:
            self.rope_bytes += sign * memory_of(content)
            if size <= PIECE_BYTES:
                self._small_rope_bytes += sign * size

    def set_layout(self, name: Name, layout: Layout | None) -> None:
        """Note the layout of a file's new content; None if it wastes nothing. Short content resets it by itself."""
        if (old := self.layouts.pop(name, None)) is not None:
            self.rope_bytes -= old.enclosed_bytes
        unused_bytes = enclosed_bytes = 0
        if layout is not None:
            unused_bytes = layout.unused_bytes
            enclosed_bytes = layout.enclosed_bytes
        self.quotas.add_unused(name, unused_bytes - self.unused.pop(name, 0))
        if unused_bytes:
            self.unused[name] = unused_bytes
        if layout is not None and (unused_bytes or enclosed_bytes or layout.extra_pieces > _FEW_PIECES):
            self.layouts[name] = layout
            self.reshaped[name] = None
            self.rope_bytes += enclosed_bytes
        else:
            self.reshaped.pop(name, None)
            if layout is not None and len(layout.pieces) > LONG_ROPE_PIECES:
                self.layouts[name] = layout

    def slice(self, name: Name, content: Content, start: int, end: int) -> Content:
        """Return some bytes of any version of a file, without searching all pieces of a patched current one."""
        layout = self.layouts.get(name)
        if layout is not None and layout.content is content:
            return layout.slice(start, end)
        return slice_of(content, start, end)

    def _replace_origin(self, name: Name, old: PackedOrigin, new: PackedOrigin) -> None:
        """Update the digest and the identity index. The identity is the first field of a packed origin."""
        if old and self._by_identity.get(old[0]) == name:  # A rename has added the new name already.
            del self._by_identity[old[0]]
        if new and new[0]:
            self._by_identity[new[0]] = name
        growth = _total_of_origin(new) - _total_of_origin(old)
        self.digest += (crc32(name) + 1) * growth << 160

    def _replace_attributes(self, name: Name, old: Attributes, new: Attributes) -> Attributes:
        """Update the digest, and return the new attributes in the form to store."""
        old_total = 0
        if len(old) > FEW_ATTRIBUTES:
            old_total = self._totals.pop(name)
        elif old:
            old_total = _total_of(old)
        total = _total_of(new) if new else 0
        self.digest += (crc32(name) + 1) * (total - old_total) << 160
        if len(new) <= FEW_ATTRIBUTES:
            return tuple(map(shared_attribute, new))
        self._totals[name] = total
        return new

    def put_all(
        self,
        names: Sequence[Name],
        version: int,
        deadlines: Sequence[int],
        contents: Sequence[bytes],
        attributes: Sequence[Attributes],
        modified_us: int,
    ) -> tuple[list[int], list[int], list[Content], list[int], list[Attributes]]:
        """Create or replace small files, and return the versions, sizes, content, dates and attributes that they had.

        The files get the versions after ``version``. ``deadlines`` and ``attributes`` may be empty if none has any.
        """
        is_plain = not (deadlines or attributes or self.views)
        place = -1
        count = len(names)
        old_versions = [0] * count
        old_sizes = [0] * count
        old_dates = [0] * count
        all_old_attributes: list[Attributes] = [()] * count
        old_contents: list[Content] = [*contents]  # Overwriting is faster than appending.
        for files in self.files.shards_of(names):
            place += 1  # `enumerate` and `zip` are slower.
            name = names[place]
            old_version, expiry, old_size, old_content, old_attributes, old_date_us, origin = files.get(name, NO_FILE)
            version += 1
            old_versions[place] = old_version
            old_sizes[place] = old_size
            old_contents[place] = old_content
            old_dates[place] = old_date_us
            content = contents[place]
            size = len(content)
            if is_plain and old_version and not (expiry or old_attributes or origin) and type(old_content) is bytes:
                # What is left of `put`, which takes twice as long. Most changes of a busy server come here.
                files[name] = (version, 0, size, content, (), modified_us, ())
                if size != old_size:
                    self.content_bytes += size - old_size
                    if size > LOOSE_BYTES_MAX or old_size > LOOSE_BYTES_MAX:
                        self.sealable.note(name, content)
                    if self.quotas.by_prefix:
                        self.quotas.add(name, size - old_size, 0)
            else:
                deadline_us = deadlines[place] if deadlines else 0
                own = attributes[place] if attributes else ()
                self.put(name, (version, deadline_us, size, content, own, modified_us, ()))
                all_old_attributes[place] = old_attributes
                self.digest -= version - old_version  # All versions are added below.
        sum_of_new_versions = count * (2 * version - count + 1) // 2
        self.digest += sum_of_new_versions - sum(old_versions)
        return old_versions, old_sizes, old_contents, old_dates, all_old_attributes

    def seal(self, name: Name, seal: Callable[[Content], Content]) -> None:
        """Replace a file's content by equal content."""
        file = as_file(self.files[name])
        sealed = seal(file.content)
        self.files[name] = (*file._replace(content=sealed),)
        self.rope_bytes += _memory_if_rope(sealed) - _memory_if_rope(file.content)
        self.set_layout(name, Layout.of(sealed))
        self.sealable.note(name, sealed)

    def remove(self, name: Name) -> None:
        """Remove a file, which must exist."""
        version, deadline_us, *_ = self._take_out(name)
        if deadline_us:
            self.deadlines.remove((deadline_us, version, name))
            self.may_expire = bool(self.deadlines)

    def _take_out(self, name: Name) -> StoredFile:
        """Remove a file from everything but `deadlines`, and return it."""
        file = self.files.shards[hash(name) % SHARDS].pop(name)
        version, deadline_us, size, content, attributes, _, origin = file
        self.names.remove(name)
        self.by_path.remove(name)
        for view in self.views:
            view.save(name, file)
            view.name_removed(name)
        self.digest -= fingerprint(version, deadline_us)
        self.content_bytes -= size
        assert self.content_bytes >= 0, "the total is a sum of sizes"
        if self.quotas.by_prefix:
            self.quotas.add(name, -size, -1)
        if size > PIECE_BYTES:
            self.large_bytes -= size
        if type(content) is tuple or size > LOOSE_BYTES_MAX:
            self._count_rope(content, size, -1)
            self.sealable.note(name, b"")
            if name in self.layouts:
                self.set_layout(name, None)
        if attributes:
            self._replace_attributes(name, attributes, ())
        if origin:
            self._replace_origin(name, origin, ())
        return file

    # Quotas

    def set_quota(self, quota: Quota) -> Work[None]:
        """Replace the limits for a prefix, and count the files; without any limit, remove the quota."""
        prefix = quota.prefix
        self.quotas.discard(prefix)
        if not quota.bytes_max and not quota.files_max:
            return
        if prefix:
            used_bytes = 0
            names = self.names_with(prefix)
            while some := [*islice(names, _SUMMED_AT_ONCE)]:
                used_bytes += sum(map(size_in, self.files.get_all(some, NO_FILE)))
                yield
        else:
            used_bytes = self.content_bytes
        unused_bytes = 0
        if self.quotas.counts_unused:
            unused_bytes = sum(size for name, size in self.unused.items() if name.startswith(prefix))
        used_files = self.count(prefix)
        self.quotas.put(attrs.evolve(quota, used_bytes=used_bytes, used_files=used_files, unused_bytes=unused_bytes))

    def has_room(self, names: Sequence[Name], sizes: Sequence[int]) -> bool:
        """Return whether the quotas would allow these files even if all of them were new."""
        quotas = self.quotas.by_prefix.values()
        total = sum(sizes)
        if len(quotas) <= len(names) and not any(quota.is_exceeded_by(total, len(names)) for quota in quotas):
            return True  # This is faster than looking at the names.
        return not self.quotas.exceeded_by(zip(names, sizes, repeat(1)))

    # Expiry

    def next_deadline_us(self) -> int | None:
        """Return the earliest deadline; None if no file expires."""
        return self.deadlines[0][0] if self.may_expire else None

    def count_due(self, clock_us: int, limit: int | None = None) -> int:
        """Count the files that expire at ``clock_us`` or earlier. A limit bounds both the result and the work."""
        if not self.may_expire or self.deadlines[0][0] > clock_us:
            return 0
        if limit is not None:
            return bisect_left(self.deadlines.first(limit), (clock_us + 1,))
        due: int = self.deadlines.bisect_left((clock_us + 1,))
        return due

    def last_due_us(self, prefixes: tuple[Name, ...], clock_us: int) -> int:
        """Return the latest deadline up to ``clock_us`` of a file with one of the prefixes; 0 if there is none.

        If too many files are due to search them, return the latest deadline of any of them.
        """
        due = self.count_due(clock_us)
        if due:
            for deadline_us, _, name in self.deadlines.islice(0, due, reverse=True):
                if due > DUE_FILES_SEARCHED or name.startswith(prefixes):
                    return int(deadline_us)
        return 0

    def expire(self, files: int) -> list[tuple[Name, StoredFile]]:
        """Remove the files that expire first, and return them in this order."""
        due = self.deadlines.pop_first(files)
        self.may_expire = bool(self.deadlines)
        return [(name, self._take_out(name)) for _, _, name in due]

    # Snapshots

    def load(
        self,
        names: Sequence[Name],
        versions: Sequence[int],
        deadlines: Sequence[int],
        sizes: Sequence[int],
        contents: Sequence[Content],
        dates: Sequence[int],
        attributes: Sequence[Attributes],
        checksums: Sequence[int],
    ) -> None:
        """Add files from a snapshot. Call `finish_loading` after the last of them.

        ``attributes`` and their `checksums_of` may end early. The remaining files get no attributes.
        """
        self.digest += (sum(map(mul, checksums, map(crc32, names))) + sum(checksums)) * (FLAGS_MAX + 1) << 160
        self.content_bytes += sum(sizes)
        if self.quotas.by_prefix:
            for name, size in zip(names, sizes, strict=True):
                self.quotas.add(name, size, 1)
        if tuple in map(type, contents):
            self.large_bytes += sum(size for size in sizes if size > PIECE_BYTES)
            self.rope_bytes += sum(memory_of(content) for content in contents if type(content) is tuple)
        if max(sizes) > LOOSE_BYTES_MAX or tuple in map(type, contents):
            for name, size, content in zip(names, sizes, contents, strict=True):
                if type(content) is tuple and size <= PIECE_BYTES:
                    self._small_rope_bytes += size
                if type(content) is bytes and size > LOOSE_BYTES_MAX:  # Plain ropes have nothing to seal.
                    self.sealable.note(name, content)
        self.digest += fingerprint(sum(versions), sum(deadlines))
        if any(deadlines):
            expiring = zip(deadlines, versions, names, strict=True)
            self.deadlines.update([deadline for deadline in expiring if deadline[0]])
            self.may_expire = True
        self.by_path.load(names)
        self.names.load(names)
        files = zip(versions, deadlines, sizes, contents, chain(attributes, repeat(())), dates, repeat(()))
        self.files.set_all(names, files)

    def load_origin(self, name: Name, origin: PackedOrigin) -> None:
        """Set the origin of a file from a snapshot."""
        self._replace_origin(name, (), origin)
        self.files[name] = (*self.files[name][:-1], origin)

    def load_layout(self, name: Name, content: Content) -> None:
        """Note the layout of a file from a snapshot."""
        self.sealable.note(name, content)
        self.set_layout(name, self._loaded_layouts.get(id(content)) or Layout.of(content))
        if name in self.layouts:
            self._loaded_layouts[id(content)] = self.layouts[name]

    def finish_loading(self) -> None:
        """Drop what only loading needs."""
        self.by_path.finish_loading()
        self._loaded_layouts.clear()
