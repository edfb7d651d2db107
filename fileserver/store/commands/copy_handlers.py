"""What the commands do with which ``copy`` maintains its record in the target.

They need permission to write the whole prefix. Such a user could undo any foreign change anyway.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.access.users import is_within
from fileserver.model.commands import AcceptChanges, CopyStep, TrackChanges
from fileserver.model.copies.copy_records import (
    COPY_RECORDS_MAX,
    COPY_RECORDS_PER_USER_MAX,
    NO_PROGRESS,
    CopyProgress,
    CopyRecord,
    innermost,
)
from fileserver.model.copies.progress import is_label
from fileserver.model.errors import DENIED, NOT_FOUND, Invalid, Reason, WrongVersion
from fileserver.model.files import Name
from fileserver.model.names import is_too_long
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.copy_table import ALL_NAMES_BYTES_MAX, NAMES_MIN

_STEPS_PER_RECORD: Final = 5
_NAME_BYTES_PER_STEP: Final = 20


def _state_for(prefix: Name, changes: Changes) -> State:
    if not is_within(prefix, changes.rights.write):
        raise Refused(DENIED)
    state = changes.state_as(Role.USER)
    copies = state.copies
    changes.meter.charge(_STEPS_PER_RECORD * len(copies.by_prefix) + copies.names_bytes // _NAME_BYTES_PER_STEP)
    return state


def track_changes(command: TrackChanges, changes: Changes) -> None:
    """Start the record of a prefix, unless it already has a baseline."""
    prefix = command.name
    state = _state_for(prefix, changes)
    if is_too_long(prefix):
        raise Refused(Invalid(Reason.BAD_STANDBY))
    existing = state.copies.get(prefix)
    if existing is not None and existing.has_baseline:
        return
    with_baseline = [each for each in state.copies.overlapping(prefix) if each.has_baseline]
    outer = innermost(with_baseline, prefix)
    if existing is None:
        _make_space(prefix, state, changes)
    record = CopyRecord(prefix, tick=state.copies.last_tick) if outer is None else _narrowed(outer, prefix, state)
    state.copies.put(record._replace(user=changes.user))


def _narrowed(outer: CopyRecord, prefix: Name, state: State) -> CopyRecord:
    record = outer.limited_to(prefix)._replace(prefix=prefix)
    if state.copies.names_bytes >= ALL_NAMES_BYTES_MAX and len(record.changes) > NAMES_MIN:
        return record._replace(changes=record.changes[:NAMES_MIN], overflow_tick=record.tick)
    return record


def _make_space(prefix: Name, state: State, changes: Changes) -> None:
    """At the limit, remove one of the author's records whose files are all gone, or else raise Refused."""
    records = state.copies.overlapping()
    writable = changes.rights.write
    # A wider record replaces the narrower ones once it is accepted, so one such record may exceed the limit.
    spare = int(any(each.prefix.startswith(prefix) for each in records))
    if is_within(b"", writable):
        own = records
        is_full = len(records) >= COPY_RECORDS_MAX + spare
    else:  # The writers of single folders mustn't crowd out the others.
        own = [each for each in records if each.user == changes.user and is_within(each.prefix, writable)]
        is_full = len(own) >= COPY_RECORDS_PER_USER_MAX + spare or len(records) >= COPY_RECORDS_MAX // 2 + spare
    if not is_full:
        return
    for record in sorted(own, key=lambda each: each.tick):
        if not state.table.has_prefix(record.prefix):
            state.copies.remove([record.prefix])
            return
    raise Refused(Invalid(Reason.TOO_MANY_COPIES))


def accept_changes(command: AcceptChanges, changes: Changes) -> int:
    """Forget the foreign changes up to a tick. Return 1 if there were any, or the source was another; otherwise 0."""
    prefix = command.name
    state = _state_for(prefix, changes)
    if not is_label(command.source_id):
        raise Refused(Invalid(Reason.BAD_STANDBY))
    own = state.copies.get(prefix)
    if own is None:
        raise Refused(NOT_FOUND)
    overlapping = state.copies.overlapping(prefix)
    affected = [each for each in overlapping if each.prefix.startswith(prefix)]
    for outer in overlapping:
        if len(outer.prefix) < len(prefix) and outer.admits(command.source_id):
            state.copies.put(_without_accepted(outer, command))

    record = _without_accepted(own, command)._replace(has_baseline=True, source_id=command.source_id)
    if record.overflow_tick <= command.tick:
        record = record._replace(overflow_tick=0)
    if not own.admits(command.source_id):
        record = record._replace(progress=NO_PROGRESS)
    state.copies.remove([each.prefix for each in affected])
    _put_at_current_version(record, state)
    return int(any(each.has_foreign_changes or not each.admits(command.source_id) for each in affected))


def _without_accepted(record: CopyRecord, command: AcceptChanges) -> CopyRecord:
    remaining = []
    for change in record.changes:
        if not change.name.startswith(command.name):
            remaining.append(change)
        elif change.tick > command.tick:
            remaining.append(change._replace(is_new=False))  # Its creation may be among the accepted changes.
    return record._replace(changes=tuple(remaining), are_copies_intact=False)


def begin_step(command: CopyStep, changes: Changes) -> None:
    """Attribute a transaction to a copy. Unless it is forced, refuse it if the target isn't as that copy left it."""
    state = _state_for(command.name, changes)
    numbers = (command.version, command.tick, command.newest_version, command.newest_modified_us)
    if not is_label(command.source_id) or min(numbers) < 0 or is_too_long(command.newest_name):
        raise Refused(Invalid(Reason.BAD_STANDBY))
    record = state.copies.get(command.name)
    is_as_left = (
        record is not None
        and record.source_id == command.source_id
        and record.transactions >= command.transactions
        and not record.has_foreign_changes
    )
    if not (is_as_left or command.is_forced):
        raise Refused(WrongVersion(state.version))
    changes.copy_step = command


def finish_step(command: CopyStep, state: State) -> None:
    """Record the progress of a copy whose transaction has been committed."""
    record = state.copies.get(command.name)
    if record is None or not record.admits(command.source_id):
        return
    progress = CopyProgress(
        command.version, command.tick, command.newest_name, command.newest_version, command.newest_modified_us
    )
    record = record._replace(source_id=command.source_id, progress=progress, transactions=record.transactions + 1)
    _put_at_current_version(record, state)


def _put_at_current_version(record: CopyRecord, state: State) -> None:
    if not record.has_foreign_changes:
        record = record._replace(clean_version=state.version, are_copies_intact=True)
    state.copies.put(record)


def note_restore(state: State, backup: bytes) -> None:
    """Take the restored files as the baseline, in case this cluster becomes a standby or the restore is repeated."""
    tick = state.copies.next_tick(state.date_us)
    state.copies.remove([*state.copies.by_prefix])
    _put_at_current_version(CopyRecord(b"", has_baseline=True, tick=tick, backup=backup), state)
