"""The blobs of one server's uploads, until this server and a majority have flushed them.

An upload times out only if it makes no progress, or has no leader. Disks report no progress within a blob,
so the timeout grows with the size.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from fileserver.model.content.blobs import BlobIds
from fileserver.model.errors import Error, NotApplied, Reason
from fileserver.server.backend.request_clock import RequestClock
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.fetch_queue import FirstPeer
from raftnode.node.node import Node

ASK_AGAIN_US: Final = 500_000
SLOWEST_BYTES_PER_SECOND: Final = 256 << 10


@attrs.define(eq=False)
class _Pending:
    done: Callable[[Error | None], None]
    since_us: int
    """When it began, or last made progress."""
    asked_us: int
    is_stored: bool | None = False
    """Whether this server has flushed the blobs; None while it is trying to."""
    is_replicated: bool = False


class PendingBlobs:
    """The uploading side of :mod:`fileserver.server.blobs.distributor`."""

    def __init__(self, node: Node, blobs: BlobStore, clock: RequestClock) -> None:
        self.waiting: Final[dict[BlobIds, _Pending]] = {}
        self._node: Final = node
        self._blobs: Final = blobs
        self._clock: Final = clock
        self._progress_us = 0
        self._leader_seen_us = 0

    def add(self, ids: BlobIds, done: Callable[[Error | None], None]) -> None:
        """Replicate blobs, and call back exactly once. No other caller may be waiting for the same ones."""
        now_us = self._clock.now_us()
        pending = self.waiting[ids] = _Pending(done, now_us, now_us)
        self._ask(ids, pending)

    def check(self) -> None:
        """Fail the uploads that can't go on or have waited too long, and ask again for the others."""
        node = self._node
        clock = self._clock
        now_us = clock.now_us()
        is_full = node.refuses_changes or self._blobs.writer.disk_full is not None
        if node.raft.leader_id is not None:
            self._leader_seen_us = now_us
        for ids, pending in [*self.waiting.items()]:
            if self._blobs.distributor.has_advanced(ids):
                pending.since_us = now_us
            if is_full:
                self._finish(ids, NotApplied(Reason.DISK_FULL))
            elif clock.unavailable or now_us >= self._deadline_us(ids, pending):
                self._finish(ids, clock.timed_out())
            elif now_us >= pending.asked_us + ASK_AGAIN_US:
                pending.asked_us = now_us
                self._ask(ids, pending)

    def _deadline_us(self, ids: BlobIds, pending: _Pending) -> int:
        progress_us = max(pending.since_us, self._progress_us)
        transfer_us = sum(blob_id.size for blob_id in ids) * 1_000_000 // SLOWEST_BYTES_PER_SECOND
        with_leader_us = max(self._leader_seen_us - progress_us, 0)
        return progress_us + min(transfer_us, with_leader_us) + self._clock.timeout_us

    def _ask(self, ids: BlobIds, pending: _Pending) -> None:
        if pending.is_stored is False:
            pending.is_stored = None
            self._blobs.receiver.obtain(ids, FirstPeer(self._node.raft.server_id), partial(self._stored, ids))
        if ids in self.waiting and not pending.is_replicated:
            self._blobs.distributor.spread(ids, partial(self._replicated, ids, pending))

    def _stored(self, ids: BlobIds, has_succeeded: bool) -> None:
        if pending := self.waiting.get(ids):
            pending.is_stored = has_succeeded
            self._finish_if_done(ids, pending)

    def _replicated(self, ids: BlobIds, pending: _Pending) -> None:
        pending.is_replicated = True
        self._finish_if_done(ids, pending)

    def _finish_if_done(self, ids: BlobIds, pending: _Pending) -> None:
        if pending.is_stored and pending.is_replicated:
            self._progress_us = self._clock.now_us()
            self._finish(ids, None)

    def _finish(self, ids: BlobIds, error: Error | None) -> None:
        if pending := self.waiting.pop(ids, None):
            self._blobs.distributor.forget(ids)
            pending.done(error)
            self._node.wake()
