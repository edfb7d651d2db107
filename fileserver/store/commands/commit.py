"""Recording the effects of a proposal in the quotas, the kept versions, the history and the table of files.

Plain writes bypass this module. A new check or step also belongs in :mod:`fileserver.store.commands.shortcut`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

from fileserver.model.contents import pieces_of
from fileserver.model.events import Amendment, EventKind
from fileserver.model.files import File, Name, without_times
from fileserver.model.keeping import tombstones
from fileserver.model.lock_marks import was_written_as_lock
from fileserver.model.users import Rights
from fileserver.model.versions import KEPT_RENAMES_SINCE, RENAMES_FOLLOWED_SINCE, TOMBSTONE_TTL_SINCE
from fileserver.store.content.layout import STEPS_PER_PIECE, Layout
from fileserver.store.content.undo import Range, undo_record
from fileserver.store.meter import Work
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.row import DELETED_AFTER_RENAME, RENAMED_AWAY, RENAMED_OVER
from fileserver.store.tables.multipart_table import UploadChange, growth_of, unused_growth_of

# Looking up a member of an enum takes as long as two calls.
WRITE: Final = EventKind.WRITE
APPEND: Final = EventKind.APPEND
DELETE: Final = EventKind.DELETE
_STEPS_PER_UNDO_PIECE: Final = 40
_Moved: TypeAlias = dict[tuple[Name, int], int | None]
"""For each name and version whose content moves, the content's lineage in the history, once it has one."""


@attrs.define
class SharedFile:
    """The file whose content a copy or a rename shares."""

    name: Name
    file: File
    is_moved: bool = False
    """Whether the command replaces or removes this file."""


@attrs.define
class Effect:
    """What a command does to one file."""

    kind: EventKind | None
    """None if the file keeps its version."""
    version: int
    """The store's version afterwards."""
    name: Name
    old: File | None
    new: File | None
    old_layout: Layout | None = None
    new_layout: Layout | None = None
    """An edit has both layouts. Other effects may lack the layout of content that wastes no space."""
    source: SharedFile | None = None
    edited: Range | None = None
    """The bytes that a patch has overwritten, or a truncation has cut off."""
    is_revert: bool = False

    @property
    def freed_bytes(self) -> int:
        """The unused space of blobs that only the old content holds."""
        return max(_unused_in(self.old_layout) - _unused_in(self.new_layout), 0)


