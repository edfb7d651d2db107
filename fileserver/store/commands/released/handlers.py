"""The commands whose handlers were different up to cluster version 8."""

from __future__ import annotations

from functools import partial
from typing import Final

from fileserver.model import commands
from fileserver.model.files import File
from fileserver.model.versions import MARKERS_GUARDED_SINCE
from fileserver.store.commands import file_handlers, handlers, kept_handlers
from fileserver.store.commands.lock_handlers import held_lock_error, refuse_if_mount_locks
from fileserver.store.commands.released import reverts
from fileserver.store.commands.released.changes import ReleasedChanges, has_mark_and_deadline
from fileserver.store.meter import Work
from fileserver.store.refused import Refused

COMMANDS: Final = (
    commands.Revert,
    commands.RevertAll,
    commands.CopyVersion,
    commands.DeleteVersion,
    commands.CheckUnlocked,
    commands.RenameAll,
)


def handle(command: commands.Command, changes: ReleasedChanges) -> int | File | Work[int]:
    """Execute one of the `COMMANDS` as its cluster version did. Raises Refused."""
    match command:
        case commands.Revert():
            return reverts.revert_file(command, changes)
        case commands.RevertAll():
            return reverts.revert_all(command, changes)
        case commands.CopyVersion() if command.target == command.name:
            chosen, attributes = file_handlers.source_of_copy(command, changes)
            return reverts.copy_onto_itself(command.name, chosen, attributes, changes).version
        case commands.DeleteVersion():
            kept_handlers.delete_version(command, changes, partial(reverts.uncover, changes=changes))
        case commands.CheckUnlocked():
            if has_mark_and_deadline(changes.read(command.name)):
                raise Refused(held_lock_error(command.name))
            refuse_if_mount_locks(command.name, changes)
        case commands.RenameAll() if not changes.has(MARKERS_GUARDED_SINCE):
            return _rename_all_unguarded(command, changes)
        case _:
            return handlers.handle(command, changes)
    return 0


def _rename_all_unguarded(command: commands.RenameAll, changes: ReleasedChanges) -> Work[int]:
    """Rename all files with a prefix, even if one of them becomes a folder's marker."""
    moves = yield from file_handlers.plan_moves(command, changes)
    return (yield from file_handlers.move_all(command, moves, changes))
