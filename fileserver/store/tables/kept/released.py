"""What the rows recorded before cluster version 8. They kept locks like data, and knew nothing of deadlines."""

from __future__ import annotations

import attrs

from fileserver.model.keeping.kept import KeepRule
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.row_index import RowIndex


def without_deadlines(change: FileChange, _rule: KeepRule, _index: RowIndex) -> FileChange:
    """Return a change as if its files were permanent."""
    old = change.old and change.old._replace(deadline_us=0)
    new = change.new and change.new._replace(deadline_us=0)
    return attrs.evolve(change, old=old, new=new)
