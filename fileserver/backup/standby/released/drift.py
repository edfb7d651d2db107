"""Collects the files that others may have changed while the copy is running, and has them reviewed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.drift import DriftFinder
from fileserver.backup.standby.guard import TargetRolledBack
from fileserver.backup.standby.planning import SentTransaction
from fileserver.backup.standby.released.review import refuse_foreign_changes
from fileserver.backup.standby.released.stamps import Ledger
from fileserver.client import BadRequestError, Change, NotAppliedError
from fileserver.model.files import File, Name

_POLL_SECONDS: Final = 0.1


class ReviewingDriftFinder(DriftFinder):
    """Stops the copy instead of repairing what another client has changed."""

    def __init__(self, pair: Pair, ledger: Ledger, confirm_seconds: float) -> None:
        super().__init__(pair, confirm_seconds, with_amendments=True)
        self._ledger: Final = ledger
        self._unreviewed: Final[set[Name]] = set()
        """The files that others may have changed since the version that the ledger has accepted."""
        self._amended: Final[set[Name]] = set()
        """The unreviewed files whose expiry or tags were certainly set by others."""
        self._touched: set[Name] = set()
        """The files whose expiry the sender has set, until the watch has reported that."""
        self._known_disconnections: int | None = None
        """The watch's count when it last caught up. A new connection repeats amendments, including the sender's."""
        self._audited_version = 0
        self._committed_version = 0
        """The target's version after the sender's latest transaction."""

    async def start(self) -> None:
        """Start watching the target, if it has a history."""
        await super().start()
        await self._catch_up()

    def note_commit(self, sent: SentTransaction) -> None:
        """Expect the changes and the amendments of one of the sender's transactions."""
        super().note_commit(sent)
        self._touched = sent.touched
        self._committed_version = max(self._committed_version, sent.version)

    def note_failure(self) -> None:
        """Allow for amendments from a transaction whose outcome the sender doesn't know."""
        self._known_disconnections = None

    async def guard(self, unchecked: Iterable[Name]) -> None:
        """Raise Diverged if others have changed the target. ``unchecked`` is reviewed if the watch can't tell."""
        is_watched = await self._catch_up()
        if self._has_gap or not is_watched:
            self._unreviewed.update(unchecked)
        await self._review()

    async def review_amendments(self) -> None:
        """Raise Diverged if the watch shows that others have set tags or TTLs. A comparison may miss those."""
        with suppress(BadRequestError):  # The target may have lost its history, which mustn't block the comparison.
            await self._catch_up()
            self._accept_examined()  # Otherwise the comparison could take the sender's last deletion for a foreign one.
        if self._amended:
            await self._review()

    async def _review(self) -> None:
        if self._unreviewed:
            await refuse_foreign_changes(self._pair, self._ledger, sorted(self._unreviewed), self._amended)
            self._unreviewed.clear()
            self._amended.clear()

    async def _catch_up(self) -> bool:
        """Examine all of the target's changes up to now, and return whether it is being watched."""
        watcher = self._watch.watcher
        disconnections = watcher.disconnections
        began_at = self._driver.lease_time()
        watcher.confirm_soon()
        while (is_watched := await self.poll()) and watcher.feed.confirmed_at <= began_at:
            if self._driver.lease_time() > began_at + self._pair.target.session.timeout_seconds:
                raise NotAppliedError("the standby doesn't report its changes")
            await watcher.receive(self._driver.now() + _POLL_SECONDS)
        self._known_disconnections = disconnections
        self._touched.clear()
        if is_watched and self._has_gap:
            self._refuse_rollback()
        return is_watched

    def _refuse_rollback(self) -> None:
        """Raise TargetRolledBack if the watch has caught up, but ends before a version that the target once had.

        A rolled-back target reuses its version numbers, so the ledger would take new work for accepted. This has to be
        noticed before the next commit, which could overwrite that work, or raise the version and hide the rollback.
        """
        if self._watch.feed.boundary < max(self._ledger.accepted, self._committed_version):
            self._ledger.reset()
            self._committed_version = 0
            raise TargetRolledBack

    def _accept_examined(self) -> None:
        """Accept the target's changes that the watch has reported, unless any awaits a review or a repair."""
        if not (self._suspects or self._unreviewed or self._has_gap):
            boundary = self._watch.feed.boundary
            self._pair.checked_version = max(self._pair.checked_version, boundary)
            self._ledger.accepted = max(self._ledger.accepted, boundary, self._audited_version)

    async def find(self, source_version: int) -> None:
        """Accept what has been reviewed and repaired, and then look for more. Raises Gap."""
        self._accept_examined()
        if self._known_disconnections != self._watch.watcher.disconnections:
            await self._catch_up()
        await super().find(source_version)

    async def _read_repairs(self) -> None:
        await self._review()
        await super()._read_repairs()

    def _suspect(self, change: Change) -> None:
        super()._suspect(change)
        name = change.name
        if change.what == "amend" and name in self._touched:
            self._touched.remove(name)
        elif change.what != "expire":
            self._unreviewed.add(name)
            if change.what == "amend" and self._known_disconnections == self._watch.watcher.disconnections:
                self._amended.add(name)

    def _differing(
        self, originals: Mapping[Name, File], copies: Mapping[Name, File], *, is_watched: bool
    ) -> Collection[Name]:
        differing = super()._differing(originals, copies, is_watched=is_watched)
        if not is_watched:
            extra = copies.keys() - originals.keys()
            self._unreviewed.update(differing, (name for name in extra if copies[name].version > self._ledger.accepted))
            self._audited_version = self._pair.target.status.version
        return differing
