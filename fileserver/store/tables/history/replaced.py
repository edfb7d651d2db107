"""What each change of the history has replaced or removed: the version with its content, date and attributes.

So a version stays readable after its own change has gone. And since a later change has replaced every version that
isn't current, this is the only place where the history needs dates and attributes.

Nearly every write replaces something, and hardly any of that is ever read. So there is no index to maintain: the
versions are packed into one byte string, of which a read searches the parts that may have the file's name.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from functools import lru_cache
from itertools import repeat
from struct import Struct, unpack_from
from typing import Any, Final, NamedTuple

import attrs
import cbor2

from fileserver.model.content.contents import Content, size_of
from fileserver.model.files import VERSION_MAX, Attributes, File

LOST_VERSION: Final = VERSION_MAX
"""Stands for a replaced version that was too large or was purged. 0 would tell an undo that the file was new."""
WRITES_MAX: Final = 256
"""The most changes that are added at once, and so share a slot."""
_VERSIONS: Final = tuple(Struct(f">{count}Q") for count in range(WRITES_MAX + 1))
"""The packed form of each number of versions. Big-endian, because a search is fastest if the last byte varies most."""
_VERSION: Final = _VERSIONS[1]
_pack_attributes: Final = lru_cache(maxsize=16)(cbor2.dumps)
"""Thousands of copies can share large attributes, and one command can delete them all."""


class Replaced(NamedTuple):
    """What one change has replaced."""

    version: int = 0
    content: Content | None = None
    """None after an append, or if the content is too large for the history. Empty if it is in a lineage."""
    modified_us: int = 0
    packed_attributes: bytes = b""
    """Packed attributes take a fraction of the memory, and their length is their cost."""


def unpack_attributes(packed: bytes) -> Attributes:
    """Return the attributes in `Replaced.packed_attributes`."""
    return tuple((key, text) for key, text in cbor2.loads(packed)) if packed else ()


@attrs.define(eq=False, repr=False)
class ReplacedTable:
    """A `Replaced` for each change from `first_change` on, by column."""

    first_change: int = 1
    records_details: bool = False
    """Whether to record dates and attributes. Snapshots that the previous release has to read can't hold them."""
    size_bytes: int = 0
    """The size of the content and attributes, without lineages."""
    in_lineages: dict[int, tuple[int, int]] = attrs.field(factory=dict)
    """By change: the lineage that has the replaced content, and the size of that content."""
    _versions: bytearray = attrs.field(factory=bytearray)
    _contents: list[Content | None] = attrs.field(factory=list)
    _dates: list[int] = attrs.field(factory=list)
    _attributes: dict[int, bytes] = attrs.field(factory=dict)
    """By change, so that files without attributes cost nothing here."""
    _noted_changes: array[int] = attrs.field(factory=lambda: array("Q"))
    """The changes that have noted the deadline of the file that they replaced or deleted, in order.

    Edits and the fast path for plain writes note none. Snapshots hold neither these nor `_deadlines_us`.
    """
    _deadlines_us: array[int] = attrs.field(factory=lambda: array("q"))
    """The deadline of each of those files."""

    def add(
        self,
        versions: Sequence[int],
        contents: Sequence[Content | None],
        content_bytes: int,
        dates: Sequence[int],
        attributes: Sequence[Attributes],
    ) -> None:
        """Add what the next changes replace."""
        if not self.records_details:
            dates = [0] * len(versions)
        elif any(attributes):
            for change, each in enumerate(attributes, self.first_change + len(self._contents)):
                if each:
                    self._attributes[change] = packed = _pack_attributes(each)
                    self.size_bytes += len(packed)
        self.size_bytes += content_bytes
        self._versions += _VERSIONS[len(versions)].pack(*versions)
        self._contents += contents
        self._dates += dates

    def note_deadline(self, change: int, deadline_us: int) -> None:
        """Note the deadline of the file that the newest change replaces or deletes."""
        self._noted_changes.append(change)
        self._deadlines_us.append(deadline_us)

    def deadline_us(self, change: int) -> int | None:
        """Return the deadline of the file that a change has replaced: 0 if it was permanent, and None if unknown."""
        at = bisect_left(self._noted_changes, change)
        is_noted = at < len(self._noted_changes) and self._noted_changes[at] == change
        return self._deadlines_us[at] if is_noted else None

    def fill(self, next_change: int) -> None:
        """Note that the missing changes before this one have replaced nothing."""
        if count := next_change - self.first_change - len(self._contents):
            self._versions += bytes(_VERSION.size * count)
            self._contents += [None] * count
            self._dates += [0] * count

    def __getitem__(self, change: int) -> Replaced:
        at = change - self.first_change
        if not 0 <= at < len(self._contents):
            return Replaced()
        (version,) = _VERSION.unpack_from(self._versions, _VERSION.size * at)
        return Replaced(version, self._contents[at], self._dates[at], self._attributes.get(change, b""))

    def __setitem__(self, change: int, new: Replaced) -> None:
        at = change - self.first_change
        self.size_bytes -= size_of(self._contents[at] or b"") + len(self._attributes.pop(change, b""))
        self.size_bytes += size_of(new.content or b"") + len(new.packed_attributes)
        version, self._contents[at], self._dates[at], packed = new
        if packed:
            self._attributes[change] = packed
        _VERSION.pack_into(self._versions, _VERSION.size * at, version)

    def set_empty(self, changes: range) -> None:
        """Give empty content to changes that `fill` has added. Raises IndexError for other changes."""
        for change in changes:
            self._contents[change - self.first_change] = b""

    def erase(self, changes: Iterable[int], versions: range) -> None:
        """Forget what these changes have replaced, if that is one of the versions."""
        contents = self._contents
        packed = self._versions
        for change in changes:
            at = change - self.first_change
            offset = _VERSION.size * at
            (version,) = _VERSION.unpack_from(packed, offset)
            if version and version in versions:
                _VERSION.pack_into(packed, offset, LOST_VERSION)
                self.size_bytes -= size_of(contents[at] or b"") + len(self._attributes.pop(change, b""))
                contents[at] = None if contents[at] is None else b""
                self._dates[at] = 0

    def columns(self, changes: range) -> tuple[Sequence[int], list[Content | None], list[int], list[bytes]]:
        """Return the fields of `Replaced` for the changes of a slot. The attributes are empty if there are none."""
        start = changes.start - self.first_change
        end = changes.stop - self.first_change
        versions = unpack_from(f">{end - start}Q", self._versions, _VERSION.size * start)
        has_attributes = self._attributes and not self._attributes.keys().isdisjoint(changes)
        attributes = [*map(self._attributes.get, changes, repeat(b""))] if has_attributes else []
        return versions, self._contents[start:end], self._dates[start:end], attributes

    def with_details(self, file: File, change: int) -> File:
        """Return a version with its date and attributes, if this change has replaced it."""
        version, _, modified_us, packed = self[change]
        if version != file.version:
            return file
        return file._replace(attributes=unpack_attributes(packed), modified_us=modified_us)

    def find(self, version: int, changes: range) -> Iterator[int]:
        """Yield those of some changes that have replaced a version. Imports can lead to several."""
        pattern = _VERSION.pack(version)
        offset = _VERSION.size * (changes.start - self.first_change) - 1
        end = _VERSION.size * (changes.stop - self.first_change)
        while (offset := self._versions.find(pattern, offset + 1, end)) >= 0:
            if offset % _VERSION.size == 0:  # A match can straddle two versions.
                yield self.first_change + offset // _VERSION.size

    def release(self, start: int, end: int) -> None:
        """Free the content and attributes of the changes from ``start`` to before ``end``."""
        part = slice(start - self.first_change, end - self.first_change)
        contents: list[Any] = self._contents[part]
        measure = size_of if tuple in map(type, contents) else len  # `len` is faster, but wrong for ropes.
        self.size_bytes -= sum(map(measure, filter(None, contents)))
        self._contents[part] = [None] * (end - start)
        if self._attributes:
            self.size_bytes -= sum(map(len, map(self._attributes.pop, range(start, end), repeat(b""))))

    def drop_before(self, change: int) -> None:
        """Forget the earlier changes, which must have been released."""
        count = change - self.first_change
        self.first_change = change
        del self._versions[: _VERSION.size * count]
        del self._contents[:count]
        del self._dates[:count]
        noted = bisect_left(self._noted_changes, change)
        del self._noted_changes[:noted]
        del self._deadlines_us[:noted]

    def copy(self) -> ReplacedTable:
        """Return a copy that shares the content."""
        return ReplacedTable(*map(copy, attrs.astuple(self, recurse=False)))
