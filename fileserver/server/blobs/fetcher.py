"""The queue of blobs to get from other servers, because their files are damaged or this server has never had them."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection
from functools import partial
from typing import Final, TypeAlias

from fileserver.model.blobs import BlobId
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.exchange import BlobExchange, Source
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.runtime import Runtime

FETCHERS: Final = 8

FetchCallback: TypeAlias = Callable[[Kind], None]
"""Gets `BLOCKS` if this server has the blob now, and otherwise why not (:meth:`BlobExchange.fetch`)."""


class BlobFetcher:
    """Fetches blobs, no faster than they are saved."""

    def __init__(
        self,
        store: Store,
        exchange: BlobExchange,
        reader: BlobReader,
        writer: BlobWriter,
        runtime: Runtime,
        on_outcome: Callable[[BlobId, Kind], None],
    ) -> None:
        """``on_outcome`` is called after each attempt."""
        self._store: Final = store
        self._exchange: Final = exchange
        self._reader: Final = reader
        self._writer: Final = writer
        self._runtime: Final = runtime
        self._on_outcome: Final = on_outcome
        self._queue: Final[OrderedDict[BlobId, None]] = OrderedDict()
        self._callbacks: Final[dict[BlobId, list[FetchCallback]]] = {}
        """For each blob that is queued or being fetched."""
        self._sources: Final[dict[BlobId, Source]] = {}
        self._borrowers: Final[dict[BlobId, list[Callable[[list[bytes]], None]]]] = {}
        self._work: Final = Condition(runtime)

    def add(self, blob_id: BlobId, done: FetchCallback | None = None, source: Source | None = None) -> None:
        """Make one attempt to fetch a blob. It goes first if a caller waits for the outcome.

        A blob with a ``source`` belongs to an upload, and the store needn't know it yet. It keeps its place, unless an
        entry is waiting for it.
        """
        if blob_id not in self._callbacks:
            self._callbacks[blob_id], self._queue[blob_id] = [], None
            self._work.notify_all()
        if done is not None:
            self._callbacks[blob_id].append(done)
        if source is not None and (source.has_vouched or blob_id not in self._sources):
            self._sources[blob_id] = source
        if done is not None and (source is None or source.has_vouched) and blob_id in self._queue:
            self._queue.move_to_end(blob_id, last=False)

    def add_for_read(self, blob_id: BlobId, done: FetchCallback, lend: Callable[[list[bytes]], None]) -> None:
        """Fetch a blob as `add` does. If there is no room to save it, pass its blocks to ``lend`` instead."""

        def lent(blocks: list[bytes]) -> None:
            self._callbacks[blob_id].remove(done)
            lend(blocks)

        self.add(blob_id, done)
        self._borrowers.setdefault(blob_id, []).append(lent)

    async def fetch_all(self, ids: Collection[BlobId]) -> bool:
        """Fetch blobs, a few at a time. Return False as soon as one is temporarily unavailable."""
        waiting: set[BlobId] = set()
        outcomes: set[Kind] = set()
        progress = Condition(self._runtime)

        def done(blob_id: BlobId, outcome: Kind) -> None:
            waiting.remove(blob_id)
            outcomes.add(outcome)
            progress.notify_all()

        for blob_id in ids:
            await progress.wait_for(lambda: len(waiting) < FETCHERS)
            if Kind.UNKNOWN in outcomes:
                break
            waiting.add(blob_id)
            self.add(blob_id, partial(done, blob_id))
        await progress.wait_for(lambda: not waiting)
        return Kind.UNKNOWN not in outcomes

    async def run(self) -> None:
        """Fetch one blob after the other, until cancelled. Several tasks can do so."""
        while True:
            await self._work.wait_for(lambda: self._queue)
            await self._attempt(self._queue.popitem(last=False)[0])

    async def _attempt(self, blob_id: BlobId) -> None:
        source = self._sources.get(blob_id)
        outcome = await self._fetch(blob_id, source)
        if (latest := self._sources.pop(blob_id, None)) != source and outcome is not Kind.BLOCKS:
            outcome = await self._fetch(blob_id, latest)  # It may have been asked too early.
            self._sources.pop(blob_id, None)
        self._borrowers.pop(blob_id, None)
        self._on_outcome(blob_id, outcome)
        for done in self._callbacks.pop(blob_id):
            done(outcome)

    async def _fetch(self, blob_id: BlobId, source: Source | None) -> Kind:
        writer = self._writer
        await writer.throttle()
        if not self._is_wanted(blob_id, source):
            return Kind.GONE
        if writer.has(blob_id):
            return Kind.BLOCKS
        lacks_room = writer.is_behind and writer.disk_full is not None
        if lacks_room and blob_id not in self._borrowers:
            return Kind.UNKNOWN
        found = await self._exchange.fetch(blob_id, source)
        if isinstance(found, Kind):  # The read error may have passed, or an operator has put the file back.
            found = await self._reader.read_distrusted(blob_id) or found
        if isinstance(found, Kind):
            return found
        if not self._is_wanted(blob_id, source):
            return Kind.GONE
        if lacks_room:
            while borrowers := self._borrowers.pop(blob_id, None):
                for lend in borrowers:
                    lend(found)
            return Kind.UNKNOWN
        # Clients read from the server that they have written to. Filling all caches would take a third of the time.
        writer.add_blocks(blob_id, found, caches=source is None)
        return Kind.BLOCKS

    def _is_wanted(self, blob_id: BlobId, source: Source | None) -> bool:
        sealer = self._store.sealer
        return sealer.table.get(blob_id) is not None if source is None else not sealer.has_freed(blob_id)
