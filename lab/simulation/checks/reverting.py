"""How the model brings back earlier versions: reverts of files and folders, and deletions of the latest version."""

from __future__ import annotations

import attrs

from fileserver.model import commands as c
from fileserver.model.errors import NOT_FOUND, Error, Gone, Invalid, Reason
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import VersionKind
from lab.simulation.checks import locking, net, writing
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.model_state import ModelState, Moment
from lab.simulation.checks.requests import unescaped


def copy_version(model: ModelState, command: c.Revert | c.CopyVersion) -> int | Error:
    """Bring back one version, under its own name or another."""
    name = command.name
    current = model.past[command.name][-1]
    if current.version != command.version and name in model.draft.undo:
        _, current = model.draft.undo[name]  # What the transaction has replaced isn't kept yet, but can be used.
    file = model.kept.version_of(name, command.version, current)
    is_from_net = file is None and isinstance(command, c.Revert)
    if is_from_net:
        file = net.version_of(model, name, command.version)
    if file is None:
        return NOT_FOUND
    now = model.past[name][-1]
    is_revert = isinstance(command, c.Revert) or command.target == name
    is_past_lock = _was_lock(model, name, file) and file.version != now.version
    if is_revert and (now.is_lock or is_past_lock):
        return model.held_lock_error(name) or Invalid(Reason.REVERT_OF_LOCK)
    if isinstance(command, c.Revert):
        return _revert(model, name, file, _reverted_deadline(model, name, file), is_from_net=is_from_net)
    file = attrs.evolve(file, attributes=writing.overwriting(model, command.target, file.attributes))
    copy = writing.rewritten(model, file, deadline_us=0)
    if command.target == name:
        copy = writing.rewritten(model, file, _reverted_deadline(model, name, file))
    is_edit = is_revert and file.version == now.version
    version = model.link(command.target, copy, is_moved=is_edit)
    if is_revert:
        _note_restored(model, file)
    if model.draft.effects[-1].restores and not is_edit:
        model.draft.exempt.append(model.draft.effects[-1])
    return version


def revert_all(model: ModelState, command: c.RevertAll) -> int | Error:
    """Make a folder as it was at an instant, and return the number of changes."""
    if command.at > model.version:
        return Invalid(Reason.FUTURE_VERSION, (model.version,))
    if model.kept.is_skipped(command.at):
        return Invalid(Reason.SKIPPED_VERSION, (command.at,))
    oldest = Moment(model.index, model.version, model.kept).oldest(command.name, command.at, is_prefix=True)
    if command.at < oldest:
        return Gone(oldest)
    files = model.files_at(command.name, command.at)
    before = model.version
    changed: dict[bytes, FileState | None] = {}
    for name in sorted({*files, *model.names_with(command.name)}, key=unescaped):
        then = files.get(name)
        now = model.past[name][-1]
        is_unchanged = now.version and then is not None and then.is_like(now)
        if is_unchanged or now.is_lock:
            continue
        if then is not None and not _was_lock(model, name, then):
            if not _has_expired(model, name, then) or _was_permanent(model, name, then, command.at):
                changed[name] = then
        elif now.version:
            changed[name] = None
    for name in changed:
        if error := locking.refusal_if_locked(model, name):
            return error
    for name, then in changed.items():
        if then is None:
            model.record(EventKind.DELETE, name, NEVER_WAS, b"")
        elif not model.past[name][-1].version and _was_permanent(model, name, then, command.at):
            _revert(model, name, then, 0)
        else:
            _revert(model, name, then, _reverted_deadline(model, name, then))
    return model.version - before


def delete_version(model: ModelState, command: c.DeleteVersion) -> int | Error:
    """Remove a version or a marker. If it was the latest, the entry before it takes its place."""
    kept = model.kept
    name = command.name
    file = model.past[command.name][-1]
    if entry := kept.find(name, command.id):
        kept.purge(name, entry)
        if entry.until or (file.version and entry.kind is VersionKind.TOMBSTONE):  # A lock ends no tombstone.
            return 0
    elif not file.version or file.version != command.id:
        return NOT_FOUND
    is_locked = kept.protections.locked_rules(name)
    if not is_locked:
        kept.charge_old_name(file)
    remaining = kept.of(name)
    previous = remaining[-1].file if remaining else None
    if previous:
        has_data = file.version and not file.is_lock
        deadline_us = file.deadline_us if has_data else model.deadline(remaining[-1].ttl)
        if is_locked:
            _revert(model, name, previous, deadline_us)
            return 0
        restored = attrs.evolve(previous, deadline_us=deadline_us, renamed_us=model.date_us, made_by=0)
        model.link(name, restored, is_moved=False)
    elif file.version:
        model.record(EventKind.DELETE, name, NEVER_WAS, b"")
        if is_locked:
            return 0
    # The point of this change is that nothing is kept of it.
    model.draft.exempt = model.draft.effects
    model.draft.effects = []
    if kept.of(name):
        kept.uncover(name, model.version)
    kept.purged |= {file.version}
    if file.version and kept.unknown(name, is_prefix=False) is not None:
        kept.add_gap(name, entry.since if entry else file.version, model.version)
    return 0


def _revert(model: ModelState, name: bytes, file: FileState, deadline_us: int, *, is_from_net: bool = False) -> int:
    new = writing.rewritten(model, file, deadline_us)
    version = model.link(name, new, is_moved=False)
    _note_restored(model, file)
    if not is_from_net:  # No quota has counted such a version, so it counts like a write.
        model.draft.exempt.append(model.draft.effects[-1])
    return version


def _note_restored(model: ModelState, file: FileState) -> None:
    model.draft.effects[-1] = model.draft.effects[-1]._replace(restores=file.version)


def _reverted_deadline(model: ModelState, name: bytes, file: FileState) -> int:
    """Return the deadline of a version that comes back: that of the file that it replaces, or else its own."""
    current = model.past[name][-1]
    if current.version:
        return current.deadline_us
    removed = (it.old for it in reversed(model.draft.effects) if it.name == name and it.old.version)
    just_removed = next(removed, None)
    if just_removed and not just_removed.is_lock:
        return just_removed.deadline_us
    entry = model.kept.find(name, file.version)
    if entry and entry.file:
        return model.deadline(entry.ttl)
    return model.deadline(model.last_ttls[file.version]) if file.version in model.last_ttls else file.deadline_us


def _was_lock(model: ModelState, name: bytes, file: FileState) -> bool:
    """Return whether a version was a lock. If a rule has kept it, its last state counts."""
    entry = model.kept.find(name, file.version)
    last = entry.file if entry and entry.file else file
    return last.is_lock


def _was_permanent(model: ModelState, name: bytes, file: FileState, at: int) -> bool:
    """Return whether a kept version has recorded that it had no deadline at an instant."""
    entry = model.kept.find(name, file.version)
    if not (entry and entry.file):
        return False
    first_with_deadline, _ = entry.file.touched
    return entry.ttl == 0 or at < first_with_deadline


def _has_expired(model: ModelState, name: bytes, file: FileState) -> bool:
    removal = _removal_of(model, name, file)
    is_expiry = removal != 0 and model.changes[removal].what is EventKind.EXPIRE
    return is_expiry or removal in model.expired_elsewhere


def _removal_of(model: ModelState, name: bytes, file: FileState) -> int:
    """Return the first tombstone after a version, or 0 if no tombstone follows it."""
    removals = (entry.id for entry in model.kept.of(name) if entry.kind is VersionKind.TOMBSTONE)
    return next((version for version in removals if version > file.version), 0)
