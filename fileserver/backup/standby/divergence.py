"""Decides which differences are the work of other clients in the target, given the records of both clusters.

The source has records of its own after a *reverse copy*, which brought the target's files there to switch back.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final

from fileserver.backup.standby.comparing import Pair, WrongSource, looks_alike
from fileserver.backup.standby.reading import Inventory
from fileserver.model.copies.copy_records import CopyRecord, ForeignChange, innermost
from fileserver.model.files import File, Name, flags_of
from fileserver.model.locks.lock_marks import is_lock

COPY_BACK_OR_DISCARD: Final = (
    "to keep the standby's files, copy them back; to discard its changes, "
    "run copy --delete once without --follow, which asks or needs --yes (--check lists the differences)"
)


class Diverged(WrongSource):
    """The target may hold work that exists nowhere else."""

    def __init__(self, finding: str, name: Name = b"", advice: str = COPY_BACK_OR_DISCARD) -> None:
        self.finding: Final = finding
        self.name: Final = name
        super().__init__(f"{finding}, so the copy stops: {advice}")


class ChangedByOthers(Diverged):
    """The target's record has changes that the copy would undo. Their authors may yet undo them."""

    def __init__(self, finding: str, names: Sequence[Name]) -> None:
        self.names: Final = names
        super().__init__(finding, names[0])


def describe_change(name: Name, copies: Container[Name]) -> str:
    """Say what another client has done to a file."""
    verb = "changed" if name in copies else "deleted"
    return f"another client has {verb} {name.decode()} in the standby"


def _is_postponed(original: File, copy: File) -> bool:
    has_same_data = original.content == copy.content and flags_of(original.attributes) == flags_of(copy.attributes)
    expires_later = 0 < copy.deadline_us < original.deadline_us
    return has_same_data and expires_later and looks_alike(original, copy, needs_date=False)


class Differences:
    """The data that differs between two inventories."""

    def __init__(self, pair: Pair, originals: Inventory, copies: Inventory, reverse: Sequence[CopyRecord]) -> None:
        """``reverse`` are the source's records of copies from the target, as read before the ``originals``."""
        self._originals: Final = originals
        self._copies: Final = copies
        self._reverse: Final = reverse
        extra = copies.files.keys() - originals.files.keys()
        unequal = pair.differences(originals.files, copies.files).keys() | extra
        self.names: Final = sorted(filter(self._is_data, unequal))

    def _is_data(self, name: Name) -> bool:
        sides = (self._originals.files, self._copies.files)
        return any(name in files and not is_lock(files[name]) for files in sides)

    def refuse_foreign(self, record: CopyRecord) -> None:
        """Raise ChangedByOthers if any difference is `foreign`."""
        names = self.foreign(record)
        if not names:
            return
        certain = {change.name for change in record.changes}
        certain.update(name for name, copy in self._copies.files.items() if copy.version > record.clean_version)
        names.sort(key=lambda name: name not in certain)
        if names[0] in certain:
            raise ChangedByOthers(describe_change(names[0], self._copies.files), names)
        finding = f"other clients have changed too many files in the standby to list, and {names[0].decode()} differs"
        raise ChangedByOthers(finding, names)

    def foreign(self, record: CopyRecord) -> list[Name]:
        """Return the files that differ because of the changes in one of the target's records, or may do so."""
        if not record.has_foreign_changes:
            return []
        if record.overflow_tick:
            suspects = self._unnamed_suspects(record)
        else:
            differing = {*self.names}
            suspects = [change for change in record.changes if change.name in differing]
        return sorted(change.name for change in suspects if self._would_be_undone(change))

    def _unnamed_suspects(self, record: CopyRecord) -> list[ForeignChange]:
        """Return the changes that an overflowed record may have dropped."""
        names = {name for name in self.names if name.startswith(record.prefix)}
        if record.are_copies_intact:
            names -= {name for name, copy in self._copies.files.items() if copy.version <= record.clean_version}
        return [ForeignChange(name, record.overflow_tick, is_new=record.are_copies_intact) for name in names]

    def _would_be_undone(self, change: ForeignChange) -> bool:
        is_deleted = change.name not in self._copies.files
        reverse = innermost(self._reverse, change.name)
        if reverse is None:
            return not (change.is_new and is_deleted)
        if change.tick > reverse.progress.tick:
            return True
        if not is_deleted:
            return False
        # The source has received everything but deletions if the reverse copy ran without --delete.
        original = self._originals.files[change.name]
        return original.version <= reverse.clean_version and not original.deadline_us

    def postponed(self, record: CopyRecord) -> set[Name]:
        """Return the untouched copies that differ only in expiring before their originals, as after a restore."""
        if record.overflow_tick:
            return set()
        untouched = {*self.names} - {change.name for change in record.changes}
        shared = untouched & self._originals.files.keys() & self._copies.files.keys()
        return {name for name in shared if _is_postponed(self._originals.files[name], self._copies.files[name])}

    def unreceived(self) -> list[Name]:
        """Return the changes that never reached the source while that was the target's standby.

        A main cluster has no record before the first reverse copy, so the source's has to explain each difference.
        """
        named = {record.prefix: {each.name: each for each in record.changes} for record in self._reverse}
        unreceived = []
        for name in self.names:
            record = innermost(self._reverse, name)
            if record is not None and not self._is_explained(name, record, named[record.prefix].get(name)):
                unreceived.append(name)
        return unreceived

    def _is_explained(self, name: Name, record: CopyRecord, change: ForeignChange | None) -> bool:
        """Return whether a file differs only because it has changed in the former standby, or through expiry."""
        original = self._originals.files.get(name)
        copy = self._copies.files.get(name)
        if copy is None:
            assert original is not None, "the file differs"
            is_new = original.version > record.clean_version and record.overflow_tick > 0
            if change is not None:
                is_new = change.is_new
            return is_new or original.deadline_us > 0
        if copy.version > record.progress.version:
            return False
        if change is not None:
            return True
        if original is None:
            return record.overflow_tick > 0 or copy.deadline_us > 0
        if record.overflow_tick and original.version > record.clean_version:
            return True
        # An outage postpones all deadlines of a cluster.
        both_expire = original.deadline_us > 0 and copy.deadline_us > 0
        return both_expire and original.content == copy.content and looks_alike(original, copy, needs_date=False)
