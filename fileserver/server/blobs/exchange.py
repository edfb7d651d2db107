"""Gets blobs from other servers, and answers their requests."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Container
from functools import partial
from typing import Final

import attrs

from fileserver.model.blobs import BLOCK_BYTES, BlobId
from fileserver.server.blobs.file_format import BlobDamaged, encode_footer
from fileserver.server.blobs.messages import BlobMessage, Kind
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Signal

BLOCKS_PER_MESSAGE: Final = 4
TIMEOUT_US_MIN: Final = 1_000_000
TIMEOUT_US_MAX: Final = 60_000_000
_TIMEOUT_FACTOR: Final = 4
"""A request may take this many times as long as the last one that was answered."""
_OVERDUE_MAX: Final = 256


@attrs.define(eq=False)
class _Request:
    answered: Signal
    sent_us: int
    answer: BlobMessage | None = None


class BlobExchange:
    """Both sides of fetching a blob."""

    def __init__(
        self,
        store: Store,
        node: Node,
        reader: BlobReader,
        writer: BlobWriter,
        gone: Container[BlobId],
        runtime: Runtime,
    ) -> None:
        """``gone`` has the blobs that other servers have called so."""
        self.fetched_bytes = 0
        """How much has been received since the start."""
        self._store: Final = store
        self._node: Final = node
        self._reader: Final = reader
        self._has: Final = writer.has
        self._gone: Final = gone
        self._runtime: Final = runtime
        self._requests: Final[dict[tuple[int, BlobId, int], _Request]] = {}
        """By server, blob and first block."""
        self._overdue: Final[OrderedDict[tuple[int, BlobId, int], _Request]] = OrderedDict()
        """The last requests that have timed out. Only a late answer shows that the network is slow, and not broken."""
        self._timeouts_us: Final[dict[int, int]] = {}
        self._preferred = 0
        """The server that has last sent a blob."""

    def receive(self, sender: int, message: BlobMessage) -> None:
        """Handle a request or an answer."""
        if message.kind in (Kind.REQUEST, Kind.PROBE):
            self._answer(sender, message)
            return
        key = sender, message.blob_id, message.first
        if request := self._requests.get(key) or self._overdue.pop(key, None):
            request.answer = message
            request.answered.set()
            timeout_us = (self._runtime.now_us() - request.sent_us) * _TIMEOUT_FACTOR
            self._timeouts_us[sender] = min(max(timeout_us, TIMEOUT_US_MIN), TIMEOUT_US_MAX)

    # Answering

    def _answer(self, sender: int, request: BlobMessage) -> None:
        sealer, blob_id = self._store.sealer, request.blob_id
        blob = sealer.table.get(blob_id)
        if blob_id.number >= sealer.next_number:
            self._send(sender, request._replace(kind=Kind.UNKNOWN))
        elif blob is None or blob_id in self._gone:
            self._send(sender, request._replace(kind=Kind.GONE))
        elif request.kind is Kind.PROBE:
            self._send(sender, request._replace(kind=Kind.NEEDED))
        elif not self._has(blob_id):
            # Reading it would report damage, but entries that are yet to be applied again may have freed it.
            self._send(sender, request._replace(kind=Kind.DAMAGED))
        else:
            extent = blob.whole()[request.first * BLOCK_BYTES : (request.first + BLOCKS_PER_MESSAGE) * BLOCK_BYTES]
            self._reader.read(extent, partial(self._send_blocks, sender, request), caches=False)

    def _send_blocks(self, to: int, request: BlobMessage, blocks: list[bytes] | None) -> None:
        self._send(to, request._replace(kind=Kind.BLOCKS if blocks else Kind.DAMAGED, blocks=tuple(blocks or ())))

    def _send(self, to: int, message: BlobMessage) -> bool:
        return self._node.send(to, message.encode())

    # Asking

    async def fetch(self, blob_id: BlobId) -> list[bytes] | Kind:
        """Ask each server once, until one has sent a blob, and return its blocks.

        Otherwise return `GONE` if any server says so, or `DAMAGED` if even the leader says so, or else `UNKNOWN`.
        """
        raft, outcome = self._node.raft, Kind.UNKNOWN
        others = {*raft.configuration.members, raft.leader_id or raft.server_id} - {raft.server_id}
        for server in sorted(others, key=lambda each: (each != self._preferred, each == raft.leader_id, each)):
            found = await self._fetch_from(server, blob_id)
            if isinstance(found, list):
                self._preferred = server
                return found
            # A server with a longer history, or one that is behind, may still have what another has freed.
            if found is Kind.GONE or (server == raft.leader_id and outcome is not Kind.GONE):
                outcome = found
        return outcome

    async def probe(self, server: int, blob_id: BlobId) -> Kind | None:
        """Ask a server whether a blob is `GONE`, and return its answer; None if there is none."""
        answer = await self._ask(server, BlobMessage(Kind.PROBE, blob_id, 0))
        return None if answer is None else answer.kind

    async def _fetch_from(self, server: int, blob_id: BlobId) -> list[bytes] | Kind:
        blocks: list[bytes] = []
        while len(blocks) < len(blob_id.block_numbers):
            answer = await self._ask(server, BlobMessage(Kind.REQUEST, blob_id, len(blocks)))
            if answer is None or not answer.blocks:
                return Kind.UNKNOWN if answer is None else answer.kind
            blocks += answer.blocks
            self.fetched_bytes += sum(map(len, answer.blocks))
        try:
            encode_footer(blob_id, blocks)
        except BlobDamaged:
            return Kind.DAMAGED
        return blocks

    async def _ask(self, server: int, message: BlobMessage) -> BlobMessage | None:
        """Send a request and return the answer; None if there is none in time."""
        key = server, message.blob_id, message.first
        if key in self._requests:  # A probe and a request for the same blob would get each other's answers.
            return None
        self._overdue.pop(key, None)
        if self._node.supported_version(server) is None or not self._send(server, message):
            return None
        request = self._requests[key] = _Request(self._runtime.signal(), self._runtime.now_us())
        await self._runtime.wait_until(
            request.answered, request.sent_us + self._timeouts_us.get(server, TIMEOUT_US_MIN)
        )
        del self._requests[key]
        if request.answer is None:
            self._overdue[key] = request
            if len(self._overdue) > _OVERDUE_MAX:
                self._overdue.popitem(last=False)
        return request.answer
