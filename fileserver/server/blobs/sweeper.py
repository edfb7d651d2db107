"""Frees the space of deleted content on a server that has fallen behind because its disk is full.

Such a server can't save or apply the entries that delete the content, nor fetch the blobs of a snapshot. So it asks
the leader which of its blobs are gone. It answers no read until it has applied the changes that freed them.
"""

from __future__ import annotations

from itertools import chain, islice
from typing import Final

import attrs

from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.states import BlobStates
from fileserver.server.blobs.writer import BlobWriter
from raftnode.node.node import Node
from raftnode.runtime import Runtime

PROBED_AT_ONCE: Final = 128
PAUSE_US_MIN: Final = 1_000_000
PAUSE_FACTOR: Final = 4
"""The pause after a pass is this many times as long as the pass, which keeps the leader busy."""


@attrs.frozen
class Sweeper:
    """Finds the blobs that are gone, and has the writer remove them."""

    _node: Node
    _states: BlobStates
    _writer: BlobWriter
    _exchange: BlobExchange
    _runtime: Runtime

    async def run(self) -> None:
        """Make passes whenever the disk is full and this server is behind, until cancelled."""
        node = self._node
        runtime = self._runtime
        while True:
            begun_us = runtime.now_us()
            is_behind = node.is_applying_paused or node.raft.known_commit_index > node.raft.log.last_index
            if node.disk_space.is_full and is_behind:
                await self._sweep()
            await runtime.sleep(max(PAUSE_FACTOR * (runtime.now_us() - begun_us), PAUSE_US_MIN))

    async def _sweep(self) -> None:
        raft = self._node.raft
        # The unsaved ones go first, or they would take the space that becomes free.
        ids = chain([*self._states.unsaved], self._states.saved)
        while batch := [*islice(ids, PROBED_AT_ONCE)]:
            leader = None if raft.is_leader else raft.leader_id
            answers = {} if leader is None else await self._exchange.probe(leader, batch)
            if not any(answers.values()):
                return
            for blob_id, answer in answers.items():
                if answer is Kind.GONE:
                    self._writer.sweep(blob_id)
