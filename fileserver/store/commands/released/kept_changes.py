"""The changes that retention rules saw before cluster version 9."""

from __future__ import annotations

from fileserver.model.files import File, Name
from fileserver.model.keeping import tombstones
from fileserver.model.versions import (
    KEPT_RENAMES_SINCE,
    LOCKS_NOT_KEPT_SINCE,
    METERED_WORK_SINCE,
    RENAMES_FOLLOWED_SINCE,
    REVERTS_CHARGED_ONCE_SINCE,
    TOMBSTONE_TTL_SINCE,
)
from fileserver.store.commands.effects import Effect, SharedFile
from fileserver.store.commands.kept_changes import KeptChanges
from fileserver.store.tables.kept.file_change import FileChange


class ReleasedKeptChanges(KeptChanges):
    """Leaves out what the cluster version didn't record yet."""

    def _note_former_lock(self, update: Effect) -> None:
        if self._state.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            super()._note_former_lock(update)

    def _describe_deletion(self, change: FileChange, old: File) -> None:
        if self._state.cluster_version >= RENAMES_FOLLOWED_SINCE:
            super()._describe_deletion(change, old)
        elif self._state.cluster_version >= TOMBSTONE_TTL_SINCE:
            change.tombstone_attributes = tombstones.after_deletion(old, self._state.clock_us)

    def _describe_revert(self, change: FileChange, effect: Effect) -> None:
        """Record nothing, so that reverted content is charged again."""
        assert self._state.cluster_version < REVERTS_CHARGED_ONCE_SINCE, "later versions don't use this class"

    def _describe_move(self, change: FileChange, effect: Effect, source: SharedFile) -> None:
        if self._state.cluster_version >= KEPT_RENAMES_SINCE:
            super()._describe_move(change, effect, source)

    def _note_rename(self, change: FileChange) -> None:
        if self._state.cluster_version >= RENAMES_FOLLOWED_SINCE:
            super()._note_rename(change)

    def _passes_charge(self, source: SharedFile, target: Name) -> bool:
        if self._state.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            return super()._passes_charge(source, target)
        return self._state.kept.can_pass_charge(source.name, target)

    def _takes_record(self, name: Name) -> bool:
        if self._state.cluster_version >= METERED_WORK_SINCE:
            return super()._takes_record(name)
        return not self._state.kept.has_too_many_records(name)
