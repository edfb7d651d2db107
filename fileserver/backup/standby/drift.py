"""Finds *drift*: copies that differ from their originals, although the source's watch hasn't named them.

Usually another client has changed the copy, which the target's watch reveals. An *audit* compares the listings of both
clusters instead if the target has no history to watch, or if the cluster clocks have moved apart. A cluster's clock
stops while the cluster is down, which shifts all its expiry times without any change that a watch could report.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from fileserver.backup.standby.comparing import ABSENT, Pair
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
        self.has_unreviewed = False
        """Whether others may have changed the target since the version that the ledger has accepted."""
        self._has_gap = False
        self._audited_version = 0
        self._pair: Final = pair
        self._sender: Final = sender
        self._driver: Final = pair.source.session.driver
        self._watch: Final = ClusterWatch(pair.target, confirm_seconds)
        self._suspects: dict[Name, File] = {}
        """The files whose originals have yet to be read. They stay here if that fails."""
        self._next_audit_at = LONG_AGO
        self._audited_clock_offset = pair.clock_offset

    async def start(self) -> None:
        """Start watching the target, if it has a history."""
        with suppress(BadRequestError):
            await self._watch.watcher.start()

    def close(self) -> None:
        """Close the watch."""
        self._watch.watcher.close()

    @property
    def disconnections(self) -> int:
        """How often the target's watch has lost its connection."""
        return self._watch.watcher.disconnections

    async def poll(self) -> bool:
        """Examine the changes that have already arrived, and return whether the target is being watched."""
        is_watched = await self._receive()
        self._suspect_foreign_changes()
        if not is_watched:
            self.has_unreviewed = True
        return is_watched

    async def catch_up(self) -> None:
        """Examine all of the target's changes up to now. Raises ClientError."""
        began_at = self._driver.lease_time()
        while await self.poll() and self._watch.feed.confirmed_at < began_at:
            if self._driver.lease_time() > began_at + self._pair.target.session.timeout_seconds:
                raise NotAppliedError("the standby doesn't report its changes")
            await self._watch.watcher.receive(self._driver.now() + _POLL_SECONDS)

    async def find(self, source_version: int) -> None:
        """Find new `repairs`, once the earlier ones and all changes up to ``source_version`` were sent. Raises Gap."""
        feed = self._watch.feed
        if not (self._suspects or self._has_gap):
            self._pair.checked_version = max(self._pair.checked_version, feed.boundary)
            ledger = self._pair.ledger
            ledger.accepted = max(ledger.accepted, feed.boundary, self._audited_version)
            self.has_unreviewed = False
        is_watched = await self.poll()
        if self._has_gap:
            raise Gap

        covered = self.covered
        clock_shift = abs(self._pair.clock_offset - self._audited_clock_offset)
        if is_watched and clock_shift <= _CLOCK_SHIFT_SECONDS_MAX:
            # The target's watch limits only the time in the report, not the version.
            covered = Position(VERSION_MAX, max(covered.confirmed_at, feed.confirmed_at))
        elif self._driver.lease_time() >= self._next_audit_at:
            covered = await self._audit(source_version, is_watched=is_watched)

        if self._suspects:
            originals = await self._pair.source.look_up(self._suspects)
            self.repairs = dict.fromkeys(self._suspects, ABSENT) | originals
            self.read_at = self._driver.lease_time()
            self._suspects = {}
        # This comes last: if the lookup fails, the report must not cover suspects that have no repair yet.
        self.covered = covered

    async def _receive(self) -> bool:
        """Receive the changes that have already arrived, and return whether the watch is running."""
        while self._watch.feed.position is not None:
            if not await self._watch.watcher.receive(self._driver.now()):
                return True
        return False

    def _suspect_foreign_changes(self) -> None:
        """Suspect each file that has changed in the target, unless the sender vouches for the change."""
        feed = self._watch.feed
        while feed.transactions:
            changes = feed.take_transaction()
            last = changes[-1]
            # An amendment carries the file's existing version, which doesn't tell who has made it.
            if last.what != "amend" and last.version in self._sender.trusted_versions:
                self._sender.trusted_versions.remove(last.version)
                continue
            if any(map(self._may_be_work, changes)):
                self.has_unreviewed = True
            self._sender.touched.difference_update(change.name for change in changes)
            try:
                self._watch.note(changes, self._suspects)
            except Gap:  # `find` raises it, so that a large copy isn't abandoned halfway.
                self._has_gap = True

    def _may_be_work(self, change: Change) -> bool:
        if change.what == "amend":
            return change.name not in self._sender.touched
        return change.what != "expire"

    async def _audit(self, source_version: int, *, is_watched: bool) -> Position:
        """Suspect the files that differ between the listings, and return the position that this covers."""
        pair = self._pair
        began_at = self._driver.lease_time()
        originals = await pair.source.listed(pair.prefix)
        copies = await pair.target.listed(pair.prefix)
        await pair.source.require_all("--follow")
        # Listings have no digests. Without a watch, only the date reveals an overwrite of the same size.
        self._suspects |= pair.differences(originals, copies, needs_date=not is_watched)

        self.read_at = self._driver.lease_time()
        audit_seconds = self.read_at - began_at
        self._next_audit_at = began_at + max(_AUDIT_INTERVAL_SECONDS_MIN, audit_seconds / _AUDIT_SHARE)
        self._audited_version = pair.target.status.version or 0
        self._sender.touched.clear()
        self._audited_clock_offset = pair.clock_offset
        self._sender.trusted_versions.clear()  # Without a watch, nothing else removes them.
        return Position(source_version, began_at)
