"""Decides how much the safety net may take.

*Spare* is what would be free without the net, above the levels at which ``health`` warns or small files can't move to
disk. Each server measures its own, and the tightest one that is running decides. A server reports to the others often
while the net exceeds its limits, it has no room for any net, or an undo is in progress. Otherwise it reports rarely, so
that clients learn whether the net has room for what they are about to delete.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import gt
from struct import Struct
from typing import Final, NamedTuple

import attrs

from fileserver.model.health.memory import LOW_FACTOR
from fileserver.model.keeping.safety_net import NetSize
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.states import BlobState
from fileserver.server.resources.disk_usage import DiskUsage
from fileserver.server.resources.memory_watch import MemoryWatch
from fileserver.server.resources.sealing import IDLE_POLL_US, POLL_US
from fileserver.store.store import Store
from raftnode.attachments import ApplicationMessage
from raftnode.node.node import Node
from raftnode.runtime import Runtime

NET_BUDGET_KIND: Final = 58
MEMORY_BYTES_MAX: Final = 256 << 20
"""A queue fills whatever the net may take, and every snapshot and every start pays for that."""
MEMORY_BYTES_MIN: Final = 4 << 20
"""The net may always take this much, or a moment's shortage would drop all the large files that it has on disk."""
RESUME_BYTES_MIN: Final = 1 << 20
"""A net that was paused for lack of room resumes only if it may take this much memory."""
UNDO_GRACE_US: Final = 600_000_000
"""For this long after an undo is planned or makes progress, the net may take all that is spare."""
_MEMORY_SHARE: Final = 1 / 2
_DISK_SHARE: Final = 7 / 8
"""With half of the spare disk, deleting a large folder would lose part of it."""
_SNAPSHOT_COPIES: Final = 4
"""What is in memory is also in two snapshots, in the one that is being written, and in the reserve."""
_REPORT: Final = Struct("<?6Q")
_REPORT_LIFETIME_US: Final = 3_000_000
_RARE_REPORT_US: Final = 10_000_000
_RARE_REPORT_LIFETIME_US: Final = 25_000_000
"""How long a report counts for the status. For trimming, only those within `_REPORT_LIFETIME_US` do."""
_URGENT_FACTOR: Final = (1 + LOW_FACTOR) / 2
"""With fewer reserves than this free, memory is halfway from the warning to refusing changes."""


class Limits(NamedTuple):
    """What the net may take on one server."""

    usual: NetSize
    during_undo: NetSize


def memory_limits(memory: MemoryWatch, net_bytes: int, bytes_max: int = 2 * MEMORY_BYTES_MAX) -> tuple[int, int]:
    """Return how much memory the net may take usually and during an undo, given what it takes now."""
    floor_bytes = min(bytes_max, MEMORY_BYTES_MIN)
    spare_bytes = min(bytes_max, 2 * MEMORY_BYTES_MAX)
    if memory.free_bytes is not None and memory.reserve_bytes is not None:
        spare_bytes = min(spare_bytes, net_bytes + memory.free_bytes - int(LOW_FACTOR * memory.reserve_bytes))
    return max(int(_MEMORY_SHARE * spare_bytes), floor_bytes), max(spare_bytes, floor_bytes)


@attrs.define
class UndoGrace:
    """Knows whether this server has seen an undo recently."""

    _store: Store
    _now_us: Callable[[], int]
    _seen_steps: int = attrs.field(default=0, init=False)
    _ends_us: int | None = attrs.field(default=None, init=False)

    def applies(self) -> bool:
        """Return whether it has. Call this regularly."""
        steps = self._store.net.undo_steps
        if steps and steps != self._seen_steps:  # A snapshot brings a new net, which begins at 0.
            self._ends_us = self._now_us() + UNDO_GRACE_US
        self._seen_steps = steps
        return self._ends_us is not None and self._now_us() < self._ends_us


