"""Gets blobs from other servers, and answers their requests.

Small blobs are first requested in *bundles*, from one server. Like a push, a bundle is only a shortcut: it says nothing
about the blobs that it lacks. Those are fetched one by one, which asks every server and tells damage from deletion.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Final, TypeAlias

import attrs

from fileserver.host.blob_format import BlobDamaged, encode_footer
from fileserver.model.content.blobs import BLOCK_BYTES, BlobId, BlobIds
from fileserver.server.blobs.fetch_queue import Fetch
from fileserver.server.blobs.messages import REQUESTS, BlobBundle, BlobMessage, Kind
from fileserver.server.blobs.progress import InflowWatch
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.states import BlobStates
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Signal

BLOCKS_PER_MESSAGE: Final = 4
TIMEOUT_US_MIN: Final = 1_000_000
TIMEOUT_US_MAX: Final = 60_000_000
_TIMEOUT_FACTOR: Final = 4
"""An answer may take this many times as long as the last one."""
_RETRANSMISSION_US: Final = 4_000_000
"""How long a message may pause halfway before other servers are asked. TCP retransmits four times within this."""
_SILENCE_US_MAX: Final = 10_000_000
"""How long a request stays open on a silent connection. If the network is to blame, the connection breaks by then."""
_OVERDUE_MAX: Final = 256
_LOOK_US: Final = 100_000

_Subject: TypeAlias = BlobId | BlobIds
"""The blob or the bundle that a request is about."""


@attrs.define(eq=False)
class _Request:
    """Questions about one blob or bundle to one server, which are all in flight at once."""

    kind: Kind
    unanswered: set[int]
    """The first blocks of the messages that are still expected."""
    parts: dict[int, tuple[bytes, ...]]
    answered: Signal
    progress_us: int
    """When the server last sent part of the answer, or data that the answer has to wait for."""
    inflow: InflowWatch
    verdict: Kind | None = None
    """An answer other than blocks."""
    is_bundle: bool = False


@attrs.define(eq=False)
class _Search:
    """The state of one fetch across all the servers that it asks."""

    fetch: Fetch
    outcome: Kind = Kind.UNKNOWN
    slow: dict[int, _Request] = attrs.field(factory=dict)
    """By server, the requests that stay open and collect blocks while other servers are asked."""

    def is_impatient_with(self, server: int) -> bool:
        """Return whether to move on early, because the log may be waiting and the source may still send the blob."""
        source = self.fetch.source
        return self.outcome is Kind.UNKNOWN and source is not None and source.server != server

    def still_expects(self, requests: list[_Request]) -> bool:
        """Return whether any of these slow requests is still open, on a connection that can't have lost it."""
        return any(request.inflow.is_reliable for request in self.slow.values() if request in requests)

    def delivered(self) -> list[int]:
        """Return the slow servers that have sent all the requested blocks in the meantime."""
        return [server for server, request in self.slow.items() if not request.unanswered and request.verdict is None]


