"""Decides whether others have changed the target, as they do after a failover.

A difference between the clusters doesn't say which of them changed. The `stamps` do:

* A file that is newer than the accepted version, and has no matching stamp, was written by somebody else.
* A missing file was deleted by somebody else if a checkpoint says that it had arrived. A deletion can take the latest
  checkpoint with it, so the histories of both clusters are consulted too.

Expiries and locks don't count. A target is accepted as it is only before its first copy, in either direction, and
if neither cluster was restored from the other.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import Final

from fileserver.backup.standby.comparing import ABSENT, Pair, looks_alike
from fileserver.backup.standby.divergence import Diverged, describe_change
from fileserver.backup.standby.planning import has_space_for_stamp
from fileserver.backup.standby.reading import Inventory, Side
from fileserver.backup.standby.released.past import HistoryReader
from fileserver.backup.standby.released.renewals import foreign_renewals
from fileserver.backup.standby.released.stamps import CopyCheckpoint, CopySeal, Ledger, Stamp, StampedInventory
from fileserver.client.selection.kinds import kind_of
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from fileserver.model.contents import bytes_of
from fileserver.model.digests import BLOCK_BYTES
from fileserver.model.events import Event, EventKind
from fileserver.model.files import MTIME_ATTRIBUTE, File, Name

_SAMPLED_FILES: Final = 100
"""If no current file carries a stamp, the earlier versions of this many are searched for one."""
_LIFECYCLE: Final = b"lifecycle"
"""The author of the deletions that lifecycle rules cause."""
_REMOVALS: Final = (EventKind.DELETE, EventKind.EXPIRE)


async def refuse_foreign_changes(
    pair: Pair, ledger: Ledger, names: Collection[Name], amended: Collection[Name]
) -> None:
    """Raise Diverged if others have changed one of these files. They are known to have touched the ``amended`` ones."""
    originals, copies = await pair.describe(names)
    if changed := await Review(pair, ledger, originals, copies).foreign_changes(amended, limit=1):
        raise _changed_by_others(changed[0], copies.files)


def _changed_by_others(name: Name, copies: Collection[Name]) -> Diverged:
    return Diverged(describe_change(name, copies), name)


async def _has_filled(side: Side, other: Side) -> bool:
    """Return whether a cluster's status lists the other one as a standby that has received all of the prefix."""
    await side.refresh()  # At the last refresh, the server may still have been replaying its log.
    filled = [it for it in side.status.standbys if it.cluster_id == other.cluster_id and it.version is not None]
    return any(side.prefix.startswith(it.prefix.encode()) for it in filled)


class Checkpoints:
    """The latest checkpoint for each prefix that was copied from one cluster."""

    def __init__(self, inventory: StampedInventory, source_id: str) -> None:
        self.by_prefix: Final[dict[Name, CopyCheckpoint]] = {}
        for name, stamp in inventory.stamps.items():
            prefix = stamp.prefix_in(name)
            if stamp.source_id == source_id and prefix is not None:
                self.by_prefix[prefix] = max(stamp.checkpoint, self.by_prefix.get(prefix, stamp.checkpoint))

    def covering(self, name: Name) -> CopyCheckpoint:
        """Return the latest checkpoint that applies to a name or a prefix."""
        return max((it for prefix, it in self.by_prefix.items() if name.startswith(prefix)), default=CopyCheckpoint())


