"""Reverts up to cluster version 8, which learned step by step to spare locks and to preserve deadlines."""

from __future__ import annotations

from fileserver.model import commands
from fileserver.model.errors import NOT_FOUND, Invalid, Reason
from fileserver.model.files import Attributes, File, Name
from fileserver.model.keeping.kept import UNRECORDED, exptime_for
from fileserver.model.keeping.tombstones import recorded_ttl
from fileserver.model.locks.lock_marks import is_lock, without_mark
from fileserver.model.versions import (
    FILE_REVERTS_SPARE_LOCKS_SINCE,
    FOLDER_REVERTS_CHECK_LOCKS_SINCE,
    FOLDER_REVERTS_SKIP_LOCKS_SINCE,
    KEPT_DEADLINES_SINCE,
    LOCKS_NOT_KEPT_SINCE,
    REVERTS_KEEP_EXPIRY_SINCE,
    TOMBSTONE_TTL_SINCE,
)
from fileserver.store.commands.changes import Role
from fileserver.store.commands.lock_handlers import refuse_if_mount_locks
from fileserver.store.commands.released.changes import ReleasedChanges, has_mark_and_deadline
from fileserver.store.commands.reverts import own_deadline_us, stays_expired, ttl_at_end_of
from fileserver.store.meter import Work
from fileserver.store.refused import Refused
from fileserver.store.tables.kept.row import Row


def revert_file(command: commands.Revert, changes: ReleasedChanges) -> int:
    """Bring back a current or kept version of one file."""
    name = command.name
    changes.open(name)
    chosen = changes.read_version(name, command.version)
    if chosen is None:
        raise Refused(NOT_FOUND)
    if changes.has(FILE_REVERTS_SPARE_LOCKS_SINCE):
        _refuse_locks(name, chosen, changes)
    return changes.revert(name, chosen, _deadline_us(name, chosen, changes)).version


def revert_all(command: commands.RevertAll, changes: ReleasedChanges) -> Work[int]:
    """Restore the files with a prefix to their state at a version."""
    files = yield from changes.differences(command.name, command.at)
    if changes.has(FOLDER_REVERTS_SKIP_LOCKS_SINCE):
        files = _without_locks(files, command.at, changes)
    if changes.has(FOLDER_REVERTS_CHECK_LOCKS_SINCE):
        files = [(name, chosen) for name, chosen in files if not has_mark_and_deadline(changes.open(name))]
        yield from changes.meter.for_each(files, lambda each: refuse_if_mount_locks(each[0], changes))

    def revert(name: Name, chosen: File | None) -> None:
        if chosen is None:
            changes.delete(name)
        elif changes.has(REVERTS_KEEP_EXPIRY_SINCE):
            changes.revert(name, chosen, _deadline_us(name, chosen, changes, command.at))
        else:
            changes.revert(name, chosen, 0)

    yield from changes.meter.for_each(files, lambda each: revert(*each))
    return len(files)


def _without_locks(
    differences: list[tuple[Name, File | None]], at: int, changes: ReleasedChanges
) -> list[tuple[Name, File | None]]:
    """Leave out past locks and files that stay expired. Data of the past could still replace a held lock."""
    state = changes.state_as(Role.USER)
    wanted: list[tuple[Name, File | None]] = []
    for name, then in differences:
        now = changes.open(name)
        if then is None or _was_lock(name, then, changes):
            if now is not None and not has_mark_and_deadline(now):
                wanted.append((name, None))
        elif not (changes.has(TOMBSTONE_TTL_SINCE) and stays_expired(name, then, at, state)):
            wanted.append((name, then))
    return wanted


def copy_onto_itself(name: Name, chosen: File, attributes: Attributes, changes: ReleasedChanges) -> File:
    """Copy a version onto its own name."""
    if not changes.has(REVERTS_KEEP_EXPIRY_SINCE):
        return changes.copy_version(name, chosen, name, attributes)
    if changes.has(LOCKS_NOT_KEPT_SINCE):
        _refuse_locks(name, chosen, changes)
    deadline_us = _deadline_us(name, chosen, changes)
    current = changes.open(name)
    if current is not None and current.version == chosen.version and changes.has(KEPT_DEADLINES_SINCE):
        return changes.copy(name, chosen, name, without_mark(attributes) if deadline_us else attributes, deadline_us)
    return changes.copy_version(name, chosen, name, attributes, deadline_us)


def uncover(previous: Row, current: File | None, removed: Row | None, changes: ReleasedChanges) -> File:
    """Return the kept version that becomes current, because the current version or tombstone is deleted."""
    deadline_us = _uncovered_deadline_us(previous, current, removed, changes)
    file = changes.state_as(Role.USER).kept.file_of(previous)._replace(deadline_us=deadline_us)
    if deadline_us and changes.has(LOCKS_NOT_KEPT_SINCE):
        return file._replace(attributes=without_mark(file.attributes))
    return file


def _uncovered_deadline_us(previous: Row, current: File | None, removed: Row | None, changes: ReleasedChanges) -> int:
    if not changes.has(REVERTS_KEEP_EXPIRY_SINCE):
        return 0
    records_deadlines = changes.has(KEPT_DEADLINES_SINCE)
    if current is not None and not (records_deadlines and has_mark_and_deadline(current)):
        return current.deadline_us
    if previous.ttl_seconds != UNRECORDED:
        return changes.deadline_us(exptime_for(previous.ttl_seconds))
    if removed is None or (records_deadlines and removed.since != previous.until):
        return 0
    return changes.deadline_us(recorded_ttl(removed.attributes))


def _refuse_locks(name: Name, chosen: File, changes: ReleasedChanges) -> None:
    current = changes.open(name)
    revives_lock = _was_lock(name, chosen, changes)
    if current is not None:
        revives_lock = revives_lock and current.version != chosen.version and changes.has(LOCKS_NOT_KEPT_SINCE)
    if revives_lock or has_mark_and_deadline(current):
        raise Refused(Invalid(Reason.REVERT_OF_LOCK))


def _was_lock(name: Name, file: File, changes: ReleasedChanges) -> bool:
    if not changes.has(KEPT_DEADLINES_SINCE):
        return is_lock(file, UNRECORDED)
    return is_lock(file, ttl_at_end_of(name, file, changes.state_as(Role.USER)))


def _deadline_us(name: Name, chosen: File, changes: ReleasedChanges, at: int | None = None) -> int:
    current = changes.open(name)
    if current is not None:
        return current.deadline_us
    if not changes.has(REVERTS_KEEP_EXPIRY_SINCE):
        return 0
    deleted = changes.deleted(name)
    if changes.has(KEPT_DEADLINES_SINCE):
        if deleted is not None and not has_mark_and_deadline(deleted):
            return deleted.deadline_us
        return own_deadline_us(name, chosen, changes, at)
    if deleted is not None:
        return deleted.deadline_us
    removal = changes.state_as(Role.USER).kept.removal_after(name, chosen.version)
    return changes.deadline_us(recorded_ttl(removal))
