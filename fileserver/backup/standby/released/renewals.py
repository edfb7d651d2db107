"""Finds TTLs that others have renewed in the target while no watch was connected.

A renewal leaves neither a version nor an author, and a stamp can't record it without creating a kept version. But each
history has the deadline with which a version was written. If the original still has that deadline, the sender has
changed the copy's only to match it. From then on, only an outage moves them apart: it postpones all of that cluster's
deadlines by its duration.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from fileserver.backup.standby.comparing import LATE_US_MAX
from fileserver.backup.standby.released.past import HistoryReader
from fileserver.backup.standby.released.stamps import StampedInventory
from fileserver.model.files import MICROSECONDS, Name

_CHANGE_US_MIN: Final = 60 * MICROSECONDS
"""Less may be due to slow requests, or to clocks that drift."""


async def foreign_renewals(
    names: Iterable[Name],
    originals: StampedInventory,
    copies: StampedInventory,
    source_past: HistoryReader,
    target_past: HistoryReader,
) -> set[Name]:
    """Return those of the files whose copies certainly got their deadlines from somebody else."""
    suspects = {name for name in names if _has_other_deadline(name, originals, copies)}
    source_renewals = await _renewals(suspects, originals, source_past)
    suspects = {name for name, is_renewed in source_renewals.items() if not is_renewed}
    target_renewals = await _renewals(suspects, copies, target_past)
    suspects = {name for name, is_renewed in target_renewals.items() if is_renewed}
    if not suspects:
        return set()
    source_down_us = await source_past.downtimes_us({name: originals.files[name] for name in suspects})
    target_down_us = await target_past.downtimes_us({name: copies.files[name] for name in suspects})
    foreign = set()
    for name in source_down_us.keys() & target_down_us.keys():
        later_us = copies.files[name].deadline_us - originals.files[name].deadline_us
        explained_us = target_down_us[name] if later_us > 0 else source_down_us[name]
        if abs(later_us) > explained_us + _CHANGE_US_MIN:
            foreign.add(name)
    return foreign


async def _renewals(names: Iterable[Name], inventory: StampedInventory, past: HistoryReader) -> dict[Name, bool]:
    """Return whether each file's deadline has changed since it was written, if the history knows that."""
    written = await past.initial_deadlines({name: inventory.files[name] for name in names})
    return {name: abs(it - inventory.files[name].deadline_us) > LATE_US_MAX for name, it in written.items()}


def _has_other_deadline(name: Name, originals: StampedInventory, copies: StampedInventory) -> bool:
    original = originals.files.get(name)
    stamp = copies.stamps.get(name)
    if original is None or stamp is None or stamp.original_version != original.version:
        return False
    copy = copies.files[name]
    if not (original.deadline_us and copy.deadline_us):
        return False
    return abs(copy.deadline_us - original.deadline_us) > _CHANGE_US_MIN
