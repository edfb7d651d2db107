"""Finds the differences between two clusters. Content is equal only if its digests are, whatever the attributes say."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from fileserver.backup.batches import naming
from fileserver.backup.standby.reading import Inventory, Side
from fileserver.client.session import Session
from fileserver.model.attributes.metadata import parse_mtime
from fileserver.model.copies.copy_records import CopyRecord
from fileserver.model.files import FLAGS_ATTRIBUTE, MICROSECONDS, MTIME_ATTRIBUTE, File, Name, flags_of
from fileserver.model.locks.lock_marks import is_lock, without_mark

ABSENT: Final = File(version=0, deadline_us=0, size=0, content=b"")
"""Stands for an original that doesn't exist. No real file has version 0."""
EXPIRED: Final = File(version=0, deadline_us=1, size=0, content=b"")
"""Like `ABSENT`, but the copy has to go even if nothing is deleted."""
TARGET: Final = "--to (see QUINTET_TO_USER and QUINTET_TO_TOKEN)"


class Tolerance(NamedTuple):
    """How long before and after its original a copy may seem to expire. Times to live are rounded up at each step."""

    early_us: int
    late_us: int
    allows_much_sooner: bool = False
    """Whether a copy that is nearly due may have only two thirds of its original's time left, or less."""


SENDING_TOLERANCE: Final = Tolerance(1_500_000, 2_500_000)
PASS_TOLERANCE: Final = Tolerance(1_500_000, 5_000_000)
"""A pass sees three roundings, and the time for sending."""
CHECK_TOLERANCE: Final = Tolerance(3_500_000, 7_000_000, allows_much_sooner=True)
"""``--check`` must accept whatever a pass has accepted, until it expires. Its listings round both TTLs anew."""


class WrongSource(Exception):
    """Copying from this source could destroy the only copy of the files. The text says what to do."""


def looks_alike(original: File, copy: File, *, needs_date: bool) -> bool:
    """Return whether size and attributes are equal, apart from flags and an ``mtime`` that a copy has added.

    With ``needs_date``, the copy must also have the original's date.
    """
    if is_lock(original) != is_lock(copy):
        return False
    ours = dict(without_mark(original.attributes))
    theirs = dict(without_mark(copy.attributes))
    ours[FLAGS_ATTRIBUTE] = theirs[FLAGS_ATTRIBUTE] = ""
    if MTIME_ATTRIBUTE not in ours:
        date = theirs.pop(MTIME_ATTRIBUTE, "")
        if needs_date and _mtime_us(date) != original.modified_us:
            return False
    elif MTIME_ATTRIBUTE not in theirs and _mtime_us(ours[MTIME_ATTRIBUTE]) == copy.modified_us:
        del ours[MTIME_ATTRIBUTE]  # The original was copied from there.
    return original.size == copy.size and ours == theirs


def _mtime_us(attribute: str) -> int:
    return (parse_mtime(attribute) or 0) // 1000


def expires_alike(original: File, copy: File, now_us: int, tolerance: Tolerance = SENDING_TOLERANCE) -> bool:
    """Return whether two files expire at about the same time."""
    if not (original.deadline_us and copy.deadline_us):
        return original.deadline_us == copy.deadline_us
    expires_much_sooner = original.exptime(now_us) >= 1.5 * copy.exptime(now_us)
    if expires_much_sooner and not tolerance.allows_much_sooner:
        return False
    return -tolerance.early_us <= copy.deadline_us - original.deadline_us <= tolerance.late_us


def is_due(file: File, now_us: int, tolerance: Tolerance = SENDING_TOLERANCE) -> bool:
    """Return whether a file may expire in one cluster while the other one still has it."""
    return 0 < file.deadline_us <= now_us + tolerance.late_us + MICROSECONDS


def is_transient(file: File, now_us: int, tolerance: Tolerance = SENDING_TOLERANCE) -> bool:
    """Return whether a file may differ. Locks aren't data, and two clusters never expire a file at the same time."""
    return is_lock(file) or is_due(file, now_us, tolerance)


def is_own_lock(file: File) -> bool:
    """Return whether a file is a lock that was acquired in the target. Only a lock that was copied has an mtime."""
    return is_lock(file) and MTIME_ATTRIBUTE not in dict(file.attributes)


def has_files(inventory: Inventory) -> bool:
    """Return whether there is anything but locks and empty folders, which even a new cluster soon has."""
    return any(not is_lock(file) and (file.size or not name.endswith(b"/")) for name, file in inventory.files.items())


