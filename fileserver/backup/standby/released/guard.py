"""Protects other clients' changes by stamping each copy, and by reviewing whatever lacks a matching stamp."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.divergence import Differences, Diverged, describe_change
from fileserver.backup.standby.guard import CommitSteps, Guard, TargetRolledBack
from fileserver.backup.standby.planning import FilePlan, SentTransaction, attributes_for_copy, has_space_for_stamp
from fileserver.backup.standby.reading import OUTDATED, Inventory
from fileserver.backup.standby.released.drift import ReviewingDriftFinder
from fileserver.backup.standby.released.review import Review
from fileserver.backup.standby.released.stamps import CopyCheckpoint, CopySeal, Ledger, Stamp, scope_of
from fileserver.client.selection.kinds import kind_of
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, Cas, Check, CheckTags, Command, SetAttributes
from fileserver.model.contents import bytes_of
from fileserver.model.copy_records import CopyRecord
from fileserver.model.digests import BLOCK_BYTES, TINY_BYTES_MAX, digest_of
from fileserver.model.files import SOURCE_ATTRIBUTE, File, Name, tags_checksum
from fileserver.model.values import replace

_CARRIERS_MAX: Final = 100
"""How many files to consider for a stamp that only records a checkpoint."""


class StampGuard(Guard):
    """The guard for a target without a record."""

    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        self._ledger: Final = Ledger()
        self._drift: ReviewingDriftFinder | None = None
        self._reverse: Sequence[CopyRecord] = ()
        self._is_plain_copy = False
        self._checkpoint = CopyCheckpoint()
        """The one in the latest transaction."""

    # Comparing

    async def prepare(self) -> None:
        """Review the amendments that the watch has seen, because a comparison may miss them."""
        if self._drift is not None and self.pair.has_followed:
            await self._drift.review_amendments()
        self._drift = None
        self._reverse = self.pair.reverse_among(await self.pair.source.records())

    async def refuse_divergence(self, originals: Inventory, copies: Inventory) -> None:
        """Raise Diverged if following the source could destroy the work of others."""
        if copies.version < self._ledger.accepted:
            self._ledger.reset()
            raise TargetRolledBack
        unreceived, review = self._examine(originals, copies)
        if unreceived:
            raise Diverged(describe_change(unreceived[0], copies.files), unreceived[0])
        await review.refuse_divergence()

    async def irreplaceable(self, originals: Inventory, copies: Inventory) -> list[Name]:
        """Return the differing files whose state in the target may exist nowhere else."""
        unreceived, review = self._examine(originals, copies)
        return [*unreceived, *await review.irreplaceable()]

    def _examine(self, originals: Inventory, copies: Inventory) -> tuple[list[Name], Review]:
        """Judge the files that the source got from the target by its records, and return a review of the others."""
        reverse = [record for record in self._reverse if not self._has_switched_back(record, copies)]
        if not reverse:
            return [], Review(self.pair, self._ledger, originals, copies)
        prefixes = tuple(record.prefix for record in reverse)
        review = Review(self.pair, self._ledger, originals.without(prefixes), copies.without(prefixes))
        return Differences(self.pair, originals, copies, reverse).unreceived(), review

    def _has_switched_back(self, record: CopyRecord, copies: Inventory) -> bool:
        """Return whether the target has been stamped since the source's record was last advanced."""
        checkpoints = (Stamp.parse(text).checkpoint for text in copies.stamps.values())
        accepted = max((checkpoint.accepted for checkpoint in checkpoints), default=0)
        return max(accepted, self._ledger.accepted) >= max(record.progress.version, 1)

    async def accept(self, originals: Inventory, copies: Inventory) -> None:
        """Accept the target as it is, so that future stamps say so."""
        Review(self.pair, self._ledger, originals, copies).accept()

    async def carry_over(self, originals: Inventory, copies: Inventory) -> Guard:
        """Keep the checkpoint as it is."""
        Review(self.pair, self._ledger, originals, copies).carry_over()
        self._is_plain_copy = True
        return self

    # Sending

    async def adapt(self, step: FilePlan, original: File | None, copy: File | None) -> FilePlan:
        """Seal the file that a step writes. A copy that gains or loses its expiry needs a new stamp too."""
        name = step.name
        if original is None:  # An emptied journal.
            return self._sealed(step, CopySeal.of(name, b"", (), deadline_us=0))
        attributes = attributes_for_copy(original, self.pair.source.cluster_id)
        if step.original is None:
            assert copy is not None, "only the expiry changes"
            is_renewal = original.deadline_us > 0 and copy.deadline_us > 0
            if is_renewal or not has_space_for_stamp(copy.attributes):
                return step
            step.commands.insert(-1, SetAttributes(name))
            attributes = copy.attributes
        digests = step.digests or await self._digests(name, original)
        return self._sealed(step, CopySeal.of(name, digests, attributes, original.deadline_us), original.version)

    def _sealed(self, step: FilePlan, seal: CopySeal, original_version: int = 0) -> FilePlan:
        """Add a stamp without its checkpoint, which is known only once the steps are grouped into transactions."""
        stamp = Stamp(self.pair.source.cluster_id, scope_of(self.pair.prefix), CopyCheckpoint(), original_version, seal)
        return step._replace(stamp=stamp)

    async def _digests(self, name: Name, original: File) -> bytes:
        """Return what an inventory will list as the copy's content."""
        if original.size > BLOCK_BYTES:
            return await self.pair.source.digests(name, original)
        content = bytes_of(original.content)
        return content if original.size <= TINY_BYTES_MAX else digest_of(content)

    async def conditions(self, steps: Sequence[FilePlan], complete: int | None, *, are_compared: bool) -> list[Command]:
        """Review the target, and stamp the files. A change that comes too late for this fails a version check."""
        if self._drift is not None:
            await self._drift.guard([step.name for step in steps if not are_compared or step.original is None])
        self._checkpoint = CopyCheckpoint(self._ledger.accepted, self._complete_with(complete or 0))
        for step in steps:
            if step.stamp is not None:
                _add_stamp(step, step.stamp._replace(checkpoint=self._checkpoint))
        return [] if self._drift is None else _tag_checks(steps)

    def _complete_with(self, version: int) -> int:
        return self._ledger.complete if self._is_plain_copy else max(self._ledger.complete, version)

    async def confirm_upload(self) -> None:
        """Review the target again, because no condition sees a new expiry."""
        if self._drift is not None:
            await self._drift.guard([])

    def committed(self, steps: Sequence[FilePlan], sent: SentTransaction) -> None:
        """Track a lasting file that carries the checkpoint, in order to notice when it is deleted."""
        ledger = self._ledger
        ledger.complete = self._checkpoint.complete
        for step in steps:
            if step.stamp and step.stamp.seal and not step.stamp.seal.expiry:
                ledger.carrier = step.name
                ledger.recorded = self._checkpoint.accepted
            elif step.name == ledger.carrier:
                ledger.recorded = 0
        if self._drift is not None:
            self._drift.note_commit(sent)

    async def completed(self, version: int, _commit: CommitSteps) -> None:
        """Let the next stamp record the version."""
        self._ledger.complete = self._complete_with(version)

    async def checkpoint(self, commit: CommitSteps) -> None:
        """Renew the stamp of one file, if the next run would otherwise mistake accepted files for new work."""
        ledger = self._ledger
        target = self.pair.target
        if not ledger.recorded < ledger.needed <= ledger.accepted:
            return
        listed = await self.pair.source.listed(self.pair.prefix, _CARRIERS_MAX)
        copies = await target.look_up(listed)
        for name in sorted(copies, key=lambda name: (copies[name].deadline_us > 0, copies[name].size)):
            copy = copies[name]
            if kind_of(name, copy) or copy.version > ledger.accepted or not has_space_for_stamp(copy.attributes):
                continue
            with suppress(*OUTDATED):
                found = await target.inventory(name, copy.version)
                seal = CopySeal.of(name, bytes_of(found.files[name].content), copy.attributes, copy.deadline_us)
                renewal = FilePlan(name, None, [Check(name, copy.version), SetAttributes(name)])
                await commit([self._sealed(renewal, seal)])
                break
        ledger.recorded = ledger.accepted  # Without a suitable file, the next copy will record it.

    # Following

    def watch(self, confirm_seconds: float) -> ReviewingDriftFinder:
        """Return a new finder."""
        self._drift = ReviewingDriftFinder(self.pair, self._ledger, confirm_seconds)
        return self._drift


def _add_stamp(step: FilePlan, stamp: Stamp) -> None:
    for position, command in enumerate(step.commands):
        if isinstance(command, Cas | SetAttributes) and has_space_for_stamp(command.attributes):
            attributes = dict(command.attributes) | {SOURCE_ATTRIBUTE: stamp.encode()}
            step.commands[position] = replace(command, attributes=tuple(sorted(attributes.items())))


def _tag_checks(steps: Sequence[FilePlan]) -> list[Command]:
    """Return conditions on the tags of the replaced copies, as far as they fit. A version check can't see new tags."""
    checks: list[Command] = [
        CheckTags(step.name, step.replaced.version, tags_checksum(step.replaced.attributes))
        for step in steps
        if step.replaced is not None
    ]
    spare_commands = TRANSACTION_COMMANDS_MAX - sum(len(step.commands) for step in steps)
    return checks[:spare_commands]