class Review:
    """Examines the result of one comparison."""

    def __init__(self, pair: Pair, ledger: Ledger, originals: Inventory, copies: Inventory) -> None:
        self._pair: Final = pair
        self._ledger: Final = ledger
        self._originals: Final = StampedInventory.of(originals)
        self._copies: Final = StampedInventory.of(copies)
        self._source_past: Final = HistoryReader(pair.source, originals.version)
        self._target_past: Final = HistoryReader(pair.target, copies.version)
        self._checkpoints: Final = Checkpoints(self._copies, pair.source.cluster_id)
        self._copied_back: Final = Checkpoints(self._originals, pair.target.cluster_id)
        self._differing: Final = pair.differences(originals.files, copies.files).keys()
        self._unequal: Final = self._differing | (copies.files.keys() - originals.files.keys())
        # Earlier releases left no checkpoints, but they did see whatever preceded their oldest copy.
        unsealed = (
            copies.files[name].version - 1
            for name, stamp in self._copies.stamps.items()
            if stamp.seal is None and self._is_intact(name)
        )
        self._before_unsealed: Final = min(unsealed, default=0) if copies.version else 0

    async def refuse_divergence(self) -> None:
        """Raise Diverged if following the source could destroy the work of others."""
        for name, stamp in self._copies.stamps.items():
            copy = self._copies.files[name]
            is_from_elsewhere = stamp.source_id != self._pair.source.cluster_id
            if is_from_elsewhere and copy.version > self._accepted(name) and not kind_of(name, copy):
                raise Diverged(f"{name.decode()} in the standby was copied from a different cluster", name)
        if self._is_source_behind():
            raise Diverged("the standby is ahead of the source, which may have been rolled back")
        if not await self._is_standby():
            await self._refuse_changes_since_restore()
            return
        if lost := await self._lost_by_source(self._unequal):
            raise Diverged(f"the source has lost a version of {lost.decode()}, and may have been rolled back", lost)
        if changed := await self.foreign_changes(limit=1):
            raise _changed_by_others(changed[0], self._copies.files)

    async def foreign_changes(self, amended: Collection[Name] = (), limit: int | None = None) -> list[Name]:
        """Return the files that differ because others have changed them in the target."""
        renewed = await foreign_renewals(
            self._unequal, self._originals, self._copies, self._source_past, self._target_past
        )
        changed = list[Name]()
        for name in sorted(self._unequal):
            copy = self._copies.files.get(name)
            if copy is None:
                is_foreign = await self._was_deleted(name)
            elif name in amended or name in renewed:
                is_foreign = not kind_of(name, copy)
            else:
                is_foreign = await self._was_written(name) and not await self._was_copied_back(name)
            if is_foreign:
                changed.append(name)
            if len(changed) == limit:
                break
        return changed

    async def irreplaceable(self) -> list[Name]:
        """Return the differing files whose state in the target may exist nowhere else."""
        if self._is_source_behind() or await self._lost_by_source(self._unequal):
            return sorted(self._unequal)
        return await self.foreign_changes()

    def accept(self) -> None:
        """Accept the target as it is, so that future stamps say so."""
        pair = self._pair
        stored = self._checkpoints.covering(pair.prefix)
        ledger = self._ledger
        ledger.reset(accepted=self._copies.version, complete=stored.complete, recorded=stored.accepted)
        for name, copy in self._copies.files.items():
            stamp = self._copies.stamps.get(name)
            if stamp is not None and stamp.checkpoint == stored:
                ledger.carrier = name
            stays = name not in self._differing and not kind_of(name, copy)
            if stays and copy.version > self._before_unsealed and not self._is_intact(name):
                ledger.needed = max(ledger.needed, copy.version)
        if self._is_source_behind():
            ledger.complete = 0
            ledger.needed = ledger.accepted

    def carry_over(self) -> None:
        """Keep a standby's checkpoint as it is, because a plain copy doesn't discard the work of others."""
        stored = self._checkpoints.covering(self._pair.prefix)
        accepted = self._accepted(self._pair.prefix) if self._copies.stamps else self._copies.version
        self._ledger.reset(accepted, stored.complete)

    def _accepted(self, name: Name) -> int:
        return max(self._ledger.accepted, self._checkpoints.covering(name).accepted, self._before_unsealed)

    def _complete(self, name: Name) -> int:
        return max(self._ledger.complete, self._checkpoints.covering(name).complete)

    def _is_settled(self, name: Name, version: int) -> bool:
        """Return whether a change in the target was accepted, or has since been copied to the source."""
        return version <= max(self._accepted(name), self._copied_back.covering(name).complete)

    def _is_source_behind(self) -> bool:
        prefixes = (max(prefix, self._pair.prefix, key=len) for prefix in self._checkpoints.by_prefix)
        return any(self._checkpoints.covering(prefix).complete > self._originals.version for prefix in prefixes)

    async def _lost_by_source(self, names: set[Name]) -> Name | None:
        """Return a file that reveals a rollback, even if the source has since reused the version numbers.

        A rollback loses the newest changes, so the newest copy suffices. Copies with older checkpoints prove nothing:
        they may remain from a rollback that the operator has already dealt with.
        """
        versions = {}
        for name in names & self._copies.stamps.keys():
            stamp = self._copies.stamps[name]
            is_latest = stamp.checkpoint == self._checkpoints.covering(name)
            is_copied_back = self._copies.files[name].version <= self._copied_back.covering(name).complete
            if stamp.original_version and is_latest and not is_copied_back and self._is_intact(name):
                versions[stamp.original_version] = name
                original = self._originals.files.get(name)
                if original is not None and original.version < stamp.original_version:
                    return name
        if not versions:
            return None
        version, name = max(versions.items())
        if await self._source_past.contradicts(name, version, self._copies.files[name]):
            return name
        return None

    async def _is_standby(self) -> bool:
        if self._copies.stamps or self._copied_back.by_prefix or self._pair.has_followed:
            return True
        source = self._pair.source
        target = self._pair.target
        replaces_files = any(name in self._copies.files for name in self._differing)
        if replaces_files and (await _has_filled(source, target) or await _has_filled(target, source)):
            return True
        changed = [name for name in self._differing if await self._target_past.events_of(name)]
        for name in islice(changed, _SAMPLED_FILES):
            if await self._target_past.last_copy(name):
                return True
        return False

    async def _refuse_changes_since_restore(self) -> None:
        """Raise Diverged if the clusters have a common past, and the target has changed since. Backups omit stamps."""
        newest_shared = 0
        for name, copy in self._copies.files.items():
            original = self._originals.files.get(name, ABSENT)
            if (original.version, original.modified_us) == (copy.version, copy.modified_us):
                newest_shared = max(newest_shared, copy.version)
        if not newest_shared:
            return
        for name in sorted(self._unequal):
            file = self._copies.files.get(name) or self._originals.files[name]
            events = await self._target_past.events_of(name)
            if not events or kind_of(name, file):
                continue
            if events[-1].version > newest_shared and not _is_automatic(events[-1]):
                raise _changed_by_others(name, self._copies.files)

    def _seal_of(self, name: Name) -> CopySeal:
        copy = self._copies.files[name]
        return CopySeal.of(name, bytes_of(copy.content), copy.attributes, copy.deadline_us)

    def _is_intact(self, name: Name) -> bool:
        """Return whether a file's own stamp suggests that it is an unchanged copy from the source."""
        stamp = self._copies.stamps.get(name)
        if stamp is None or stamp.source_id != self._pair.source.cluster_id:
            return False
        if stamp.seal is None:
            return MTIME_ATTRIBUTE in dict(self._copies.files[name].attributes)  # Any edit removes it.
        return stamp.seal == self._seal_of(name)

    async def _was_written(self, name: Name) -> bool:
        """Return whether somebody else created or changed a file of the target."""
        copy = self._copies.files[name]
        stamp = self._copies.stamps.get(name)
        if kind_of(name, copy) or copy.version in self._pair.target.lost:
            return False
        if self._was_amended(name):
            return True
        if self._is_settled(name, copy.version):
            return False
        if stamp is None:
            return has_space_for_stamp(copy.attributes)
        if stamp.source_id != self._pair.source.cluster_id:
            return True
        if stamp.seal is None:
            return await self._was_unsealed_written(name, copy)
        seal = self._seal_of(name)
        if seal.body != stamp.seal.body or self._has_lost_content(name):
            return True
        if seal.name != stamp.seal.name:
            return not await self._was_moved_by_sender(name)
        return await self._was_reverted(name, copy, stamp)

    def _has_lost_content(self, name: Name) -> bool:
        """Return whether a copy has other content than its original, although that had arrived."""
        original = self._originals.files.get(name)
        if original is None or original.version in self._pair.source.lost:
            return False
        return original.version <= self._complete(name) and original.content != self._copies.files[name].content

    async def _was_moved_by_sender(self, name: Name) -> bool:
        """Return whether a copy may belong to a large folder. The sender renames that without updating the stamps."""
        if await self._target_past.has_few_changes_after(self._accepted(name), TRANSACTION_COMMANDS_MAX):
            return False
        is_renamed = await self._identity_of(name) != self._copies.files[name].version
        return is_renamed and await self._source_knows(name)

    async def _was_copied_back(self, name: Name) -> bool:
        """Return whether the source received this version. Programs there may have overwritten its stamp since."""
        received = await self._source_past.last_copy(name, is_thorough=self._was_amended(name))
        if received is None:
            return False
        _, stamp = received
        if stamp.seal is None or stamp.source_id != self._pair.target.cluster_id:
            return False
        present = self._seal_of(name)
        has_same_amendments = (present.tags, present.expiry) == (stamp.seal.tags, stamp.seal.expiry)
        return has_same_amendments and stamp.original_version == self._copies.files[name].version

    def _was_amended(self, name: Name) -> bool:
        """Return whether a copy's tags or expiry match neither its stamp nor its original. These take no version."""
        stamp = self._copies.stamps.get(name) or self._reverse_stamp(name)
        original = self._originals.files.get(name)
        if stamp is None or stamp.seal is None:
            return False
        present = self._seal_of(name)
        if original is None:  # The sender itself adds an expiry if the original has expired.
            is_made_permanent = bool(stamp.seal.expiry) and not present.expiry
            return is_made_permanent or present.tags != stamp.seal.tags
        wanted = CopySeal.of(name, b"", original.attributes, original.deadline_us)
        has_other_tags = present.tags not in (stamp.seal.tags, wanted.tags)
        return has_other_tags or present.expiry not in (stamp.seal.expiry, wanted.expiry)

    def _reverse_stamp(self, name: Name) -> Stamp | None:
        """Return the stamp that the source got with the target's current version, when copying ran the other way."""
        stamp = self._originals.stamps.get(name)
        if stamp is None or stamp.source_id != self._pair.target.cluster_id:
            return None
        return stamp if stamp.original_version == self._copies.files[name].version else None

    async def _was_reverted(self, name: Name, copy: File, stamp: Stamp) -> bool:
        """Return whether an intact copy has replaced one that was sent later, or was undeleted."""
        events = await self._target_past.events_of(name)
        if len(events) < 2 and stamp.checkpoint.accepted >= self._accepted(name):
            return False
        earlier = await self._target_past.last_copy(name, before=copy.version)
        if earlier is None:
            return False
        _, replaced = earlier
        if replaced == stamp and name not in self._originals.files:
            # The sender repeats a stamp only if the target itself has removed the copy.
            return not any(map(_is_automatic, events))
        is_comparable = replaced.source_id == stamp.source_id and replaced.scope == stamp.scope
        is_older = stamp.checkpoint < replaced.checkpoint and stamp.original_version < replaced.original_version
        return is_comparable and is_older

    async def _was_unsealed_written(self, name: Name, copy: File) -> bool:
        """Judge a copy from an earlier release by what that release never did."""
        if not self._is_intact(name):
            return True
        if not await self._source_knows(name) and await self._source_past.is_known_after(0):
            return True
        earlier = {event.version for event in await self._target_past.events_of(name)} - {copy.version}
        # Small files were always replaced, never edited in place.
        return bool(earlier) and copy.size <= BLOCK_BYTES and await self._identity_of(name) in earlier

    async def _was_deleted(self, name: Name) -> bool:
        """Return whether somebody else deleted the copy of an original."""
        original = self._originals.files[name]
        if kind_of(name, original):
            return False
        complete = self._complete(name)
        had_arrived = original.version <= complete
        events = await self._target_past.events_of(name)
        if not events:
            return had_arrived and not original.deadline_us and not await self._target_past.is_known_after(0)
        last = events[-1]
        if last.kind not in _REMOVALS or _is_automatic(last) or self._is_settled(name, last.version):
            return False
        if had_arrived or await self._has_existed_since(name, complete):
            return True
        return await self._has_outlived_its_copy(name, original)

    async def _has_existed_since(self, name: Name, version: int) -> bool:
        """Return whether the source's history shows a file at a version, and no removal since."""
        for event in reversed(await self._source_past.events_of(name)):
            if event.kind in _REMOVALS:
                return False
            if event.version <= version:
                return True
        return False

    async def _has_outlived_its_copy(self, name: Name, original: File) -> bool:
        """Return whether an original has existed ever since it was copied, so that no sender deleted the copy."""
        deleted = await self._target_past.last_copy(name)
        if deleted is None:
            return False
        copy, stamp = deleted
        if stamp.source_id != self._pair.source.cluster_id:
            return False
        if stamp.seal is not None and stamp.seal.name != CopySeal.of(name, b"", (), deadline_us=0).name:
            return False
        if stamp.original_version == original.version:
            return True
        events = await self._source_past.events_of(name)
        if any(event.kind in _REMOVALS and event.version > stamp.original_version for event in events):
            return False
        if stamp.seal is None:
            versions = await self._source_past.versions_of(name)
            return any(looks_alike(version, copy, needs_date=True) for version in versions)
        return await self._source_past.is_known_after(stamp.original_version)

    async def _source_knows(self, name: Name) -> bool:
        return name in self._originals.files or bool(await self._source_past.events_of(name))

    async def _identity_of(self, name: Name) -> int:
        found = await self._pair.target.listed(name, limit=1)
        return found.get(name, self._copies.files[name]).identity


def _is_automatic(event: Event) -> bool:
    return event.kind is EventKind.EXPIRE or event.client == _LIFECYCLE