class Pair:
    """The two clusters."""

    def __init__(self, source: Session, target: Session, prefix: Name, *, deletes: bool) -> None:
        self.source: Final = Side(source, prefix)
        self.target: Final = Side(target, prefix)
        self.prefix: Final = prefix
        self.deletes: Final = deletes
        self.checked_version = 0
        """The target's files up to this version have passed `refuse_swap`, or were sent from here."""
        self.has_followed = False
        """Whether this process has made the target a standby."""

    @property
    def clock_offset(self) -> float:
        """How many seconds the source's cluster clock was ahead of the target's at the last `refresh`."""
        return self.source.status.clock - self.target.status.clock

    async def refresh(self) -> None:
        """Get the status of both clusters. Raises WrongSource."""
        await self.source.refresh()
        self.require_same_source()
        with naming(TARGET):
            await self.target.refresh()
        if self.source.status.cluster_id and self.source.status.cluster_id == self.target.status.cluster_id:
            raise WrongSource("--to names the cluster to copy from: use --servers to name that")

    def require_same_source(self) -> None:
        """Raise WrongSource if anything that was read so far may have come from another cluster."""
        if self.source.session.servers.replacements:
            raise WrongSource(
                "the source has been replaced by another cluster, so the standby is left as it is: copy its files "
                "back, or run this command again if the new cluster has the right ones "
                "(--follow first needs one pass of copy --delete, which asks before it discards what only the "
                "standby has)"
            )

    async def inventories(self, who: str | None) -> tuple[Inventory, Inventory]:
        """Return the originals and the copies. If ``who`` names an option, the whole source has to be readable."""
        with naming(TARGET):
            copies = await self.target.inventory(self.prefix)
        originals = await self.source.inventory(self.prefix)
        if who:
            await self.source.require_all(who)
        self.require_same_source()
        return originals, copies

    async def compare(self, who: str | None) -> tuple[Inventory, Inventory]:
        """Return the `inventories`. Raises WrongSource if the clusters seem to be swapped.

        A source without files passes, so the caller has to look for files that are `emptied`.
        """
        originals, copies = await self.inventories(who)
        if has_files(originals):
            await self.refuse_swap(self._unchecked_extra(originals, copies))
        return originals, copies

    def _unchecked_extra(self, originals: Inventory, copies: Inventory) -> dict[Name, File]:
        """Return the files that only the target has, unless they are known to have come from the source."""
        source_id = self.source.cluster_id
        # An in-memory server has no id and restarts empty, so earlier checks prove nothing about it.
        checked_version = self.checked_version if source_id else 0
        extra = {}
        for name, copy in copies.files.items():
            is_from_source = bool(source_id) and copies.source_of(name) == source_id
            if name not in originals.files and copy.version > checked_version and not is_from_source:
                extra[name] = copy
        return extra

    async def emptied(self, originals: Inventory, copies: Inventory) -> list[Name]:
        """Return the files that would be deleted on the word of an empty source alone."""
        if not self.deletes or has_files(originals):
            return []
        extra = copies.files.keys() - originals.files.keys()
        if self.has_followed:  # The same source has answered all along, so it has deleted what it had sent.
            extra = {*self._unchecked_extra(originals, copies)}
        now_us = self.source.now_us()
        lasting = {name for name in extra if not is_transient(copies.files[name], now_us)}
        return sorted(lasting - await self.source.names_in_history()) if lasting else []

    async def describe(self, names: Collection[Name]) -> tuple[Inventory, Inventory]:
        """Return some originals and copies as they are now. Raises GoneError and NoSuchFileError if they change."""
        copies = await self.target.describe(await self.target.look_up(names))
        found = await self.source.look_up(names)
        originals = await self.source.describe({name: file for name, file in found.items() if name in copies.files})
        self.require_same_source()
        return originals._replace(files=found | originals.files), copies

    def reverse_among(self, source_records: Iterable[CopyRecord]) -> list[CopyRecord]:
        """Return those of the source's records that belong to copies from the target."""
        return [record for record in source_records if record.source_id == self.target.label]

    def differences(
        self,
        originals: Mapping[Name, File],
        copies: Mapping[Name, File],
        *,
        needs_date: bool = False,
        tolerance: Tolerance = PASS_TOLERANCE,
    ) -> dict[Name, File]:
        """Return the originals whose copies differ, and `ABSENT` for the files to delete."""
        now_us = self.source.now_us()
        wanted = {}
        for name, original in originals.items():
            copy = copies.get(name)
            is_equal = (
                copy is not None
                and original.content == copy.content
                and flags_of(original.attributes) == flags_of(copy.attributes)
                and looks_alike(original, copy, needs_date=needs_date)
                and expires_alike(original, copy, now_us, tolerance)
            )
            if not is_equal:
                wanted[name] = original
        if self.deletes:
            wanted |= {name: ABSENT for name in copies if name not in originals}
        return wanted

    async def refuse_swap(self, extra: Mapping[Name, File]) -> None:
        """Raise WrongSource if the ``extra`` files of the target suggest that the clusters were swapped.

        That is the case if those that never came from the source outnumber all the files in the source.
        """
        if not self.deletes:
            return
        foreign = {name for name, file in extra.items() if not is_lock(file)}
        if not foreign:
            return
        count = len(await self.source.listed(self.prefix, limit=len(foreign)))
        if count >= len(foreign):
            return
        # A file that appears in the source's history was deleted there, and isn't foreign.
        foreign -= await self.source.names_in_history()
        if count < len(foreign):
            raise WrongSource(
                f"--delete would remove {len(foreign):,} files that never came from the source, which has only "
                f"{count:,} and may be empty or new, so nothing is changed: check whether --servers and --to are "
                f"exchanged. Those files, such as {min(foreign).decode()}, may have no other copy; remove them with "
                "quintet-fs rm -r only if they aren't needed"
            )
