"""Finds *drift*: copies that differ from their originals, although the source's watch hasn't named them.

The target's watch reveals each change that the sender didn't make. If `divergence` attributes it to another client, the
copy stops. Only the rest is repaired, such as a copy that has expired early.

An *audit* compares the listings of both clusters if the target has no history to watch, or if the cluster clocks have
moved apart. A cluster's clock stops while the cluster is down, which shifts all its expiry times without any change
that a watch could report.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from fileserver.backup.standby.comparing import ABSENT, Pair
from fileserver.backup.standby.divergence import refuse_foreign_changes
from fileserver.backup.standby.sending import Sender
from fileserver.backup.standby.watching import LONG_AGO, ClusterWatch, Gap, Position
from fileserver.client import BadRequestError, Change, NotAppliedError
from fileserver.model.files import VERSION_MAX, File, Name

_CLOCK_SHIFT_SECONDS_MAX: Final = 1.0
_AUDIT_INTERVAL_SECONDS_MIN: Final = 1.0
_POLL_SECONDS: Final = 0.1
_AUDIT_SHARE: Final = 0.1
"""The largest fraction of the time to spend on audits."""


class DriftFinder:
    """Tracks the target from one comparison until the next gap, and proposes `repairs`."""

    def __init__(self, pair: Pair, sender: Sender, confirm_seconds: float) -> None:
        self.repairs: dict[Name, File] = {}
        """The originals of the copies that may have drifted; `ABSENT` where the source has none."""
        self.read_at = LONG_AGO
        """The lease time at which originals were last read."""
        self.covered = Position(0, LONG_AGO)
        """All drift up to here has been repaired, or is among the `repairs`."""
        self._unreviewed: Final[set[Name]] = set()
        """The files that others may have changed since the version that the ledger has accepted."""
        self._amended: Final[set[Name]] = set()
        """The unreviewed files whose expiry or tags were certainly set by others."""
        self._known_disconnections: int | None = None
        """The watch's count when it last caught up. A new connection repeats amendments, including the sender's."""
        self._has_gap = False
        self._audited_version = 0
        self._pair: Final = pair
        self._sender: Final = sender
        self._driver: Final = pair.source.session.driver
        self._watch: Final = ClusterWatch(pair.target, confirm_seconds)
        self._suspects: Final[set[Name]] = set()
        """The files whose originals have yet to be read. They stay here if that fails."""
        self._next_audit_at = LONG_AGO
        self._audited_clock_offset = pair.clock_offset

    async def start(self) -> None:
        """Start watching the target, if it has a history."""
        with suppress(BadRequestError):
            await self._watch.watcher.start()
        await self._catch_up()

    def close(self) -> None:
        """Close the watch."""
        self._watch.watcher.close()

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
        if self._amended:
            await self._review()

    async def _review(self) -> None:
        if self._unreviewed:
            await refuse_foreign_changes(self._pair, sorted(self._unreviewed), self._amended)
            self._unreviewed.clear()
            self._amended.clear()

    async def _catch_up(self) -> bool:
        """Examine all of the target's changes up to now, and return whether it is being watched."""
        watcher = self._watch.watcher
        disconnections = watcher.disconnections
        began_at = self._driver.lease_time()
        watcher.confirm_soon()
        while (is_watched := await self._poll()) and watcher.feed.confirmed_at <= began_at:
            if self._driver.lease_time() > began_at + self._pair.target.session.timeout_seconds:
                raise NotAppliedError("the standby doesn't report its changes")
            await watcher.receive(self._driver.now() + _POLL_SECONDS)
        self._known_disconnections = disconnections
        self._sender.last_commit.touched.clear()
        return is_watched

    async def find(self, source_version: int) -> None:
        """Find new `repairs`, once the earlier ones and all changes up to ``source_version`` were sent. Raises Gap."""
        feed = self._watch.feed
        if not (self._suspects or self._unreviewed or self._has_gap):
            self._pair.checked_version = max(self._pair.checked_version, feed.boundary)
            ledger = self._pair.ledger
            ledger.accepted = max(ledger.accepted, feed.boundary, self._audited_version)
        if self._known_disconnections == self._watch.watcher.disconnections:
            is_watched = await self._poll()
        else:
            is_watched = await self._catch_up()
        if self._has_gap:
            raise Gap

        covered = self.covered
        clock_shift = abs(self._pair.clock_offset - self._audited_clock_offset)
        if is_watched and clock_shift <= _CLOCK_SHIFT_SECONDS_MAX:
            # The target's watch limits only the time in the report, not the version.
            covered = Position(VERSION_MAX, max(covered.confirmed_at, feed.confirmed_at))
        elif self._driver.lease_time() >= self._next_audit_at:
            covered = await self._audit(source_version, is_watched=is_watched)

        await self._review()
        if self._suspects:
            suspects = sorted(self._suspects)
            originals = await self._pair.source.look_up(suspects)
            self.repairs = dict.fromkeys(suspects, ABSENT) | originals
            self.read_at = self._driver.lease_time()
            self._suspects.clear()
        # This comes last: if the lookup fails, the report must not cover suspects that have no repair yet.
        self.covered = covered

    async def _receive(self) -> bool:
        """Receive the changes that have already arrived, and return whether the watch is running."""
        while self._watch.feed.position is not None:
            if not await self._watch.watcher.receive(self._driver.now()):
                return True
        return False

    async def _poll(self) -> bool:
        """Examine the changes that have already arrived, and return whether the target is being watched."""
        is_watched = await self._receive()
        feed = self._watch.feed
        commit = self._sender.last_commit
        while feed.transactions:
            changes = feed.take_transaction()
            is_from_sender = changes[-1].version == commit.version
            for change in changes:
                if change.what == "reset":  # `find` raises Gap, so that a large copy isn't abandoned halfway.
                    self._has_gap = True
                elif change.what == "amend" or not is_from_sender or change.name not in commit.written:
                    self._suspect(change)
                elif commit.may_expire_late:
                    self._suspects.add(change.name)
        return is_watched

    def _suspect(self, change: Change) -> None:
        name = change.name
        touched = self._sender.last_commit.touched
        self._suspects.add(name)
        if change.what == "amend" and name in touched:
            touched.remove(name)
        elif change.what != "expire":
            self._unreviewed.add(name)
            if change.what == "amend" and self._known_disconnections == self._watch.watcher.disconnections:
                self._amended.add(name)

    async def _audit(self, source_version: int, *, is_watched: bool) -> Position:
        """Suspect the files that differ between the listings, and return the position that this covers."""
        pair = self._pair
        began_at = self._driver.lease_time()
        originals = await pair.source.listed(pair.prefix)
        copies = await pair.target.listed(pair.prefix)
        await pair.source.require_all("--follow")
        # Listings have no digests. Without a watch, only the date reveals an overwrite of the same size.
        differing = pair.differences(originals, copies, needs_date=not is_watched)
        self._suspects.update(differing)
        if not is_watched:
            extra = copies.keys() - originals.keys()
            self._unreviewed.update(differing, (name for name in extra if copies[name].version > pair.ledger.accepted))
            self._audited_version = pair.target.status.version

        self.read_at = self._driver.lease_time()
        audit_seconds = self.read_at - began_at
        self._next_audit_at = began_at + max(_AUDIT_INTERVAL_SECONDS_MIN, audit_seconds / _AUDIT_SHARE)
        self._audited_clock_offset = pair.clock_offset
        return Position(source_version, began_at)
