"""Decides what an undo does to one file, given its changes. The rules for locks and expiry are those of a revert."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from operator import attrgetter

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import Attributes, File, Name, remaining_seconds
from fileserver.model.keeping.kept import FOREVER, UNRECORDED, Instant
from fileserver.model.keeping.tombstones import EXPIRED_MARK
from fileserver.model.keeping.ttls import lifetime_of
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.names import up_to_slash
from fileserver.store.queries.undo.detours import (
    HARMLESS,
    Earlier,
    Likeness,
    access_changes,
    compare,
    condition_for,
    find_earlier,
)
from fileserver.store.queries.undo.from_history import instant_of
from fileserver.store.queries.undo.from_rows import has_gap_after, visible_tables
from fileserver.store.queries.undo.period import Period
from fileserver.store.queries.undo.timeline import DETOURS_MAX, Timeline
from fileserver.store.state import State
from fileserver.store.tables.kept.row import TOMBSTONE
from fileserver.store.tables.kept.version_table import VersionTable


class _Deadline(Enum):
    """Whether the earlier version had a deadline just before the changes."""

    YES = auto()
    NO = auto()
    UNKNOWN = auto()


def judge(state: State, name: Name, timeline: Timeline, period: Period) -> Reversal:
    """Return how to take back the changes of a file, of which there must be some."""
    first = timeline.first
    assert first is not None, "the planner has checked this"
    reversal = Reversal(
        name,
        since=first.began.version,
        changes=timeline.changes,
        authors=timeline.authors,
        sources=timeline.sources,
        is_interleaved=timeline.is_interleaved,
    )
    earlier = find_earlier(state, name, first, period)
    if first.before and earlier is None:
        return reversal._replace(verdict=UndoVerdict.UNKNOWN)
    if earlier is not None and earlier.row is not None and is_lock(earlier.file, earlier.row.ttl_seconds):
        earlier = None  # Old releases have kept locks.
    current = state.table.get(name)
    if current is not None and is_lock(current):
        return reversal._replace(verdict=UndoVerdict.SAME if earlier is None else UndoVerdict.LOCKED)
    if current is not None:
        is_only_copy = _is_only_copy(state, current, timeline, period)
        reversal = reversal._replace(current=current.version, is_only_copy=is_only_copy)
    if _has_conflict(timeline, current):
        reversal = _with_conflict(state, reversal, timeline, current, period)
    if earlier is None:
        return reversal._replace(verdict=UndoVerdict.SAME) if current is None else reversal
    return _bringing_back(state, reversal, earlier, current, timeline, period)


def _has_conflict(timeline: Timeline, current: File | None) -> bool:
    """Return whether a change has to stay. That includes any change since the search for them began."""
    return timeline.conflict is not None or _has_changed_meanwhile(timeline, current)


def _has_changed_meanwhile(timeline: Timeline, current: File | None) -> bool:
    assert timeline.newest is not None, "there are changes"
    return (0 if current is None else current.version) != timeline.newest.after


def _with_conflict(
    state: State, reversal: Reversal, timeline: Timeline, current: File | None, period: Period
) -> Reversal:
    """Put a file in the way, unless the changes that have to stay have left nothing to keep."""
    first = timeline.first
    assert first is not None, "there are changes"
    changed_by = timeline.conflict.author if timeline.conflict else b""
    changed = reversal._replace(verdict=UndoVerdict.CHANGED, changed_by=changed_by)
    is_all_known = len(timeline.detours) <= DETOURS_MAX and not has_gap_after(state, reversal.name, first)
    if period.query.is_strict or not is_all_known or _has_changed_meanwhile(timeline, current):
        return changed
    assumed = []
    for detour in reversed(timeline.detours):
        condition = condition_for(state, reversal.name, detour, first, period)
        if condition is None:
            is_interleaved = changed.is_interleaved and detour.following is not None
            return changed._replace(changed_by=detour.first.author, is_interleaved=is_interleaved)
        if condition != HARMLESS:
            assumed.append(condition)
    rename = timeline.last_rename
    # A moved file that was taken back and restored has a new identity, but is still the only copy.
    if rename is not None and current is not None and timeline.detours[0].last.began.version > rename.began.version:
        reversal = reversal._replace(is_only_copy=True)
    if assumed:
        return reversal._replace(assumed_copies=tuple(assumed), changed_by=changed_by)
    return reversal._replace(is_interleaved=False)


def _bringing_back(
    state: State, reversal: Reversal, earlier: Earlier, current: File | None, timeline: Timeline, period: Period
) -> Reversal:
    """Complete the reversal of a file that existed."""
    name = reversal.name
    reversal = reversal._replace(earlier=earlier.file.version)
    if earlier.row is None:
        reversal = reversal._replace(needs_upload=True, uploaded_bytes=earlier.file.size)
    had_deadline = _had_deadline(state, earlier, timeline, period)
    may_have_been_permanent = had_deadline is not _Deadline.YES
    may_have_had_deadline = had_deadline is not _Deadline.NO
    last_ttl = _ttl_in_history(state, earlier, timeline)
    if current is None and not period.query.is_strict:
        reversal = reversal._replace(ttl_seconds=last_ttl)
    if current is not None:
        reversal = _compared(state, reversal, earlier, current, timeline)
        if reversal.verdict is UndoVerdict.SAME:
            return reversal._replace(may_gain_expiry=bool(current.deadline_us) and may_have_been_permanent)
        may_set_attributes = reversal.needs_upload and not period.query.is_strict
        if may_set_attributes and (changes := access_changes(state, name, earlier, current)):
            reversal = reversal._replace(needs_upload=False, uploaded_bytes=0, attribute_changes=changes)
    if _stays_expired(visible_tables(state, name, period), name, earlier, timeline, had_deadline):
        return reversal._replace(verdict=UndoVerdict.EXPIRED)
    if current is not None:
        if current.deadline_us:
            return reversal._replace(may_gain_expiry=may_have_been_permanent)
        if earlier.row is None:  # The history rarely knows, and a note for every file would be noise.
            return reversal._replace(may_lose_expiry=had_deadline is _Deadline.YES or bool(last_ttl))
        return reversal._replace(may_lose_expiry=may_have_had_deadline)
    reversal = reversal._replace(may_clash=_has_namesake(state, name))
    if reversal.ttl_seconds:
        return reversal._replace(may_gain_expiry=may_have_been_permanent)
    if earlier.row is None:
        return reversal._replace(may_lose_expiry=may_have_had_deadline)
    if had_deadline is _Deadline.UNKNOWN and not state.table_with(name, earlier.row.id).exptime_of(earlier.row):
        return reversal._replace(may_lose_expiry=True)
    if had_deadline is _Deadline.UNKNOWN:
        return reversal._replace(may_gain_expiry=True)
    return reversal._replace(drops_ttl=had_deadline is _Deadline.NO and earlier.row.ttl_seconds != FOREVER)


def _compared(state: State, reversal: Reversal, earlier: Earlier, current: File, timeline: Timeline) -> Reversal:
    """Note whether a file already has its earlier state."""
    may_be_undo = _has_conflict(timeline, current)
    likeness = compare(state, reversal.name, earlier, Earlier(current, None), may_be_undo=may_be_undo)
    if likeness is Likeness.SAME:
        return reversal._replace(verdict=UndoVerdict.SAME)
    return reversal._replace(may_be_same=likeness is Likeness.UNREAD)


# Expiry


def _had_deadline(state: State, earlier: Earlier, timeline: Timeline, period: Period) -> _Deadline:
    assert timeline.first is not None, "there are changes"
    row = earlier.row
    if row is None:
        if state.history.replaced.deadline_us(timeline.first.change) == 0:
            return _Deadline.NO
        # A touch leaves no trace in the history, so only the deadline of the write counts, and not its absence.
        return _Deadline.YES if earlier.file.deadline_us else _Deadline.UNKNOWN
    origin = Origin(*earlier.file.origin)
    if row.ttl_seconds == FOREVER:
        removed = Instant(origin.permanent_since, origin.permanent_set_us)
        was_removed_in_period = bool(origin.permanent_since) and not period.begins_after(removed)
        return _Deadline.UNKNOWN if was_removed_in_period else _Deadline.NO
    if row.ttl_seconds == UNRECORDED or origin.deadline_undated:
        return _Deadline.UNKNOWN
    if not origin.deadline_since or period.begins_after(Instant(origin.deadline_since, origin.deadline_set_us)):
        return _Deadline.YES
    # A touch in the period has set the deadline. It has no author, so only its expiry shows that it was the mistake.
    return _Deadline.NO if timeline.first.is_expiry else _Deadline.UNKNOWN


def _ttl_in_history(state: State, earlier: Earlier, timeline: Timeline) -> int:
    """Return the TTL that a retention rule would have recorded for a version that only the history has; or else 0.

    The TTL of the version's write is no substitute, because a touch may have made the file permanent since.
    """
    end = timeline.first
    assert end is not None, "there are changes"
    if earlier.row is not None:
        return 0
    if end.is_expiry and earlier.file.modified_us:
        return lifetime_of(earlier.file, end.began.date_us)
    history = state.history
    deadline_us = history.replaced.deadline_us(end.change)
    return remaining_seconds(deadline_us, history.change(end.change).clock_us) if deadline_us else 0


def _stays_expired(
    tables: Sequence[VersionTable], name: Name, earlier: Earlier, timeline: Timeline, had_deadline: _Deadline
) -> bool:
    """Return whether the earlier version has expired, or would have by now, through a deadline that it already had."""
    if earlier.row is not None:
        is_permanent = had_deadline is _Deadline.NO or earlier.row.ttl_seconds == FOREVER
        return not is_permanent and EXPIRED_MARK in _removal_after(tables, name, earlier.file.version)
    removal = timeline.removal
    return removal is not None and removal.is_expiry and (removal is timeline.first or had_deadline is _Deadline.YES)


def _removal_after(tables: Sequence[VersionTable], name: Name, version: int) -> Attributes:
    """Return the attributes of a file's first tombstone after a version, whether a rule or the safety net has it."""
    tombstones = filter(None, (table.index.next_of(name, version, TOMBSTONE) for table in tables))
    first = min(tombstones, key=attrgetter("id"), default=None)
    return () if first is None else first.attributes


