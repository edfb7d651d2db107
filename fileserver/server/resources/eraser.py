"""Erases purged content from this server's log and snapshots (:mod:`fileserver.store.tables.purges`).

The log continues in a new file, and new snapshots push out the older files as they always do. So the server keeps two
snapshots at all times, and a follower that is catching up keeps what it needs. Blobs go by themselves.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.commands import NoteErased, Proposal
from fileserver.server.resources.own_batches import execute_batch
from fileserver.server.resources.reclaimer import SNAPSHOTS
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say
from raftnode.storage.storage import Storage

IDLE_POLL_US: Final = 500_000
POLL_US: Final = 50_000
PAUSE_US_MIN: Final = 5_000_000
PAUSE_FACTOR: Final = 4
"""A pause is this many times as long as the snapshots before it, since a script may purge files all day."""


@attrs.frozen
class Eraser:
    """Runs on every server."""

    _store: Store
    _node: Node
    _storage: Storage
    _runtime: Runtime
    _say: Say

    async def run(self) -> None:
        """Erase what has been purged, again and again, until cancelled."""
        while True:
            await self._runtime.sleep(IDLE_POLL_US)
            # On a full disk, the log needs what room is left, and the reclaimer makes more.
            is_due = self._store.purges.due_count(self._node.clock.now_us()) > self._erased
            if is_due and not self._storage.shortage():
                await self._erase()

    @property
    def _erased(self) -> int:
        return self._store.purges.erased.get(self._node.raft.server_id, 0)

    async def _erase(self) -> None:
        await self._note(self._erased)  # A server that is replaying its log may find that it has done the work before.
        count = self._store.purges.count
        index = self._node.replica.applied_index
        if count == self._erased:
            return
        while self._node.raft.persisted_index < index:  # Otherwise purged entries could reach the new file.
            await self._runtime.sleep(POLL_US)
        while not await self._node.retire_log():
            await self._runtime.sleep(PAUSE_US_MIN)
        while self._erased < count:
            spent_us = 0 if self._storage.shortage() else sum([await self._snapshot() for _ in range(SNAPSHOTS)])
            await self._runtime.sleep(IDLE_POLL_US)  # The log is shortened just after a snapshot.
            if await self._runtime.run_blocking(self._storage.has_erased, index):
                await self._note(count)
                self._say("purged content erased", purges=count)
            await self._runtime.sleep(max(PAUSE_FACTOR * spent_us, PAUSE_US_MIN))

    async def _snapshot(self) -> int:
        """Make a snapshot, and return how long that took with room on the disk."""
        await self._note(self._erased)  # A new snapshot needs a new entry.
        index = self._node.replica.applied_index
        spent_us = 0
        self._node.request_snapshot()
        while (latest := self._node.raft.snapshot) is None or latest.last_included_index < index:
            await self._runtime.sleep(POLL_US)
            if not self._storage.shortage():
                spent_us += POLL_US
            if not spent_us % PAUSE_US_MIN:  # The request may have found no room, or another snapshot being installed.
                self._node.request_snapshot()
        return spent_us

    async def _note(self, count: int) -> None:
        proposal = Proposal((NoteErased(self._node.raft.server_id, count),))
        await execute_batch(self._node, self._runtime, encode_batch([proposal], self._store.cluster_version))