class BlobExchange:
    """Both sides of fetching a blob."""

    def __init__(self, store: Store, node: Node, states: BlobStates, reader: BlobReader, runtime: Runtime) -> None:
        self.fetched_bytes = 0
        """How much has been received since the start."""
        self.advances = 0
        """Grows whenever a fetch makes progress, even within a message."""
        self._store: Final = store
        self._node: Final = node
        self._reader: Final = reader
        self._states: Final = states
        self._runtime: Final = runtime
        self._requests: Final[dict[tuple[int, _Subject], _Request]] = {}
        """By server and subject, oldest first."""
        self._overdue: Final[OrderedDict[tuple[int, _Subject], int]] = OrderedDict()
        """When the last requests that timed out made progress. Only a late answer shows that the network is slow."""
        self._timeouts_us: Final[dict[int, int]] = {}
        self._preferred = 0
        """The server that has last sent a blob."""

    def receive(self, sender: int, message: BlobMessage) -> None:
        """Handle a request or an answer."""
        if message.kind in REQUESTS:
            self._answer(sender, message)
            return
        request = self._answered_request(sender, message.blob_id)
        if request is None or message.first not in request.unanswered:
            return
        if message.kind is Kind.PUSHED:
            request.progress_us = self._runtime.now_us()
            self._send(sender, message._replace(kind=request.kind))
            return
        if not message.blocks:
            request.verdict = message.kind
        self._add_answer(sender, request, message.first, message.blocks)

    def receive_bundle(self, sender: int, bundle: BlobBundle) -> None:
        """Handle a request for a bundle, or an answer."""
        if not bundle.contents:
            self._answer_bundle(sender, bundle.ids)
        elif (request := self._answered_request(sender, bundle.ids)) and request.unanswered:
            self._add_answer(sender, request, 0, bundle.contents)

    def _answered_request(self, sender: int, subject: _Subject) -> _Request | None:
        """Adjust a server's timeout to how long an answer has taken, and return the request if it is still open."""
        request = self._requests.get((sender, subject))
        since_us = self._overdue.pop((sender, subject), None)
        if since_us is None and request is not None:
            since_us = request.progress_us
        if since_us is not None:
            taken_us = self._runtime.now_us() - since_us
            self._timeouts_us[sender] = min(max(taken_us * _TIMEOUT_FACTOR, TIMEOUT_US_MIN), TIMEOUT_US_MAX)
        return request

    def _add_answer(self, sender: int, request: _Request, first: int, blocks: tuple[bytes, ...]) -> None:
        request.unanswered.remove(first)
        if blocks:
            request.parts[first] = blocks
            self.advances += 1
            self.fetched_bytes += sum(map(len, blocks))
        if request.verdict or not request.unanswered:
            request.answered.set()
        now_us = self._runtime.now_us()
        for (server, _), later in reversed(self._requests.items()):
            if server == sender:
                later.progress_us = now_us
            if later is request:
                break

    def note_pushed(self, sender: int, blob_id: BlobId, blocks: Sequence[bytes]) -> None:
        """Count a pushed blob, and let it answer the open request to its sender, if there is one."""
        self.advances += 1
        self.fetched_bytes += blob_id.size
        request = self._requests.get((sender, blob_id))
        if request is not None:
            for first in request.unanswered:
                request.parts[first] = tuple(blocks[first : first + BLOCKS_PER_MESSAGE])
            request.unanswered.clear()
            request.answered.set()

    # Answering

    def _answer(self, sender: int, request: BlobMessage) -> None:
        sealer = self._store.sealer
        blob_id = request.blob_id
        is_created = blob_id.number < sealer.next_number
        if sealer.has_freed(blob_id) or blob_id in self._states.gone:
            self._send(sender, request._replace(kind=Kind.GONE))
        elif request.kind is Kind.PROBE:
            self._send(sender, request._replace(kind=Kind.NEEDED if is_created else Kind.UNKNOWN))
        elif self._states.has(blob_id):
            blob = sealer.table.open(blob_id)
            start = request.first * BLOCK_BYTES
            extent = blob.whole()[start : start + BLOCKS_PER_MESSAGE * BLOCK_BYTES]
            if blocks := extent.from_memory():
                self._send_blocks(sender, request, blocks)
            else:
                self._reader.read(extent, partial(self._send_blocks, sender, request), caches=False)
        else:  # Reading it would report damage, but entries that are yet to be applied again may have freed it.
            is_owed = request.kind is Kind.CLAIM or (is_created and blob_id not in self._store.stagings.promised)
            self._send(sender, request._replace(kind=Kind.DAMAGED if is_owed else Kind.UNKNOWN))

    def _answer_bundle(self, sender: int, ids: BlobIds) -> None:
        contents: dict[int, bytes] = {}

        def add(place: int, blocks: list[bytes] | None) -> None:
            contents[place] = b"".join(blocks or ())
            if len(contents) == len(ids):
                answer = BlobBundle(ids, tuple(contents[each] for each in range(len(ids))))
                self._node.send(sender, answer.encode(), is_background=True)

        for place, blob_id in enumerate(ids):
            blob = self._store.sealer.table.get(blob_id)
            if blob is not None and self._states.has(blob_id):
                self._reader.read(blob.whole(), partial(add, place), caches=False)
            else:
                add(place, None)

    def _send_blocks(self, to: int, request: BlobMessage, blocks: list[bytes] | None) -> None:
        self._send(to, request._replace(kind=Kind.BLOCKS if blocks else Kind.DAMAGED, blocks=tuple(blocks or ())))

    def _send(self, to: int, message: BlobMessage) -> bool:
        return self._node.send(to, message.encode(), is_background=bool(message.blocks))

    # Asking

    async def fetch(self, fetch: Fetch) -> list[bytes] | Kind:
        """Ask each server in turn, until one has sent a blob, and return its blocks.

        Otherwise return `GONE` if any server says so, or `DAMAGED` if even the leader or the server that has vouched
        says so, or else `UNKNOWN`.
        """
        search = _Search(fetch)
        try:
            found = await self._ask_each(search)
            # A slow server looks like one whose answer was lost. Waiting for it alone could stall the log for a minute,
            # but abandoning it could discard the only copy within reach. So keep listening while retrying the others.
            awaited = set(search.slow)
            requests = [*search.slow.values()]
            while found is Kind.UNKNOWN and awaited:
                if not (self._is_needed_by_leader(fetch) or search.still_expects(requests)):
                    break
                found = await self._ask_each(search)
                awaited.intersection_update(search.slow)
            return found
        finally:
            for server in search.slow:
                self._close(server, fetch.blob_id)

    async def fetch_bundle(self, ids: BlobIds) -> dict[BlobId, bytes]:
        """Ask the likeliest server once for small blobs, and return the intact ones that it has sent."""
        node = self._node
        servers = filter(node.supported_version, self._servers_to_ask(_Search(Fetch(ids[0]))))
        server = next(servers, None)
        if server is None or (server, ids) in self._requests or not node.send(server, BlobBundle(ids).encode()):
            return {}
        request = self._open(server, ids, Kind.REQUEST, {0}, {})
        request.is_bundle = True
        try:
            await self._await_answers(server, ids)
        finally:
            self._requests.pop((server, ids), None)
        received = zip(ids, request.parts.get(0, ()), strict=False)
        return {blob_id: content for blob_id, content in received if _is_intact(blob_id, [content])}

    def _is_needed_by_leader(self, fetch: Fetch) -> bool:
        is_from_leader = fetch.source is not None and fetch.source.server == self._node.raft.leader_id
        return is_from_leader and not self._states.has(fetch.blob_id)

    async def _ask_each(self, search: _Search) -> list[bytes] | Kind:
        raft = self._node.raft
        source = search.fetch.source
        voucher = source.server if source is not None and source.has_vouched else None
        for server in self._servers_to_ask(search):
            delivered = search.delivered()
            if delivered and server not in delivered:
                continue
            kind = Kind.CLAIM if server == voucher else Kind.REQUEST
            found = await self._fetch_from(server, kind, search)
            if isinstance(found, list):
                self._preferred = server
                return found
            if found is Kind.GONE and source is not None:
                return found  # Entries are waiting, and the next server may not answer at all.
            # A server with a longer history, or one that is behind, may still have what another has freed.
            is_authoritative = server == (voucher or raft.leader_id)
            if found is Kind.GONE or (is_authoritative and search.outcome is not Kind.GONE):
                search.outcome = found
        return search.outcome

    def _servers_to_ask(self, search: _Search) -> list[int]:
        """Return the other servers: first the one most likely to have the blob, and otherwise the leader last."""
        raft = self._node.raft
        fetch = search.fetch
        candidates = {raft.leader_id, *search.slow}
        # The leader passes an unfinished upload on. Asking the uploader too would send it over that link twice.
        if fetch.callbacks or raft.is_leader or fetch.blob_id not in self._store.stagings.promised:
            candidates.update(raft.configuration.members)
        first = self._preferred
        if fetch.source is not None:
            first = fetch.source.server
            candidates.add(first)
        others = [server for server in candidates if server and server != raft.server_id]
        return sorted(others, key=lambda server: (server != first, server == raft.leader_id, server))

    async def probe(self, server: int, ids: Iterable[BlobId]) -> dict[BlobId, Kind | None]:
        """Ask a server in one round trip which blobs are `GONE`, and return its answers; None where there is none."""
        asked = [blob_id for blob_id in ids if self._ask(server, Kind.PROBE, blob_id, [0], {})]
        return {blob_id: await self._await_answers(server, blob_id) for blob_id in asked}

    async def _fetch_from(self, server: int, kind: Kind, search: _Search) -> list[bytes] | Kind:
        blob_id = search.fetch.blob_id
        firsts = blob_id.block_numbers[::BLOCKS_PER_MESSAGE]
        parts: dict[int, tuple[bytes, ...]] = {}
        if server in search.slow:
            request = search.slow.pop(server)
            parts = request.parts
            verdict = await self._await_answers(server, blob_id, search)
            if verdict is not None or not parts or server in search.slow:
                return verdict or Kind.UNKNOWN
        while (count := len(parts)) < len(firsts):
            if not self._ask(server, kind, blob_id, [first for first in firsts if first not in parts], parts):
                return Kind.UNKNOWN
            verdict = await self._await_answers(server, blob_id, search)
            if verdict is not None or len(parts) == count or server in search.slow:
                return verdict or Kind.UNKNOWN
        blocks = [*chain.from_iterable(map(parts.__getitem__, firsts))]
        return blocks if _is_intact(blob_id, blocks) else Kind.DAMAGED

    def _ask(
        self, server: int, kind: Kind, blob_id: BlobId, firsts: Iterable[int], parts: dict[int, tuple[bytes, ...]]
    ) -> bool:
        """Send requests whose blocks will be added to ``parts``. Return whether to call `_await_answers`."""
        key = (server, blob_id)
        if key in self._requests:  # A probe and a request for the same blob would get each other's answers.
            return False
        self._overdue.pop(key, None)
        if self._node.supported_version(server) is None:
            return False
        sent = {first for first in firsts if self._send(server, BlobMessage(kind, blob_id, first))}
        self._open(server, blob_id, kind, sent, parts)
        return True

    def _open(
        self, server: int, subject: _Subject, kind: Kind, sent: set[int], parts: dict[int, tuple[bytes, ...]]
    ) -> _Request:
        inflow = InflowWatch(self._node.inbox.inflows[server])
        request = _Request(kind, sent, parts, self._runtime.signal(), self._runtime.now_us(), inflow)
        self._requests[server, subject] = request
        return request

    async def _await_answers(self, server: int, subject: _Subject, search: _Search | None = None) -> Kind | None:
        """Wait until a request is answered or overdue, and return any answer other than blocks.

        If the search has to move on before that, leave the request open in `_Search.slow`.
        """
        runtime = self._runtime
        request = self._requests[server, subject]
        started_us = runtime.now_us()
        while self._expects_answer(server, request):
            inflow = request.inflow
            if inflow.has_advanced() and inflow.may_be_queued:
                request.progress_us = runtime.now_us()
                self.advances += 1
            patience_us = self._timeouts_us.get(server, TIMEOUT_US_MIN)
            if inflow.is_halfway:
                patience_us = max(patience_us, _RETRANSMISSION_US)
            deadline_us = request.progress_us + patience_us
            if (search is not None or request.is_bundle) and inflow.is_reliable:
                deadline_us = max(deadline_us, request.progress_us + _SILENCE_US_MAX)
            if runtime.now_us() >= deadline_us or (search is not None and search.delivered()):
                break
            if search is not None:
                if search.is_impatient_with(server):
                    patience_us = TIMEOUT_US_MIN
                move_on_us = max(request.progress_us + patience_us, started_us + TIMEOUT_US_MIN)
                if runtime.now_us() >= move_on_us:
                    search.slow[server] = request
                    return None
                deadline_us = min(deadline_us, move_on_us)
            # Meanwhile the server may disconnect, or its answers to other requests may shorten the timeout.
            await runtime.wait_until(request.answered, min(deadline_us, runtime.now_us() + _LOOK_US))
        self._close(server, subject)
        return request.verdict

    def _expects_answer(self, server: int, request: _Request) -> bool:
        return bool(request.unanswered) and request.verdict is None and self._node.supported_version(server) is not None

    def _close(self, server: int, subject: _Subject) -> None:
        """Stop collecting a request's answers. A late one still adjusts the server's timeout."""
        request = self._requests.pop((server, subject))
        if self._expects_answer(server, request):
            self._overdue[server, subject] = request.progress_us
            if len(self._overdue) > _OVERDUE_MAX:
                self._overdue.popitem(last=False)


def _is_intact(blob_id: BlobId, blocks: Sequence[bytes]) -> bool:
    try:
        encode_footer(blob_id, blocks)
    except BlobDamaged:
        return False
    return True
