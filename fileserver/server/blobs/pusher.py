"""Sends small blobs without waiting for requests, and receives them (:mod:`fileserver.server.blobs.distributor`).

A push is only a shortcut: if one is lost or declined, its blob is pulled like any other. But a request can also
cross a push that is merely slow. So the first answer is just `PUSHED`, which queues behind the push on its connection.
By the time that arrives, the push has satisfied the request, or else the request is repeated.

An upload's first blob is *sent ahead* to the leader while the log is still assigning its id. Until then, its session
and staging identify it. Size and checksum wouldn't, since a client can choose content with the CRC of somebody else's.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from fileserver.host.blob_format import BlobDamaged, encode_footer
from fileserver.model.content.blobs import BlobId, BlobIds
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.messages import BlobAhead, BlobMessage, Kind, StagingKey
from fileserver.server.blobs.push_window import PushWindow
from fileserver.server.blobs.states import BlobStates
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime

UNNAMED_US_MAX: Final = 10_000_000
"""A promise that takes longer has probably failed."""
_UNCONFIRMED_MAX: Final = 1024


class _Unnamed(NamedTuple):
    """A blob that was sent ahead, and whose promise this server has yet to apply."""

    sender: int
    receiver: int
    blocks: Sequence[bytes]
    """Empty on the sender."""
    expires_us: int


@attrs.define(eq=False)
class BlobPusher:
    """Both sides of a push. The attributes are read-only."""

    _store: Store
    _node: Node
    _states: BlobStates
    _writer: BlobWriter
    _exchange: BlobExchange
    _runtime: Runtime
    unnamed: dict[StagingKey, _Unnamed] = attrs.field(factory=dict, init=False)
    """The senders' windows limit their size."""
    _unconfirmed: OrderedDict[tuple[int, BlobIds], set[int]] = attrs.field(factory=OrderedDict, init=False)
    """By server and blob, the pushed blocks that were neither acknowledged nor requested since."""
    _windows: defaultdict[int, PushWindow] = attrs.field(factory=lambda: defaultdict(PushWindow), init=False)

    # Sending

    def send_ahead(self, staging: int, blocks: Sequence[bytes]) -> None:
        """Send the first blob of one of this server's stagings to the leader, if the window has room."""
        raft = self._node.raft
        leader = raft.leader_id
        key = StagingKey(self._node.submissions.session, staging)
        size_bytes = sum(map(len, blocks))
        if leader is None or raft.is_leader or not key.session or not self._may_push(leader, size_bytes):
            return
        if self._node.send(leader, BlobAhead(key, tuple(blocks)).encode(), is_background=True):
            now_us = self._runtime.now_us()
            self._windows[leader].begin(key, size_bytes, now_us, is_pushed=True)
            self.unnamed[key] = _Unnamed(raft.server_id, leader, (), now_us + UNNAMED_US_MAX)

    def push(self, to: int, ids: BlobIds) -> None:
        """Send a single blob if it is in memory and the window has room. Otherwise expect it to be pulled."""
        blob_id = ids[0]
        if len(ids) == 1 and self._may_push(to, blob_id.size):
            blob = self._store.sealer.table.get(blob_id)
            if blob is not None and (blocks := blob.whole().from_memory()):
                message = BlobMessage(Kind.PUSH, blob_id, 0, tuple(blocks))
                is_sent = self._node.send(to, message.encode(), is_background=True)
                self._windows[to].begin(ids, blob_id.size, self._runtime.now_us(), is_pushed=is_sent)
                self._note_sent(to, blob_id)
                return
        self.expect_pull(to, ids)

    def _may_push(self, to: int, size_bytes: int) -> bool:
        return self._windows[to].has_room(size_bytes, self._runtime.now_us())

    def expect_pull(self, server: int, ids: BlobIds) -> None:
        """Measure how long a server takes to pull a single blob."""
        if len(ids) == 1:
            self._windows[server].begin(ids, ids[0].size, self._runtime.now_us(), is_pushed=False)

    def is_pushing(self, to: int, ids: BlobIds) -> bool:
        """Return whether a push is on its way, so that the server needn't be told about the blob."""
        return self._windows[to].is_pushing(ids, self._runtime.now_us())

    def acknowledge(self, server: int, ids: BlobIds) -> None:
        """Note that a server has flushed blobs."""
        self._windows[server].acknowledge(ids, self._runtime.now_us())
        self._unconfirmed.pop((server, ids), None)

    def _note_sent(self, to: int, blob_id: BlobId) -> None:
        self._unconfirmed[to, (blob_id,)] = set(blob_id.block_numbers)
        if len(self._unconfirmed) > _UNCONFIRMED_MAX:
            self._unconfirmed.popitem(last=False)

    def answer(self, sender: int, request: BlobMessage) -> None:
        """Answer a request for blocks, without repeating those that may still be on their way."""
        pushed = self._unconfirmed.get((sender, (request.blob_id,)), set())
        if request.first in pushed:
            pushed.remove(request.first)
            self._node.send(sender, request._replace(kind=Kind.PUSHED).encode(), is_background=True)
        else:
            self._exchange.receive(sender, request)

    # Receiving

    def hold(self, sender: int, message: BlobAhead) -> None:
        """Keep a blob that was sent ahead until it has an id."""
        raft = self._node.raft
        if raft.is_leader:
            expires_us = self._runtime.now_us() + UNNAMED_US_MAX
            self.unnamed[message.staging] = _Unnamed(sender, raft.server_id, message.blocks, expires_us)

    def match_promises(self) -> list[tuple[int, BlobId]]:
        """Find the ids of blobs that were sent ahead. Accept the received ones, and return them with their senders."""
        now_us = self._runtime.now_us()
        received = []
        for key, unnamed in [*self.unnamed.items()]:
            blob_id = self._store.stagings.first_blob(*key)
            if blob_id is not None or now_us >= unnamed.expires_us:
                del self.unnamed[key]
            if blob_id is None:
                continue
            if unnamed.sender == self._node.raft.server_id:
                self._windows[unnamed.receiver].rename(key, (blob_id,))
                self._note_sent(unnamed.receiver, blob_id)
            else:
                self.accept(unnamed.sender, blob_id, unnamed.blocks)
                received.append((unnamed.sender, blob_id))
        return received

    def accept(self, sender: int, blob_id: BlobId, blocks: Sequence[bytes]) -> None:
        """Save a pushed blob, unless it is corrupt or needless, or the disk is full and memory would fill up."""
        try:
            encode_footer(blob_id, blocks)
        except BlobDamaged:
            return
        self._exchange.note_pushed(sender, blob_id, blocks)
        is_freed = blob_id in self._states.gone or self._store.sealer.has_freed(blob_id)
        lacks_room = self._writer.is_behind and self._writer.disk_full is not None
        if not (self._states.has(blob_id) or is_freed or lacks_room):
            self._writer.add_blocks(blob_id, blocks, caches=False)
