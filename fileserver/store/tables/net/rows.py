"""The rows of the safety net, and the space that they take."""

from __future__ import annotations

from typing import Final, TypeAlias

import attrs

from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.model.content.contents import Content
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.kept import FOREVER, UNPROTECTED, KeepRule, RuleState
from fileserver.model.keeping.safety_net import NetSize
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.leaf import Leaf
from fileserver.store.tables.kept.row import BARE, CURRENT, HAS_CONTENT, KEPT, NULL, Row, as_row
from fileserver.store.tables.kept.row_index import Place
from fileserver.store.tables.kept.version_table import VersionTable
from fileserver.store.tables.net.creations import Creations

UNRECORDED_START: Final = NULL
UNRECORDED_END: Final = BARE
"""The net has skipped the change that began a row, or ended it. These flags are free, since S3 and quotas need none."""
KEEP_ALL: Final = KeepRule(b"", RuleState.KEEPING)
_ROW_BYTES: Final = 200
_BLOB_BYTES: Final = 700
"""The approximate memory of a row with its attributes, and of a blob's object."""
_BLOCK_BYTES: Final = 4096
_CREATED: Final = Row(b"", CURRENT, 0, 0, 0, 0, ttl_seconds=FOREVER)
"""Any TTL says that all touches since the write are on record. A row gets the real one when it ends."""
_BEFORE_CLIENT: Final = _CREATED[Row._fields.index("until") : Row._fields.index("client")]
_AFTER_CLIENT: Final = _CREATED[Row._fields.index("client") + 1 :]
Replaced: TypeAlias = tuple[int, int, Content, int]
"""The version, size, content and date of a file without a deadline, attributes or an origin."""


def size_of_content(content: Content, charged_bytes: int) -> tuple[int, int, int]:
    """Return the `NetSize` of a kept version's content. What it shares with a later row or a file is free."""
    if type(content) is bytes:
        return charged_bytes, 0, 0
    blobs = _blobs_for(charged_bytes)
    return blobs * _BLOB_BYTES, charged_bytes + blobs * _BLOCK_BYTES, blobs


def _blobs_for(size_bytes: int) -> int:
    return (size_bytes + BLOB_BYTES_MAX - 1) // BLOB_BYTES_MAX


def sizes_in(leaf: Leaf, resource: int) -> list[int]:
    """Return one field of the `NetSize` of each row."""
    rows = zip(leaf.flags, leaf.contents, leaf.column("charged_bytes"), strict=True)
    sizes = [size_of_content(content, charged)[resource] if flags & KEPT else 0 for flags, content, charged in rows]
    if NetSize._fields[resource] != "memory_bytes":
        return sizes
    return [size + _ROW_BYTES + len(name) for size, name in zip(sizes, leaf.names, strict=True)]


@attrs.define(eq=False, repr=False)
class NetRows(VersionTable):
    """A table of kept versions without rules or quotas, in which a creation needs no row."""

    creations: Creations = attrs.field(factory=Creations, init=False)
    _blobs: int = attrs.field(default=0, init=False)

    @property
    def size(self) -> NetSize:
        """What all rows take."""
        loose_bytes = self.charged_bytes - self.charged_rope_bytes
        memory_bytes = loose_bytes + _BLOB_BYTES * self._blobs + _ROW_BYTES * self.rows + self.name_bytes
        return NetSize(memory_bytes, self.charged_rope_bytes + _BLOCK_BYTES * self._blobs, self._blobs)

    def add(self, change: FileChange) -> None:
        """Keep what a change replaces, and add the row of the change."""
        self._add_change(KEEP_ALL, change)
        if change.restores:
            self._pass_charge(change)

    def add_first_overwrite(self, name: Name, old: Replaced, version: int, author: bytes, now: tuple[int, int]) -> bool:
        """Do what `add` does for a plain write, at about half the cost. ``now`` is the date and the clock.

        Return False, and do nothing, unless the write replaces a plain file's creation, and the name has no rows.
        """
        old_version, size, content, modified_us = old
        creation = self.creations.find(old_version)
        if creation is None:
            return False
        number, at = self.index.place_of(name, VERSION_MAX)
        leaf = self.index.writable(number)
        if at and leaf.names[at - 1] == name:
            return False
        since, creator = creation
        date_us, clock_us = now
        # The tuples hold the `NUMBERS` of the two rows. Named tuples would take back much of the gain.
        ended: tuple[int, ...] = (old_version, old_version, since, modified_us, version, date_us, clock_us)
        ended += (size, modified_us, size, FOREVER, 0)
        leaf.insert(at, name, KEPT | HAS_CONTENT, ended, (content, (), creator, ()), UNPROTECTED)
        self._count(leaf, at, ended, 1)
        begun = version, version, version, date_us, 0, 0, 0, 0, 0, 0, 0, 0
        leaf.insert(at + 1, name, CURRENT, begun, (b"", (), author, ()), UNPROTECTED)
        self._count(leaf, at + 1, begun, 1)
        self.index.rebalance(number, at)
        return True

    def _pass_charge(self, revert: FileChange) -> None:
        """Stop charging the version that a revert has brought back. The new row's `content_id` names it."""
        earlier = self.find(revert.name, revert.restores)
        row = self.find(revert.name, revert.version)
        if earlier is not None and row is not None and earlier.flags & HAS_CONTENT and earlier.charged_bytes:
            self.put(earlier._replace(charged_bytes=0))
            self.put(row._replace(content_id=earlier.id, size=earlier.size))

    def drop(self, place: Place, row: Row) -> None:
        """Remove a row without a gap. The version that it has brought back, if any, is charged again."""
        self.remove_at(place, leaves_gap=False)
        earlier = self.find(row.name, row.content_id) if row.content_id else None
        if earlier is not None:
            self.charge_whole(earlier)

    def add_last(self, change: FileChange) -> None:
        """Keep what a change replaces, with all of its content, and leave the new version without a row."""
        # That is also what happens to a file that a lock replaces.
        ending = attrs.evolve(change, new=None, writes_lock=True, is_append=False, delta=None, only_times=False)
        self._add_change(KEEP_ALL, ending)

    def begin_skipping(self, change: FileChange) -> None:
        """Do what `add_last` does, and note that no other table has the change either."""
        self.add_last(change)
        last = self.index.last_of(change.name)
        assert last is not None, "the change has ended a row"
        self.put(last._replace(flags=last.flags | UNRECORDED_END))

    def missing_row(self, name: Name, file: File) -> Row:
        """Return the row that a current file lacks, because it is new or the net has skipped its last change."""
        version = file.version
        date_us = max(file.modified_us, file.renamed_us)
        creation = self.creations.find(version)
        if creation is None:
            return Row(name, CURRENT | UNRECORDED_START, version, version, version, date_us)
        since, author = creation
        return as_row((name, CURRENT, version, version, since, date_us, *_BEFORE_CLIENT, author, *_AFTER_CLIENT))

    def _count_rope(self, charged_bytes: int, sign: int) -> None:
        super()._count_rope(charged_bytes, sign)
        self._blobs += sign * _blobs_for(charged_bytes)