@attrs.define
class Commit:
    """Makes the effects of one proposal visible."""

    _state: State
    _rights: Rights
    _client: bytes

    def record(self, effects: Sequence[Effect], upload: UploadChange | None) -> Work[None]:
        """Record all effects, or raise `Refused` and change nothing."""
        state = self._state
        kept: Sequence[FileChange] = ()
        former_locks: dict[Name, File] = {}
        if state.kept.rules.by_prefix:
            kept = yield from self._kept_changes(effects, former_locks)
        if state.table.quotas.by_prefix:
            yield from self._check_quotas(effects, kept, upload)
        # Nothing may be refused from here on.
        for name, lock in former_locks.items():
            state.kept.adopt(name, lock, state.clock_us, state.date_us)
        if kept:
            yield from state.meter.for_each(kept, state.kept.record)
        if upload is not None:
            state.change_upload(upload)
        if effects:
            yield from self.apply(effects)

    def _check_quotas(
        self, effects: Sequence[Effect], kept: Sequence[FileChange], upload: UploadChange | None
    ) -> Work[None]:
        quotas = self._state.table.quotas
        growth = []
        for effect in effects:
            old = effect.old
            new = effect.new
            size = files = 0
            if new is not None:
                size += new.size
                files += 1
            if old is not None:
                size -= old.size
                files -= 1
            if quotas.counts_unused and (effect.old_layout or effect.new_layout):
                size += _unused_in(effect.new_layout) - _unused_in(effect.old_layout)
            growth.append((effect.name, size, files))
        if kept:
            for count, each in enumerate(self._state.kept.growth(kept), 1):
                growth.append(each)
                if not count % self._state.meter.slice_files:
                    yield
        if upload is not None:
            growth += growth_of(upload)
            growth += [(name, size, 0) for name, size in unused_growth_of(upload, quotas)]
        exceeded = quotas.exceeded_by(growth)
        written = [effect for effect in effects if effect.kind is not None and effect.new is not None]
        if written and all(effect.is_revert for effect in written) and upload is None:
            # Reverts add no content, and have to work even if the mistake has used up the quota. They do add rows, so
            # only an admin of the files can go on once the quota is exceeded.
            is_admin = all(effect.name.startswith(self._rights.admin) for effect in effects)
            exceeded = [each for each in exceeded if not is_admin and quotas.by_prefix[each].is_exceeded]
        if exceeded:
            raise Refused(self._state.quota_error(exceeded))

    # Kept versions

    def _kept_changes(self, effects: Sequence[Effect], former_locks: dict[Name, File]) -> Work[list[FileChange]]:
        """Return the effects that take a version. Call this before the table changes.

        A patch is merged into the preceding change of its file, so that no rule keeps a half-committed database.
        Older locks that the effects make permanent are added to ``former_locks``.
        """
        state = self._state
        common = state.version + 1, state.date_us, state.clock_us, self._client
        changes: dict[int, FileChange] = {}
        edits: dict[int, list[Effect] | None] = {}  # All that make up a change; None if it includes a write.
        renames: dict[int, SharedFile] = {}
        moves: dict[int, Effect] = {}  # The write of each rename, by the version that it has moved.
        for count, effect in enumerate(effects, 1):
            if not count % state.meter.slice_files:
                yield
            if effect.kind is None:
                if effect.new and not effect.new.deadline_us and state.kept.skips_locks:
                    _note_former_lock(effect, changes, former_locks)
                continue
            version = effect.version
            old = effect.old
            new = effect.new
            source = effect.source
            change = FileChange(
                effect.name, old, new, version, *common, effect.kind is APPEND, _unused_in(effect.old_layout)
            )
            if new is None and old is not None and state.cluster_version >= TOMBSTONE_TTL_SINCE:
                change.tombstone_attributes = tombstones.after_deletion(old, state.clock_us)
                if old.renamed_us and state.cluster_version >= RENAMES_FOLLOWED_SINCE:
                    change.rename = DELETED_AFTER_RENAME
            if source and source.is_moved and state.cluster_version >= KEPT_RENAMES_SINCE:
                if source.name != effect.name:
                    renames[version] = source
                    moves[source.file.version] = effect
                elif old and new and old.identity == new.identity:  # Even an equal copy is a new file.
                    change.only_times = self._may_share_row(effect.name, old, new)
                    change.is_append = True
            if old and effect.edited:
                earlier = changes.pop(old.version, None)
                renames.pop(old.version, None)  # The content under the new name differs now.
                own = edits.pop(old.version, [] if earlier is None or earlier.is_append else None)
                edits[version] = None if own is None else [*own, effect]
                if earlier is not None:
                    is_append = earlier.is_append and change.is_append
                    change = attrs.evolve(earlier, new=new, version=version, is_append=is_append, only_times=False)
            changes[version] = change
        if edits:
            yield from self._add_undo_records(changes, edits)
        if moves and state.cluster_version >= RENAMES_FOLLOWED_SINCE:
            yield from state.meter.for_each(changes.values(), lambda change: self._note_rename(change, moves))
        if renames:
            return (yield from self._with_renames(changes, renames))
        return [*changes.values()]

    def _may_share_row(self, name: Name, old: File, new: File) -> bool:
        """Return whether only a file's times change, and its version may be altered to record that."""
        rules = self._state.kept.rules
        if rules.protected and rules.protecting(name):
            return False
        return without_times(old.attributes) == without_times(new.attributes)

    def _note_rename(self, change: FileChange, moves: dict[int, Effect]) -> None:
        write = None if change.old is None else moves.get(change.old.version)
        if write is not None:
            is_used = write.old is not None or self._state.kept.index.last_of(write.name) is not None
            change.rename = RENAMED_OVER if is_used else RENAMED_AWAY

    def _add_undo_records(self, changes: dict[int, FileChange], edits: dict[int, list[Effect] | None]) -> Work[None]:
        """Add an undo record to each change that consists only of edits, so that only overwritten bytes are kept."""
        meter = self._state.meter
        paused_at = meter.steps
        for count, (version, own) in enumerate(edits.items(), 1):
            if not count % meter.slice_files or meter.steps - paused_at >= meter.slice_steps:
                paused_at = meter.steps
                yield
            if own is not None:
                if count > 1:
                    meter.check_budget()
                self._add_undo_record(changes[version], own)

    def _with_renames(self, changes: dict[int, FileChange], renames: dict[int, SharedFile]) -> Work[list[FileChange]]:
        """Mark the changes whose old content is charged under its new name."""
        state = self._state
        renamed = set()
        for count, (version, source) in enumerate(renames.items(), 1):
            if not count % state.meter.slice_files:
                yield
            is_unkept = state.kept.skips_locks and was_written_as_lock(source.file)
            if not is_unkept and state.kept.can_pass_charge(source.name, changes[version].name):
                renamed.add(source.file.version)
        for change in changes.values():
            change.is_renamed = change.old is not None and change.old.version in renamed
        return [*changes.values()]

    def _add_undo_record(self, change: FileChange, edits: list[Effect]) -> None:
        name = change.name
        old = change.old
        kept = self._state.kept
        if old is None or change.is_append or not kept.rules.in_force(name) or not kept.takes_record(name):
            return
        layout = edits[0].old_layout
        if layout is None or layout.content is not old.content:  # The change began with an append.
            layout = Layout.of(old.content)
        undo = undo_record(layout, [edit.edited for edit in edits if edit.edited])
        self._state.meter.charge(_STEPS_PER_UNDO_PIECE * len(pieces_of(undo or ())))
        if edits[0].old and edits[0].old.version != old.version:  # Charges mustn't depend on a cached layout.
            self._state.meter.charge(STEPS_PER_PIECE * len(layout.pieces))
        change.undo = undo
        change.freed_bytes = sum(edit.freed_bytes for edit in edits)

    # The history and the table

    def apply(self, effects: Sequence[Effect]) -> Work[None]:
        """Change the history and the table, without checking quotas or keeping versions."""
        state = self._state
        history = state.history
        table = state.table
        if effects[-1].version > state.version + 1:
            history.transactions.add(state.version + 1, effects[-1].version)
        moved: _Moved = {}
        amended = []
        for effect in effects:
            if effect.kind is None:
                amended.append(effect.name)
            elif effect.source and effect.source.is_moved:
                moved[effect.source.name, effect.source.file.version] = None
        for count, effect in enumerate(effects, 1):
            if not count % state.meter.slice_files:
                yield
            if effect.kind is not None:
                self._add_to_history(effect, moved)
            if effect.new is not None:
                table.put(effect.name, effect.new)
                if effect.kind is not None and type(effect.new.content) is tuple:
                    table.set_layout(effect.name, effect.new_layout)
            elif effect.old is not None:
                table.remove(effect.name)
            state.version = effect.version
        for name in amended:
            if file := table.get(name):  # The same transaction may have replaced or deleted it.
                state.amendments.add(Amendment(state.version, file.version, file.deadline_us, name))

    def _add_to_history(self, effect: Effect, moved: _Moved) -> None:
        name = effect.name
        old = effect.old
        new = effect.new
        source = effect.source
        history = self._state.history
        clock_us = self._state.clock_us
        old_lineage = new_lineage = 0
        if moved and old:
            old_lineage = self._lineage_of(name, old, moved)
        if source and source.is_moved:
            new_lineage = self._lineage_of(source.name, source.file, moved)
        if new and effect.kind is APPEND:
            history.add_append(name, old, new, clock_us, self._client)
        elif old and new and effect.edited and effect.edited != (0, old.size):
            history.add_edit(name, old, new, _own_bytes(effect, *effect.edited), clock_us, self._client)
        else:
            if old is not None:
                history.add_replaced(name, old, old_lineage)
            if new is None:
                history.add_removal(DELETE, name, clock_us, self._client)
            elif source:
                history.add_link(name, new, clock_us, self._client, new_lineage)
            else:
                history.add_write(name, new, clock_us, self._client)

    def _lineage_of(self, name: Name, file: File, moved: _Moved) -> int:
        # A rename by prefix may replace a file before or after it has written its content elsewhere.
        lineage = moved.get((name, file.version), 0)
        if lineage is None:
            lineage = self._state.history.detach(name, file)
            moved[name, file.version] = lineage
        return lineage


def _note_former_lock(touch: Effect, changes: dict[int, FileChange], former_locks: dict[Name, File]) -> None:
    """Treat a lock as data, since a touch has left its file permanent."""
    old = touch.old
    if old is None or not was_written_as_lock(old):
        return
    if old.version in changes:
        changes[old.version].new = touch.new
    else:
        former_locks[touch.name] = old


def _unused_in(layout: Layout | None) -> int:
    return 0 if layout is None else layout.unused_bytes


def _own_bytes(edit: Effect, start: int, end: int) -> int:
    """Return what only the old version holds after an edit, which copies the loose pieces that it touches."""
    before = edit.old_layout
    assert before is not None, "an edit has both layouts"
    first, last = before.places(max(start - 1, 0), end + 1)
    copied_bytes = sum([len(piece) for piece in before.pieces[first:last] if type(piece) is bytes])
    return max(end - start, copied_bytes) + edit.freed_bytes
