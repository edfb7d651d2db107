"""Commits a transaction only while a lock is held.

The holder's clock can't decide that, because the process may be suspended right after reading it. So the transaction
begins with a check of the lock's file, which the cluster evaluates at the same instant as the changes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.connection import cluster_in
from fileserver.client.core.messages import expect, status_in
from fileserver.client.core.session import Session
from fileserver.client.errors import LockLostError, NoSuchFileError, NotAppliedError, OutcomeUnknownError, VersionError
from fileserver.client.locks.contender import REPLY_SECONDS
from fileserver.client.locks.lock import BaseHeldLock
from fileserver.model.answers import Metadata
from fileserver.model.commands import Check, TransactionCommand
from fileserver.model.names import path_of
from fileserver.model.queries import GetStatus, Stat


class Fence:
    """Ties transactions to one acquisition of a lock, which may be that of another client."""

    def __init__(self, session: Session, held: BaseHeldLock) -> None:
        if not isinstance(held, BaseHeldLock):
            raise TypeError(
                f"lock must be a held lock or a term, not {type(held).__name__}: "
                "pass the `held` of `with client.lock(name) as held`"
            )
        self._session: Final = session
        self._held: Final = held
        self._holding: Final = held._holding  # noqa: SLF001 - it is hidden from users, not from this package
        self._name: Final = self._holding.lock_file.name
        self._version: Final = self._holding.lock_file.version
        self.condition: Final = Check(self._name, self._version)

    async def commit(
        self, commands: Sequence[TransactionCommand], call_for: Callable[[Sequence[TransactionCommand]], Call]
    ) -> int:
        """Apply the commands, and return the last version. Raise LockLostError only if nothing was changed."""
        call = call_for((self.condition, *commands))
        call.breaks = self._session.servers.breaks
        await self.check()
        try:
            return expect(int, await self._session.perform(call))
        except (NoSuchFileError, VersionError) as refusal:
            await self.raise_if_lost(refusal)
            raise
        except NotAppliedError as error:
            if call.retries.maybe_applied:  # The cluster was replaced between two attempts.
                raise OutcomeUnknownError(f"it isn't known whether the change was made: {error}") from error
            self._held.check()
            if call.breaks != self._session.servers.breaks:
                raise self._lost(str(error)) from None
            raise

    async def check(self) -> None:
        """Raise LockLostError if the lock is already known to be lost, or is that of another cluster."""
        self._held.check()
        await self._check_cluster()

    async def raise_if_lost(self, refusal: NoSuchFileError | VersionError) -> None:
        """Raise LockLostError if a transaction was refused because of `condition`."""
        if await self._is_due_to_lock(refusal):
            self._holding.lose(str(refusal))
            raise self._lost(str(refusal)) from None

    async def _check_cluster(self) -> None:
        """Refuse a lock from an unrelated cluster. Another holder may have the same version in this one."""
        granted_by = self._holding.cluster_id
        if granted_by in (None, self._session.servers.cluster_id):
            return
        status = status_in(await self._session.call(GetStatus()))
        if granted_by not in (cluster_in(status), *status.predecessors):
            raise self._lost("it was acquired in another cluster")

    async def _is_due_to_lock(self, refusal: NoSuchFileError | VersionError) -> bool:
        """Tell a lost lock from a failed condition of the caller, which can be about the lock's file too."""
        if path_of(refusal.escaped_name.encode()) != path_of(self._name):
            return False
        try:
            reply = await self._session.call_urgently(Stat(self._name), REPLY_SECONDS)
        except (NoSuchFileError, NotAppliedError):  # When in doubt, giving up the lock is safe.
            return True
        return expect(Metadata, reply).file.version != self._version

    def _lost(self, why: str) -> LockLostError:
        return LockLostError(f"the lock {self._name.decode()} was lost: {why}")
