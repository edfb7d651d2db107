"""Finds TTLs that others have renewed in the target while no watch was connected.

A renewal leaves neither a version nor an author, and a stamp can't record it without creating a kept version. But each
history has the deadline with which a version was written. If the original still has that deadline, and the copy was
written with it too, the sender had no reason to change it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from fileserver.backup.standby.comparing import LATE_US_MAX
from fileserver.backup.standby.past import HistoryReader
from fileserver.backup.standby.reading import Inventory
from fileserver.model.files import MICROSECONDS, Name

_CHANGE_US_MIN: Final = 60 * MICROSECONDS
"""The sender also corrects deadlines after an outage, so restarting one cluster and then the other may explain less."""


async def foreign_renewals(
    names: Iterable[Name],
    originals: Inventory,
    copies: Inventory,
    source_past: HistoryReader,
    target_past: HistoryReader,
) -> set[Name]:
    """Return those of the files whose copies certainly got their deadlines from somebody else."""
    suspects = {name for name in names if _has_other_deadline(name, originals, copies)}
    for inventory, past in ((originals, source_past), (copies, target_past)):
        written = await past.initial_deadlines({name: inventory.files[name] for name in suspects})
        suspects = {
            name
            for name, deadline_us in written.items()
            if abs(deadline_us - originals.files[name].deadline_us) <= LATE_US_MAX
        }
    return suspects


def _has_other_deadline(name: Name, originals: Inventory, copies: Inventory) -> bool:
    original = originals.files.get(name)
    stamp = copies.stamps.get(name)
    if original is None or stamp is None or stamp.original_version != original.version:
        return False
    copy = copies.files[name]
    if not (original.deadline_us and copy.deadline_us):
        return False
    return abs(copy.deadline_us - original.deadline_us) > _CHANGE_US_MIN
