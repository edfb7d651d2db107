"""Bringing back earlier versions.

A revert writes a new version with the content and attributes of an old one. There are four ways to ask for that:
`revert_file`, `revert_all`, `copy_onto_itself` and `uncover`. They share two rules:

* A lock never comes back, and a revert never replaces one.
* An existing file keeps its deadline. A deleted file comes back with the TTL that the chosen version had left.

The commit then keeps the replaced versions, as for any write. It lets a revert cross a quota, since the mistake that is
being undone may have used that up.
"""

from __future__ import annotations

from fileserver.model import commands
from fileserver.model.errors import NOT_FOUND, Invalid, Reason
from fileserver.model.files import Attributes, File, Name
from fileserver.model.keeping.kept import FOREVER, UNRECORDED, exptime_for
from fileserver.model.keeping.tombstones import EXPIRED_MARK, recorded_ttl
from fileserver.model.keeping.ttls import Chosen, was_permanent
from fileserver.model.locks.lock_marks import as_data, is_lock
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.commands.lock_guard import refuse_if_guarded
from fileserver.store.commands.lock_handlers import refuse_if_mount_locks
from fileserver.store.meter import Work
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.kept.row import Row


def revert_file(command: commands.Revert, changes: Changes) -> int:
    """Bring back a version of one file that is current, kept or in the safety net."""
    name = command.name
    changes.open(name)  # A missing permission takes precedence over a missing version.
    chosen = changes.read_version(name, command.version)
    if chosen is None:
        chosen = changes.read_from_net(name, command.version)
        if chosen is None:
            raise Refused(NOT_FOUND)
        changes.state_as(Role.USER).net.undo_steps += 1
    _refuse_locks(name, chosen, changes)
    return changes.revert(name, chosen, _deadline_us(name, chosen, changes)).version


def revert_all(command: commands.RevertAll, changes: Changes) -> Work[int]:
    """Restore the files with a prefix to their state at a version, and return how many have changed."""
    differences = yield from changes.differences(command.name, command.at)
    state = changes.state_as(Role.USER)
    wanted: dict[Name, File | None] = {}  # None deletes the file.
    for name, then in differences:
        now = changes.open(name)
        if now is not None and is_lock(now):
            continue
        if then is None or _was_lock(name, then, state):
            if now is not None:
                wanted[name] = None
        elif not stays_expired(name, then, command.at, state):
            wanted[name] = then

    def revert(name: Name) -> None:
        chosen = wanted[name]
        if chosen is None:
            changes.delete(name)
        else:
            changes.revert(name, chosen, _deadline_us(name, chosen, changes, command.at))

    yield from changes.meter.for_each(wanted, lambda name: refuse_if_mount_locks(name, changes))
    yield from changes.meter.for_each(wanted, revert)
    return len(wanted)


def copy_onto_itself(name: Name, chosen: File, attributes: Attributes, changes: Changes) -> File:
    """Copy a version onto its own name, which is how S3 clients revert a file or edit its metadata."""
    _refuse_locks(name, chosen, changes)
    deadline_us = _deadline_us(name, chosen, changes)
    current = changes.open(name)
    if current is not None and current.version == chosen.version:
        new = changes.copy(name, chosen, name, attributes, deadline_us)  # The history isn't charged for the content.
    else:
        new = changes.copy_version(name, chosen, name, attributes, deadline_us)
        changes.effects[-1].is_revert = True
    changes.effects[-1].restores = chosen.version
    return new


def uncover(previous: Row, current: File | None, removed: Row | None, changes: Changes) -> File:
    """Return the kept version that becomes current, because S3 deletes the current version or tombstone by its id."""
    if current is not None and not is_lock(current):
        deadline_us = current.deadline_us
    elif previous.ttl_seconds != UNRECORDED:
        deadline_us = changes.deadline_us(exptime_for(previous.ttl_seconds))
    elif removed is not None and removed.since == previous.until:  # Only the version's own tombstone has its TTL.
        deadline_us = changes.deadline_us(recorded_ttl(removed.attributes))
    else:
        deadline_us = 0
    file = changes.state_as(Role.USER).kept.file_of(previous)
    return as_data(file)._replace(deadline_us=deadline_us)


# Locks


def _refuse_locks(name: Name, chosen: File, changes: Changes) -> None:
    current = changes.open(name)
    state = changes.state_as(Role.USER)
    refuse_if_guarded(state, name, current)
    replaces_lock = current is not None and is_lock(current)
    if replaces_lock or _was_lock(name, chosen, state):
        raise Refused(Invalid(Reason.REVERT_OF_LOCK))


def _was_lock(name: Name, file: File, state: State) -> bool:
    """Return whether a chosen version was a lock. Its TTL only matters if it is older than the field that says so."""
    return is_lock(file, ttl_at_end_of(name, file, state))


# Deadlines


def _deadline_us(name: Name, chosen: File, changes: Changes, at: int | None = None) -> int:
    """Return the deadline for a version that comes back. ``at`` is the instant that a folder returns to."""
    replaced = changes.open(name) or changes.deleted(name)
    if replaced is not None and not is_lock(replaced):
        return replaced.deadline_us
    return own_deadline_us(name, chosen, changes, at)


def own_deadline_us(name: Name, chosen: File, changes: Changes, at: int | None) -> int:
    """Resume the countdown of a version, unless it only began after the instant ``at``."""
    state = changes.state_as(Role.USER)
    if at is not None and _was_permanent(name, chosen, at, state):
        return 0
    table = state.table_with(name, chosen.version)
    row = table.find(name, chosen.version)
    if row is None or not row.until:  # The version was current until this proposal.
        return chosen.deadline_us
    return changes.deadline_us(table.exptime_of(row))


def ttl_at_end_of(name: Name, file: File, state: State) -> int:
    """Return the TTL that a version has recorded, or will once this proposal has replaced it."""
    row = state.table_with(name, file.version).find(name, file.version)
    if row is not None and row.until:
        return row.ttl_seconds
    return file.exptime(state.clock_us) if file.deadline_us else FOREVER


def stays_expired(name: Name, file: File, at: int, state: State) -> bool:
    """Return whether a version has expired through a deadline that it already had at an instant."""
    has_expired = EXPIRED_MARK in state.kept.removal_after(name, file.version)
    return has_expired and not _was_permanent(name, file, at, state)


def _was_permanent(name: Name, file: File, at: int, state: State) -> bool:
    row = state.kept.find(name, file.version)
    return row is not None and was_permanent(file, row.ttl_seconds, Chosen(at))
