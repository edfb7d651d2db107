"""The invariants of the history."""

from __future__ import annotations

from itertools import accumulate

from fileserver.model.content.contents import (
    is_small,
    pieces_of,
    size_of,
)
from fileserver.store.invariants.violation import require, require_equal, require_same_entries, require_same_order
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.lineages import PIECE_BYTES_MIN, LineageTable
from fileserver.store.tables.history.slots import OneChange


def check_history(history: History) -> None:
    """Check the boundaries, the use of each budget, and the indexes."""
    _check_slots(history)
    _check_replaced(history)
    _check_lineages(history.lineages)
    for number, lineage in history.lineages.by_number.items():
        require(lineage.last_version >= history.first_with_content, f"lineage {number} outlasts its last change")
    bounds = history.transactions.bounds
    require_same_order("the bounds of transactions", bounds, sorted(set(bounds)))
    _check_index(history)


def _check_slots(history: History) -> None:
    slots = list(history.slots())
    lengths = [1 if isinstance(slot, OneChange) else len(slot.names) for slot in slots]
    starts = accumulate(lengths, initial=history.first_version)
    require_same_order("the versions of the history's slots", [*history.starts, history.next_version], starts)
    require_equal("the first change with content", history.first_with_content, history.start_of(history.emptied_slots))
    charged_bytes = sum(slot.charged_bytes() for slot in slots[history.emptied_slots :])
    require_equal("the bytes of the history's slots", history.slots_bytes, charged_bytes)


def _check_replaced(history: History) -> None:
    replaced = history.replaced
    require_equal("the start of the replaced versions", replaced.first_change, history.first_version)
    count = history.next_version - history.first_version
    require_equal("the number of replaced versions", len(replaced._contents), count)
    held = range(history.first_with_content, history.next_version)
    _, contents, _, attributes = replaced.columns(held)
    size_bytes = sum(size_of(content) for content in contents if content) + sum(map(len, attributes))
    require_equal("the replaced bytes", replaced.size_bytes, size_bytes)
    require(all(change in held for change in replaced.in_lineages), "an emptied slot refers to a lineage")


def _check_lineages(table: LineageTable) -> None:
    small_bytes = large_bytes = edited_bytes = 0
    ended_large = []
    edited = []
    predecessors = {}
    for number, lineage in table.by_number.items():
        require(number <= table.last_number, f"the number of lineage {number} would be used again")
        if lineage.successor:
            edited_bytes += lineage.own_bytes
            edited.append((lineage.last_version, number))
            predecessors[lineage.successor] = number
        elif is_small(lineage.content):
            small_bytes += lineage.end - lineage.start
        elif lineage.name is None:
            large_bytes += max(lineage.end, PIECE_BYTES_MIN * len(pieces_of(lineage.content)))
            ended_large.append((lineage.last_version, number))
    require_equal("the bytes of small lineages", table.small_bytes, small_bytes)
    require_equal("the bytes of large lineages", table.large_bytes, large_bytes)
    require_equal("the bytes of edited lineages", table.edited_bytes, edited_bytes)
    require_same_order("the queue of large lineages", table.ended_large, sorted(ended_large))
    require_same_order("the queue of edited lineages", table.edited, sorted(edited))
    require_same_entries("the predecessors of lineages", table.predecessors, predecessors)
    current = {lineage.name: number for number, lineage in table.by_number.items() if lineage.name is not None}
    require_same_entries("the lineages of files", table.current, current)


def _check_index(history: History) -> None:
    """Check the sorted chunks, except for changes that have been forgotten since."""
    known = range(history.first_version, history.next_version)
    for start, (names, positions) in history.index._chunks.items():
        require_same_order("the order of the history's index", names, sorted(names))
        indexed = {start + at: name for at, name in zip(positions, names, strict=True) if start + at in known}
        changes = history.changes(start, start + len(names))
        require_same_entries("the history's index", indexed, {event.version: event.name for event in changes})
