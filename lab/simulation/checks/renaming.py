"""What copies, renames and the commands for whole folders do to the model."""

from __future__ import annotations

import attrs

from fileserver.model import commands as c
from fileserver.model.errors import NOT_FOUND, Error, Invalid, Reason, WrongVersion
from fileserver.model.events import EventKind
from fileserver.model.files import flags_of
from lab.simulation.checks import writing
from lab.simulation.checks.file_state import NEVER_WAS
from lab.simulation.checks.model_state import ModelState
from lab.simulation.checks.requests import attributes_in, unescaped

FILE_ONTO_FOLDER = Invalid(Reason.FILE_ONTO_FOLDER)
PATH_TOO_LONG = Invalid(Reason.PATH_TOO_LONG, (1024,))


def copy_or_rename(model: ModelState, command: c.Copy | c.Rename) -> int | Error:
    """Copy or rename one file, and return the target's version."""
    file = model.past[command.name][-1]
    if not file.version:
        return NOT_FOUND
    if isinstance(command, c.Rename):
        _move(model, {command.name: command.target})
        return model.past[command.target][-1].version
    if not command.keeps_attributes:
        file = attrs.evolve(file, flags=flags_of(command.attributes), attributes=attributes_in(command))
    file = attrs.evolve(file, attributes=writing.overwriting(model, command.target, file.attributes))
    copy = writing.rewritten(model, file, deadline_us=0)
    old = model.past[command.target][-1]
    if old.version and old.content == file.content:
        version = model.link(command.target, attrs.evolve(copy, version=old.version), is_moved=True)
        if command.target != command.name:
            model.equal_copies.add(version)
        return version
    return model.link(command.target, copy, is_moved=False)


def change_folder(model: ModelState, command: c.RenameAll | c.DeleteAll) -> int | Error:
    """Rename or delete by prefix. No simulated client gets near the limits for files and prefixes."""
    names = model.names_with(command.name)
    moves = dict.fromkeys(names, b"")
    if isinstance(command, c.RenameAll):
        existing = model.names_with(command.target)
        if names and existing and not command.merges:
            return WrongVersion(model.past[existing[0]][-1].version)
        moves = {name: name.replace(command.name, command.target, 1) for name in names}
    if any(len(unescaped(target)) > 1024 for target in moves.values()):
        return PATH_TOO_LONG
    hides_file = any(new.endswith(b"/") and not old.endswith(b"/") for old, new in moves.items())
    if hides_file:
        return FILE_ONTO_FOLDER
    _move(model, moves)
    return len(names)


def check_prefix(model: ModelState, command: c.CheckPrefix) -> int | Error:
    """Check whether a prefix has files."""
    names = model.names_with(command.name)
    if command.has_files:
        return 0 if names else NOT_FOUND
    if not names:
        return 0
    # The error has the version of the first file. Those that the transaction has created come last.
    created = [name for name, (_, before) in model.draft.undo.items() if name in names and not before.version]
    older = [name for name in names if name not in created]
    first = (older + created)[0]
    return WrongVersion(model.past[first][-1].version)


def _move(model: ModelState, moves: dict[bytes, bytes]) -> None:
    """Give files new names, or none, all at once. The writes come before the deletes."""
    arriving = {new: model.past[old][-1] for old, new in moves.items() if new not in (old, b"")}
    saving = {it.version for name, it in arriving.items() if model.past[name][-1].version or model.kept.of(name)}
    for name, file in arriving.items():
        moved = attrs.evolve(file, renamed_us=model.date_us, made_by=file.identity)
        moved = attrs.evolve(moved, persisted=(0, 0), is_undated=False)
        model.link(name, moved, is_moved=True)
    for old, new in moves.items():
        if old != new and old not in arriving:
            model.record(EventKind.DELETE, old, NEVER_WAS, b"")
    free = {
        arriving[new].version
        for old, new in moves.items()
        if new in arriving and model.kept.share_rule(old, new) and _stays_under_quotas(model, old, new)
    }
    free -= {it.version for it in arriving.values() if it.is_lock}
    moving = {it.version for it in arriving.values()}
    for place, effect in enumerate(model.draft.effects):
        if effect.old.version in moving:
            model.draft.effects[place] = effect._replace(has_moved=True, has_saved=effect.old.version in saving)
    model.draft.effects = [it._replace(is_renamed=True) if it.old.version in free else it for it in model.draft.effects]


def _stays_under_quotas(model: ModelState, old: bytes, new: bytes) -> bool:
    """Return whether every quota that covers a file's old name also covers its new name."""
    prefixes = [prefix for prefix, limits in model.quotas.items() if any(limits) and old.startswith(prefix)]
    return all(new.startswith(prefix) for prefix in prefixes)
