"""Drops content from the history on request: for a purge, or to free space after a deletion.

A version's content can be in two places: with the change that wrote it, and with the change that replaced it. Both
have to drop it. The changes themselves stay, so the history still has no gaps.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Container, Sequence
from functools import partial
from itertools import filterfalse, groupby

from fileserver.model.content.contents import size_of
from fileserver.model.events import EventKind
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.replaced import LOST_VERSION, Replaced
from fileserver.store.tables.history.slots import OneChange, as_slot

# Purges. ``now`` is the store's version after the purge.


def hide(history: History, version: int, until: int) -> None:
    """Hide a version that the change ``until`` replaced. Its content stays."""
    if history.limit_bytes and until >= history.first_with_content:
        history.purged[version] = history.next_version


def drop(history: History, changes: Sequence[int], current: Container[int], versions: range, now: int) -> None:
    """Drop what these changes wrote, unless it is ``current``, and those of the ``versions`` that they replaced."""
    for next_place, in_slot in groupby(changes, partial(bisect_right, history.starts)):
        _drop_in_slot(history, next_place - 1, [*in_slot], current, versions, now)


def _drop_in_slot(
    history: History, place: int, changes: list[int], current: Container[int], versions: range, now: int
) -> None:
    slot = as_slot(history.stored_slots[place])
    first = history.starts[place]
    if isinstance(slot, OneChange):
        if first not in current:
            _drop_written(history, first, now)
        if history.replaced[first].version in versions:
            drop_replaced(history, first, now)
        return
    contents = [*(slot.contents or ())]  # A run has no lineages, and is rebuilt only once.
    for change in filterfalse(current.__contains__, changes):
        if slot.sizes[change - first]:
            contents[change - first] = None
        else:
            _drop_written(history, change, now)
    history.stored_slots[place] = slot.with_contents(tuple(contents))
    history.replaced.erase(changes, versions)


def _drop_written(history: History, change: int, now: int) -> None:
    if lineage := history.lineage_of(change):
        _drop_lineage(history, lineage, change, now)
        return
    content = history.content(change)
    if content:
        _forget_write(history, change)
    elif content is not None:
        # Missing content would end the watches that reach this change. An empty file holds no secret, so only hide it.
        history.purged[change] = history.next_version


def drop_replaced(history: History, change: int, now: int) -> None:
    """Drop what a change has replaced for a purge at the version ``now``."""
    old = history.replaced[change]
    history.replaced[change] = Replaced(LOST_VERSION if old.version else 0, None if old.content is None else b"")
    lineage, _ = history.replaced.in_lineages.get(change, (0, 0))
    _drop_lineage(history, lineage, old.version, now)


def _drop_lineage(history: History, number: int, version: int, now: int) -> None:
    """Drop the lineage of a purged version. If a current file had the same bytes, only hide that version."""
    lineage = history.lineages.by_number.get(number)
    if lineage is not None and lineage.name is None and lineage.last_version <= now:
        history.lineages.remove(number)
    elif lineage is not None:
        history.purged[version] = history.next_version


# Deletions


def deleted_bytes(history: History, change: int) -> int:
    """Return the size of the small content that is held because a change has replaced or removed it."""
    return size_of(history.replaced[change].content or b"")


def forget_deleted(history: History, first_version: int, last_version: int) -> None:
    """Drop the small content that the deletions among these changes have removed."""
    for event in history.changes(max(first_version, history.first_with_content), last_version + 1):
        if event.kind is EventKind.DELETE and deleted_bytes(history, event.version):
            version = history.replaced[event.version].version
            history.replaced[event.version] = Replaced(version, b"")
            history.replaced.in_lineages[event.version] = 0, 0  # No lineage has this number.
            if lineage := history.lineage_of(version):
                history.lineages.remove(lineage)
            elif version >= history.first_with_content:
                _forget_write(history, version)


def _forget_write(history: History, version: int) -> None:
    slot, at = history.slot_of(version)
    erased = slot.without_content(at)
    history.stored_slots[history.place_of(version)] = erased
    history.slots_bytes += as_slot(erased).charged_bytes() - slot.charged_bytes()
