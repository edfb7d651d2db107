"""What a copy needs of the part that protects other clients' changes in the target."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.drift import DriftFinder
from fileserver.backup.standby.planning import FilePlan, SentTransaction
from fileserver.backup.standby.reading import Inventory
from fileserver.backup.standby.watching import Gap
from fileserver.model.commands import Command
from fileserver.model.files import File, Name

CommitSteps: TypeAlias = Callable[[Sequence[FilePlan]], Awaitable[None]]


class TargetRolledBack(Gap):
    """The target has lost files that it had received."""


class TargetStillChanging(Exception):
    """The comparison found no foreign work, but others wrote meanwhile, and the overflowed record can't say where."""


class Guard(ABC):
    """Protects one target. The methods raise ClientError, and the errors of `divergence`."""

    def __init__(self, pair: Pair) -> None:
        self.pair: Final = pair
        self.covered_tick = 0
        """Once all wanted files are sent, the target has the source's changes up to this tick."""

    # Comparing

    @abstractmethod
    async def prepare(self) -> None:
        """Do what has to precede the inventories. Raises TargetRolledBack."""

    @abstractmethod
    async def refuse_divergence(self, originals: Inventory, copies: Inventory) -> None:
        """Raise Diverged if following the source could destroy the work of others."""

    @abstractmethod
    async def irreplaceable(self, originals: Inventory, copies: Inventory) -> list[Name]:
        """Return the differing files whose state in the target may exist nowhere else."""

    @abstractmethod
    async def accept(self, originals: Inventory, copies: Inventory, /) -> None:
        """Declare the changes that the comparison has seen harmless, or discarded."""

    @abstractmethod
    async def carry_over(self, originals: Inventory, copies: Inventory) -> Guard:
        """Return the guard for a plain copy, which doesn't discard the work of others."""

    # Sending

    async def adapt(self, step: FilePlan, _original: File | None, _copy: File | None, /) -> FilePlan:
        """Return a step with any further commands that the guard needs."""
        return step

    @abstractmethod
    async def conditions(self, steps: Sequence[FilePlan], complete: int | None, *, are_compared: bool) -> list[Command]:
        """Return the commands with which a transaction has to begin.

        If this is the last transaction, it completes the files up to the source's version ``complete``.
        ``are_compared`` says whether the steps were planned from an inventory.
        """

    async def confirm_upload(self) -> None:
        """Repeat any checks that aren't part of the transaction, because its content has taken long."""
        return

    @abstractmethod
    def committed(self, steps: Sequence[FilePlan], sent: SentTransaction, /) -> None:
        """Note that the transaction has succeeded."""

    @abstractmethod
    async def completed(self, version: int, commit: CommitSteps, /) -> None:
        """Note that the target has all files up to a version of the source."""

    async def checkpoint(self, _commit: CommitSteps, /) -> None:
        """Store what the next run has to know, unless `completed` has done that."""
        return

    # Following

    @abstractmethod
    def watch(self, confirm_seconds: float) -> DriftFinder:
        """Return a new finder, which learns of the copy's own transactions from this guard."""

    async def review(self, _since: float, /) -> bool:
        """Examine the target unless that was done after a lease time. Return whether changes were accepted."""
        return False

    async def source_tick(self) -> int:
        """Return the tick of the source's latest change; 0 if that needn't be recorded."""
        return 0
