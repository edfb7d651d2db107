"""Decides whether the changes that an undo has to keep have left anything to keep.

The store doesn't record that a change was an undo, so this compares states. A `Detour` is harmless in two cases:

* It ends in the state to which the undo returns. The mistake was taken back before, and has been repeated since.
* It ends in the state in which it began, so it has been taken back itself. That only counts if the last step was made
  by the user who now undoes. Anybody else may have chosen that state on purpose, even the author of the mistake.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from fileserver.model.attributes.metadata import after_overwrite
from fileserver.model.attributes.metadata_table import COPY, LASTING_ATTRIBUTES, attributes_after
from fileserver.model.content.contents import Content
from fileserver.model.files import Attributes, File, Name, merged_attributes
from fileserver.store.content.medium import is_equal
from fileserver.store.queries.undo.period import FileStep, Period
from fileserver.store.queries.undo.timeline import Detour
from fileserver.store.state import State
from fileserver.store.tables.history import search
from fileserver.store.tables.history.replaced import LOST_VERSION
from fileserver.store.tables.kept.row import KEPT, Row

HARMLESS: Final = ()


class Earlier(NamedTuple):
    """A version that a change has replaced."""

    file: File
    """A kept version lacks its content, which may take long to rebuild."""
    row: Row | None
    """None if only the history has the version."""


class Likeness(Enum):
    """Whether two versions agree in all that an undo restores."""

    SAME = auto()
    DIFFERENT = auto()
    UNREAD = auto()
    """The two states differ at most in content that the server would have to read from disk."""


def find_earlier(state: State, name: Name, step: FileStep, period: Period) -> Earlier | None:
    """Return the version that a change has replaced; None if there was none, or it is gone."""
    version = step.before
    if version in (0, LOST_VERSION):
        return None
    table = state.table_with(name, version) if period.sees_net(name) else state.kept
    row = table.find(name, version)
    if row is not None and row.flags & KEPT:
        return Earlier(row.file(), row)
    history = state.history
    if state.is_purged(name, version):
        return None
    among = range(step.change, step.change + 1)
    file = history.file(version) or search.replaced_file(history, name, version, among)
    if file is None or history.replaced[step.change].version != version:
        return None
    return Earlier(history.replaced.with_details(file, step.change), None)


def compare(state: State, name: Name, earlier: Earlier, later: Earlier, *, may_be_undo: bool) -> Likeness:
    """Compare two versions of a file. With ``may_be_undo``, the later one may have been uploaded by an undo."""
    old = earlier.file
    new = later.file
    has_same_attributes = _restorable(old.attributes) == _restorable(new.attributes)
    if not has_same_attributes and earlier.row is None and may_be_undo:  # An upload preserves the owner and the mode.
        preserved = after_overwrite(name, new.attributes, old.attributes)
        has_same_attributes = _restorable(preserved) == _restorable(new.attributes)
    if not has_same_attributes or old.size != new.size:
        return Likeness.DIFFERENT
    left = _content_of(state, earlier)
    right = _content_of(state, later)
    if is_equal(left, right):
        return Likeness.SAME
    return Likeness.DIFFERENT if type(left) is type(right) is bytes else Likeness.UNREAD


def access_changes(state: State, name: Name, earlier: Earlier, current: File) -> Attributes:
    """Return the attributes to set if a file has gained a mode or an owner, and nothing but those has changed."""
    old = dict(earlier.file.attributes)
    if not any(key in LASTING_ATTRIBUTES and key not in old for key, _ in current.attributes):
        return ()
    changes = tuple((key, old.get(key, "")) for key in sorted(LASTING_ATTRIBUTES))
    restored = current._replace(attributes=merged_attributes(current.attributes, changes))
    likeness = compare(state, name, earlier, Earlier(restored, None), may_be_undo=False)
    return changes if likeness is Likeness.SAME else ()


def _content_of(state: State, version: Earlier) -> Content:
    row = version.row
    return version.file.content if row is None else state.table_with(row.name, row.id).file_of(row).content


def _restorable(attributes: Attributes) -> Attributes:
    return attributes_after(COPY, attributes)


def condition_for(state: State, name: Name, detour: Detour, first: FileStep, period: Period) -> tuple[int, ...] | None:
    """Return None if a detour has to stay, `HARMLESS`, or an entry for `Reversal.assumed_copies`."""
    last = detour.last
    origins = [first] if detour.following is not None else []  # Otherwise the file simply needs nothing.
    undoer = period.query.undoer or b""
    if last.author == undoer and last.began.version != detour.first.began.version:
        origins.append(detour.departure)
    if not last.after:
        return HARMLESS if any(not each.before for each in origins) else None
    end = _end_of(state, name, detour, period)
    if end is None:
        return None
    unread = []
    for earlier in filter(None, (find_earlier(state, name, each, period) for each in origins)):
        likeness = compare(state, name, earlier, end, may_be_undo=True)
        if likeness is Likeness.SAME:
            return HARMLESS
        if likeness is Likeness.UNREAD:
            unread.append(earlier.file.version)
    return (last.after, *unread) if unread else None


def _end_of(state: State, name: Name, detour: Detour, period: Period) -> Earlier | None:
    """Return the version that a detour has left. The caller has checked that the timeline ends with the current one."""
    if detour.following is not None:
        return find_earlier(state, name, detour.following, period)
    current = state.table.get(name)
    assert current is not None, "the last step has left a file"
    return Earlier(current, None)