# Renames


def _is_only_copy(state: State, current: File, timeline: Timeline, period: Period) -> bool:
    """Return whether the changes have moved a file here, other than one that they have created in the same folder."""
    rename = timeline.last_rename
    if rename is None or current.identity >= rename.began.version:
        return False
    name = period.query.name
    is_save = period.query.is_prefix or (timeline.first is not None and timeline.first.before != 0)
    created_as = _name_if_created_by_changes(state, current, period)
    return not (is_save and created_as is not None and created_as.startswith(up_to_slash(name)))


def _name_if_created_by_changes(state: State, file: File, period: Period) -> Name | None:
    """Return a renamed file's first name, if it is known to be part of the mistake like an editor's temporary file."""
    history = state.history
    if history.limit_bytes and file.identity >= history.first_version:
        event = history.change(file.identity)
        return event.name if period.includes(instant_of(history, event), event.client) else None
    for table in state.version_tables:
        for _, name in table.former_names.renamed.by_identity.get(file.identity, ())[:1]:
            row = table.find(name, file.identity) if table in visible_tables(state, name, period) else None
            if row is not None and period.includes(row.began, row.client):
                return name
    return None


def _has_namesake(state: State, name: Name) -> bool:
    """Return whether a folder has a file's name, or a file has the name of one of its folders."""
    table = state.table
    if not name.endswith(b"/") and next(table.names_with(name + b"/"), None) is not None:
        return True
    end = name.find(b"/")
    while end >= 0:
        if name[:end] in table.files:
            return True
        end = name.find(b"/", end + 1)
    return False
