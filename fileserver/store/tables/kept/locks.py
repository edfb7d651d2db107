"""Leaves locks out of the kept versions. Waiters' files and announcements count as locks.

Whether a version is kept is decided when it is written: a lock gets no row. A version that has a row is always kept,
so no later change can destroy it. To the rows, a name with a lock looks like a name without a file. The
version that a lock replaces is kept with all its content, and gets its tombstone when the lock is released.
"""

from __future__ import annotations

import attrs

from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.locks.lock_marks import is_lock
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.row import KEPT
from fileserver.store.tables.kept.row_index import RowIndex


def is_unkept_lock(index: RowIndex, name: Name, file: File) -> bool:
    """Return whether a current file is a lock without a row. One from before cluster version 8 has a row."""
    if not is_lock(file):
        return False
    last = index.last_of(name)
    return last is None or last.version != file.version


def without_locks(change: FileChange, rule: KeepRule, index: RowIndex) -> FileChange | None:
    """Return a change as the rows see it; None if it concerns only locks."""
    if not (change.old and is_lock(change.old)) and not (change.new and is_lock(change.new)):
        return change  # Every expiry under a rule comes here.
    name = change.name
    old = change.old
    new = change.new
    replaces_lock = old is not None and is_unkept_lock(index, name, old)
    writes_lock = new is not None and is_lock(new)
    if replaces_lock:
        old = None
    elif not writes_lock or change.only_times:
        return change
    if writes_lock:
        if old is None:
            return None
        new = None
    releases_lock = change.new is None
    if releases_lock and not _lacks_tombstone(name, rule, index):
        return None
    # Only one of the two versions has a row, so it can't share its content or its row with the other.
    whole = attrs.evolve(change, is_append=False, delta=None, only_times=False)
    return attrs.evolve(whole, old=old, new=new, writes_lock=writes_lock, releases_lock=releases_lock)


def _lacks_tombstone(name: Name, rule: KeepRule, index: RowIndex) -> bool:
    last = index.last_of(name)
    return rule.state is RuleState.KEEPING and last is not None and last.flags & KEPT != 0