@attrs.define
class InMemoryBudget:
    """The limits of an in-memory server, whose large content is in memory too."""

    _store: Store
    _memory: MemoryWatch
    _grace: UndoGrace

    def limits(self) -> Limits:
        """Return limits that let small and large content share the memory."""
        size = self._store.net.rows.size

        def divided(total: int) -> NetSize:
            return NetSize(max(total - size.disk_bytes, total // 2), max(total - size.memory_bytes, total // 2), total)

        return Limits(*map(divided, memory_limits(self._memory, size.memory_bytes + size.disk_bytes)))

    def in_force(self) -> NetSize:
        """Return what the net may take now."""
        limits = self.limits()
        return limits.during_undo if self._grace.applies() else limits.usual


class _Report(NamedTuple):
    heard_us: int
    has_undo: bool
    limits: Limits


@attrs.define(eq=False)
class NetBudget:
    """Knows the limits of all members, as long as `run` runs."""

    _store: Store
    _node: Node
    _blobs: BlobStore
    _memory: MemoryWatch
    _disk: DiskUsage
    _runtime: Runtime
    _grace: UndoGrace = attrs.field(init=False)
    _reports: dict[int, _Report] = attrs.field(factory=dict, init=False)
    _reported_us: int = attrs.field(default=0, init=False)
    _undo_peak_bytes: int = attrs.field(default=0, init=False)
    """The most memory that the net has taken during the current undo."""

    def __attrs_post_init__(self) -> None:
        self._grace = UndoGrace(self._store, self._runtime.now_us)
        self._node.receivers[NET_BUDGET_KIND] = self._receive

    async def run(self) -> None:
        """Measure and report until cancelled."""
        seen_version = 0
        while True:
            is_busy = self._store.version != seen_version
            seen_version = self._store.version
            await self._runtime.sleep(POLL_US if is_busy else IDLE_POLL_US)
            net = self._store.net
            self._undo_peak_bytes = max(self._undo_peak_bytes, net.rows.size.memory_bytes) if self._has_undo() else 0
            # A server that is behind takes the net's blobs for files. But if it is full, it needs them to go.
            if net.setting_us and (self._node.has_caught_up_once or self._node.disk_space.is_full):
                self._report()

    def _report(self) -> None:
        net = self._store.net
        is_due = self._runtime.now_us() >= self._reported_us + _RARE_REPORT_US
        if not (is_due or net.rows.rows or net.is_paused or self._node.disk_space.is_full):
            return
        own = self._own_limits()
        has_undo = self._grace.applies()
        is_short = own.usual.memory_bytes < RESUME_BYTES_MIN or any(map(gt, net.rows.size, own.usual))
        if is_due or has_undo or is_short:
            self._reported_us = self._runtime.now_us()
            message = ApplicationMessage(NET_BUDGET_KIND, (_REPORT.pack(has_undo, *own.usual, *own.during_undo),))
            raft = self._node.raft
            for server_id in sorted(raft.configuration.members - {raft.server_id}):
                self._node.send(server_id, message)

    def _receive(self, sender: int, message: ApplicationMessage) -> None:
        if message.strings and len(message.strings[0]) >= _REPORT.size:
            has_undo, *numbers = _REPORT.unpack_from(message.strings[0])
            limits = Limits(NetSize(*numbers[:3]), NetSize(*numbers[3:]))
            self._reports[sender] = _Report(self._runtime.now_us(), has_undo, limits)

    def _recent_reports(self, lifetime_us: int = _REPORT_LIFETIME_US) -> list[_Report]:
        members = self._node.raft.configuration.members
        oldest_us = self._runtime.now_us() - lifetime_us
        return [it for server_id, it in self._reports.items() if server_id in members and it.heard_us > oldest_us]

    def _own_limits(self) -> Limits:
        size = self._store.net.rows.size
        states = self._blobs.states
        # The writer lags behind the store, and what it has yet to save or remove mustn't move the limit.
        pending_bytes = states.size_bytes[BlobState.UNSAVED] - self._blobs.writer.garbage_bytes
        pending_inodes = len(states.unsaved) - self._blobs.writer.garbage_files
        spare = self._disk.spare(size.disk_bytes - pending_bytes, size.inodes - pending_inodes)
        usual_disk_bytes = min(int(_DISK_SHARE * spare.size_bytes), spare.below_ceiling_bytes)
        undo_disk_bytes = min(spare.size_bytes, spare.below_ceiling_bytes)
        # Large content yields to the snapshots, since it counts them as used.
        fits_into_snapshots = size.memory_bytes + undo_disk_bytes // _SNAPSHOT_COPIES if undo_disk_bytes else 0
        usual_bytes, _ = memory_limits(self._memory, size.memory_bytes, fits_into_snapshots)
        _, undo_bytes = memory_limits(self._memory, self._returnable_bytes(), fits_into_snapshots)
        usual = NetSize(usual_bytes, usual_disk_bytes, int(_DISK_SHARE * spare.inodes))
        return Limits(usual, NetSize(undo_bytes, undo_disk_bytes, spare.inodes))

    def _returnable_bytes(self) -> int:
        """Return how much memory would become free without the net, as far as an undo is concerned.

        Trimmed memory comes back late, since the history shares it. If it didn't count meanwhile, a small shortage
        would trim again and again, and take the very versions that the undo needs next.
        """
        net_bytes = self._store.net.rows.size.memory_bytes
        is_urgent = (self._memory.free_bytes or 0) < _URGENT_FACTOR * (self._memory.reserve_bytes or 0)
        return net_bytes if is_urgent else max(net_bytes, self._undo_peak_bytes)

    def limits(self, lifetime_us: int = _RARE_REPORT_LIFETIME_US) -> Limits:
        """Return the limits of the tightest members that have reported within some time."""
        each = [self._own_limits(), *(report.limits for report in self._recent_reports(lifetime_us))]
        return Limits(*(NetSize(*map(min, zip(*sizes, strict=True))) for sizes in zip(*each, strict=True)))

    def in_force(self) -> NetSize:
        """Return what the net may take now."""
        limits = self.limits(_REPORT_LIFETIME_US)
        return limits.during_undo if self._has_undo() else limits.usual

    def _has_undo(self) -> bool:
        return self._grace.applies() or any(report.has_undo for report in self._recent_reports())
