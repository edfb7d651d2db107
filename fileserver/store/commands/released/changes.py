"""What the commands of a proposal could do up to cluster version 8.

The main difference is that a lock was any file with the mark and a deadline, and that most changes inherited both.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.attributes.metadata_table import Survives, after_edit
from fileserver.model.commands import ZEROS_MAX
from fileserver.model.content.blobs import BLOB_BYTES_MAX, Extent
from fileserver.model.content.contents import PIECE_BYTES, Content, join_all, pieces_of, slice_of
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import Attributes, File, Name, PackedOrigin
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK, without_mark
from fileserver.model.multipart import MultipartUpload
from fileserver.model.versions import (
    BOUNDED_WORK_SINCE,
    EDITS_SINCE,
    FOLDER_ADMIN_LIMITS_SINCE,
    HOLES_SINCE,
    KEPT_DEADLINES_SINCE,
    KEPT_TAGS_NEED_ADMIN_SINCE,
    LOCKS_NOT_KEPT_SINCE,
    ORIGINS_SINCE,
    RANGE_REBUILDS_SINCE,
    SEALED_PARTS_SINCE,
)
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.released.kept_changes import ReleasedKeptChanges
from fileserver.store.content.layout import Layout
from fileserver.store.refused import Refused

_ZERO_EXTENTS_MAX: Final = 1024
"""A longer gap consists of a large blob of zeros instead of a small one."""
_COPIED_PIECES_PER_STEP: Final = 64


def has_mark_and_deadline(file: File | None) -> bool:
    """Return whether a current file counted as a held lock, even if a touch had given it the deadline."""
    return file is not None and bool(file.deadline_us) and LOCK_MARK in file.attributes


class ReleasedChanges(Changes):
    """The uncommitted changes of one proposal, in an earlier cluster version."""

    _kept_changes = ReleasedKeptChanges
    _zeros: dict[int, Extent] | None = None  # By size.

    def has(self, behaviour_since: int) -> bool:
        """Return whether the cluster version has introduced a behaviour."""
        return self._state.cluster_version >= behaviour_since

    # The mark was stored and inherited. Version 8 removed it only where that made a rule keep the file.

    def _next_version(
        self, deadline_us: int, size: int, content: Content, attributes: Attributes, origin: PackedOrigin
    ) -> File:
        return File(self._version + 1, deadline_us, size, content, attributes, self._state.date_us, origin)

    def _as_kept_data(self, name: Name, attributes: Attributes, deadline_us: int) -> Attributes:
        if deadline_us and self.has(LOCKS_NOT_KEPT_SINCE):
            rule = self._state.kept.rules.in_force(name)
            if rule is not None and rule.state is RuleState.KEEPING:
                return without_mark(attributes)
        return attributes

    def write_lock(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Write an ordinary file with the mark."""
        return self.write(name, content, deadline_us, attributes)

    def write_keeping_expiry(self, name: Name, content: Content, attributes: Attributes) -> File:
        """Create or replace a file without changing its deadline."""
        old = self.open(name)
        deadline_us = old.deadline_us if old else 0
        if not self.has(KEPT_DEADLINES_SINCE):
            return self.write(name, content, deadline_us, attributes)
        return super().write_keeping_expiry(name, content, self._as_kept_data(name, attributes, deadline_us))

    def put(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Give a file edited content."""
        return super().put(name, content, deadline_us, self._as_kept_data(name, attributes, deadline_us))

    def append(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Add content to the end of a file."""
        old = self.open(name)
        self._spend(len(pieces_of(old.content)) if old else 0)
        return super().append(name, content, deadline_us, self._as_kept_data(name, attributes, deadline_us))

    def attributes_after_edit(self, name: Name) -> Attributes:
        """Return the attributes that survive a patch."""
        file = self._existing(name)
        return after_edit(self._as_kept_data(name, file.attributes, file.deadline_us))

    def _attributes_after_move(self, name: Name, file: File, target: Name) -> Attributes:
        attributes = super()._attributes_after_move(name, file, target)
        rules = self._state.kept.rules
        if has_mark_and_deadline(file) and rules.in_force(name) != rules.in_force(target):
            return self._as_kept_data(target, attributes, file.deadline_us)
        return attributes

    def copy_version(self, name: Name, file: File, target: Name, attributes: Attributes, deadline_us: int = 0) -> File:
        """Create or replace a file with the content of a current or kept version."""
        if deadline_us and self.has(LOCKS_NOT_KEPT_SINCE):
            attributes = without_mark(attributes)
        new = super().copy_version(name, file, target, attributes, deadline_us)
        if type(new.content) is tuple:
            self._spend(len(new.content))
        return new

    def _ends_lock(self, file: File, attributes: Attributes) -> bool:
        return False

    def _updated(self, name: Name, old: File, deadline_us: int, attributes: Attributes) -> File:
        new = old._replace(deadline_us=deadline_us, attributes=attributes)
        if bool(deadline_us) != bool(old.deadline_us) and self.has(KEPT_DEADLINES_SINCE):
            new = new._replace(origin=self._origin_after_touch(name, new))
        return new

    # Version 3 had its own limits on the work of a proposal.

    def _spend(self, steps: int) -> None:
        if self._state.cluster_version == BOUNDED_WORK_SINCE:
            self._state.meter.apply_legacy_limits(steps)

    def charge(self, steps: int) -> None:
        """Charge work that cluster version 3 has counted too."""
        self._state.meter.charge(steps)
        self._spend(steps)

    def copy(self, name: Name, file: File, target: Name, attributes: Attributes, deadline_us: int = 0) -> File:
        """Create or replace a file with the content of another."""
        old = self.open(target)
        if old is not None and old.size == file.size:
            self._spend(0 if target == name else len(pieces_of(file.content)))
        return super().copy(name, file, target, attributes, deadline_us)

    def _layout_to_edit(self, name: Name, old: File, content: Content) -> Layout:
        layout = super()._layout_to_edit(name, old, content)
        self._spend(len(layout.pieces) // _COPIED_PIECES_PER_STEP)
        return layout

    # Content

    def _origin_after(self, change: Survives, old: File | None) -> PackedOrigin:
        return super()._origin_after(change, old) if self.has(ORIGINS_SINCE) else ()

    def _appended(self, before: Layout, size: int, content: Content) -> Layout:
        if self.has(EDITS_SINCE):
            return super()._appended(before, size, content)
        return before.appended(content, self._state.sealer.seal)

    def _zeros_of(self, count: int) -> Content:
        """Return zeros. Before there were holes, a long gap repeated a blob that the proposal created."""
        if self.has(HOLES_SINCE):
            return super()._zeros_of(count)
        if count <= PIECE_BYTES:
            return bytes(count)
        if count > ZEROS_MAX:
            raise Refused(Invalid(Reason.TOO_MUCH_WORK))
        size = PIECE_BYTES if count <= _ZERO_EXTENTS_MAX * PIECE_BYTES else BLOB_BYTES_MAX
        self._spend(count // size)
        self._zeros = self._zeros or {}
        if size not in self._zeros:
            (self._zeros[size],) = self._state.sealer.seal_all([bytes(PIECE_BYTES)] * (size // PIECE_BYTES))
        zeros = self._zeros[size]
        whole, rest = divmod(count, size)
        return join_all(((zeros,) * whole, (zeros[:rest],)))

    def read_range(self, name: Name, file: File, start: int, end: int) -> Content:
        """Return some bytes of a version."""
        if self.has(RANGE_REBUILDS_SINCE):
            return super().read_range(name, file, start, end)
        # Rebuilding only a range can give other pieces, and so other blobs than on a server of release 0.4.0.
        if not file.content:
            file = self.read_version(name, file.version) or file
        return slice_of(file.content, start, end)

    # Limits and permissions that came later

    def _authorize_kept(self, name: Name) -> None:
        if self.has(KEPT_TAGS_NEED_ADMIN_SINCE):
            super()._authorize_kept(name)

    def _seals_small_parts(self) -> bool:
        return self.has(SEALED_PARTS_SINCE) and super()._seals_small_parts()

    def limit_pieces(self, upload: MultipartUpload) -> None:
        """Refuse an upload that is too fragmented for its size."""
        if self.has(BOUNDED_WORK_SINCE):
            super().limit_pieces(upload)
        else:
            self.meter.charge(upload.pieces)

    @property
    def has_limited_settings(self) -> bool:
        """Whether the author administers only some folders."""
        return self.has(FOLDER_ADMIN_LIMITS_SINCE) and super().has_limited_settings
