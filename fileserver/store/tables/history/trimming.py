"""Keeps the history within its budgets.

There are three budgets, so that neither a large upload nor a busy database displaces everybody's small files:

======  =====================================  ==============================  ============================
budget  what counts                            limit                           what is dropped first
======  =====================================  ==============================  ============================
large   large content that no file uses now    ``limit_bytes``                 the lineage that ended first
edited  what patches overwrote                 ``limit_bytes / EDITED_SHARE``  the lineage that ended first
small   the changes and their small content    ``limit_bytes``                 the oldest slot's content
======  =====================================  ==============================  ============================

The budget for edits also holds at most `EDITED_MAX` lineages.

The first two drop only content, and the changes stay. The third removes changes, in two stages. A slot is first
*emptied*: it loses its content, the versions that it replaced, and the lineages that no later change refers to. It is
*forgotten* later, once no change of its transaction is among the last ``changes_min`` changes. Otherwise the deletion
of a large folder would push itself out of a small history, and even a watch that is up to date would miss it.

Small replaced content has no budget of its own, because it is usually the content of an earlier change, which is
counted already. But deleting many old files adds much replaced content with cheap changes. So slots are also emptied
while the replaced content exceeds the small content by more than ``limit_bytes``. That applies only to slots older than
`GRACE_US`, or a large deletion would push itself out of the history before watchers had seen it.
"""

from __future__ import annotations

import sys
from itertools import takewhile
from typing import Final

from fileserver.store.tables.history.history import EDITED_SHARE, GRACE_US, History
from fileserver.store.tables.history.lineages import LineageTable
from fileserver.store.tables.history.slots import OneChange, as_slot

EDITED_MAX: Final = 20_000
"""How many edited lineages are held. One change can drop them all, which takes about 2 microseconds each."""
FORGOTTEN_SLOTS_MIN: Final = 256
"""Emptied slots are forgotten in groups of at least this size, because that moves all other slots."""
TRIMMED_AT_ONCE: Final = 500
"""The ``slots_max`` for callers that can pause."""
_UNLIMITED: Final = sys.maxsize


def trim(history: History, clock_us: int, last_version: int = 0, slots_max: int = _UNLIMITED) -> bool:
    """Drop what exceeds the budgets at this time. Call this after every batch, and at `next_trim_us`.

    Large content that was replaced or removed up to ``last_version`` is dropped even if it fits. Return False if more
    than ``slots_max`` slots or large lineages have to go, so that another call is needed.
    """
    limit_bytes = history.limit_bytes
    if not limit_bytes:
        history.restart(history.next_version)  # A snapshot may have brought changes from a time with a history.
        return True
    # A cheap test precedes each step, so that most batches make no further call.
    lineages = history.lineages
    if lineages.large_bytes and not trim_large(lineages, limit_bytes, last_version, slots_max):
        return False
    if lineages.edited_bytes:
        _trim_edited(lineages, limit_bytes // EDITED_SHARE)
    small_bytes = history.slots_bytes + lineages.small_bytes
    may_be_full = small_bytes > limit_bytes or history.replaced.size_bytes > limit_bytes
    if may_be_full and not _trim_small(history, clock_us, slots_max):
        return False
    if history.emptied_slots >= FORGOTTEN_SLOTS_MIN:
        _forget_emptied_slots(history)
    return True


def next_trim_us(history: History) -> int | None:
    """Return when the oldest slot must be emptied because of too much replaced content; None if that content fits."""
    excess_bytes = history.replaced.size_bytes - history.slots_bytes - history.lineages.small_bytes
    if excess_bytes <= history.limit_bytes:
        return None
    oldest = as_slot(history.stored_slots[history.emptied_slots])
    return oldest.clock_us + GRACE_US


# The three budgets


def trim_large(lineages: LineageTable, limit_bytes: int, last_version: int, count_max: int = _UNLIMITED) -> bool:
    """Drop the large lineages that ended first, down to a limit and at least up to a version.

    Return False if more than ``count_max`` have to go, so that another call is needed.
    """
    dropped = 0
    while lineages.large_bytes:
        ended_at, number = lineages.ended_large[0]
        if lineages.large_bytes <= limit_bytes and ended_at > last_version:
            break
        if dropped == count_max:
            return False
        lineages.remove(number)
        dropped += 1
    return True


def _trim_edited(lineages: LineageTable, limit_bytes: int) -> None:
    """Drop the edited lineages that ended first, down to a limit and to `EDITED_MAX`."""
    while lineages.edited_bytes > limit_bytes or len(lineages.edited) > EDITED_MAX:
        _, number = lineages.edited[0]
        lineages.remove(number)


def _trim_small(history: History, clock_us: int, slots_max: int) -> bool:
    """Empty the oldest slots until the rest fits. Return False if ``slots_max`` of them weren't enough."""
    emptied = 0
    while True:
        fits = history.slots_bytes + history.lineages.small_bytes <= history.limit_bytes
        if fits:
            due_us = next_trim_us(history)
            if due_us is None or clock_us < due_us:
                return True
        if emptied == slots_max:
            return False
        emptied += _empty_oldest_slots(history, slots_max - emptied)


# The two stages in which a slot leaves


def _empty_oldest_slots(history: History, slots_max: int) -> int:
    """Empty one slot, and more while the small content exceeds its budget. Return their number.

    What they replaced is released in one go, since a mass expiry leaves a slot for each file.
    """
    start = history.first_with_content
    emptied = 0
    while True:
        _empty_oldest_slot(history)
        emptied += 1
        fits = history.slots_bytes + history.lineages.small_bytes <= history.limit_bytes
        if fits or emptied == slots_max:
            break
    history.replaced.release(start, history.first_with_content)
    return emptied


def _empty_oldest_slot(history: History) -> None:
    """Move ``first_with_content`` past one slot, and release its content and its lineages."""
    place = history.emptied_slots
    slot = as_slot(history.stored_slots[place])
    start = history.first_with_content
    end = history.start_of(place + 1)

    history.stored_slots[place] = slot.without_content()
    history.slots_bytes -= slot.charged_bytes()
    history.emptied_slots += 1
    history.first_with_content = end
    assert end < history.next_version or not history.slots_bytes, "emptied slots cost nothing"

    if type(slot) is OneChange and slot.lineage:
        history.lineages.release(slot.lineage, start, slot.end)
    in_lineages = history.replaced.in_lineages
    if in_lineages:
        for change in filter(in_lineages.__contains__, range(start, end)):
            lineage, _ = in_lineages.pop(change)
            history.lineages.release(lineage, change)


def _forget_emptied_slots(history: History) -> None:
    """Move ``first_version`` past the emptied slots, except the transactions of the last ``changes_min`` changes."""
    needed_version = history.next_version - history.changes_min
    if history.remembers_whole_transactions:
        needed_version = history.transactions.start_of(needed_version)
    first_needed = history.place_of(needed_version)
    count = min(history.emptied_slots, first_needed)
    if count < FORGOTTEN_SLOTS_MIN:
        return
    del history.stored_slots[:count]
    del history.starts[:count]
    history.emptied_slots -= count
    history.first_version = history.start_of(0)

    history.index.drop_before(history.first_version)
    history.replaced.drop_before(history.first_version)
    history.transactions.drop_before(history.first_version)
    history.dates.drop_before(history.first_version)
    # Only changes from before a purge can reveal the purged version.
    purged = history.purged
    obsolete = list(takewhile(lambda version: purged[version] < history.first_version, purged))
    for version in obsolete:
        del purged[version]
