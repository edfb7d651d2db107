"""The queue of blobs to get from other servers, because their files are damaged or this server has never had them."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection
from functools import partial
from typing import Final, TypeAlias

from fileserver.model.blobs import BlobId
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.blob_table import BlobTable
from raftnode.runtime import Runtime

FETCHERS: Final = 4

FetchCallback: TypeAlias = Callable[[Kind], None]
"""Gets `BLOCKS` if this server has the blob now, and otherwise why not (:meth:`BlobExchange.fetch`)."""


class BlobFetcher:
    """Fetches blobs, no faster than they are saved."""

    def __init__(
        self,
        table: BlobTable,
        exchange: BlobExchange,
        reader: BlobReader,
        writer: BlobWriter,
        runtime: Runtime,
        on_outcome: Callable[[BlobId, Kind], None],
    ) -> None:
        """``on_outcome`` is called after each attempt."""
        self._table: Final = table
        self._exchange: Final = exchange
        self._reader: Final = reader
        self._writer: Final = writer
        self._runtime: Final = runtime
        self._on_outcome: Final = on_outcome
        self._queue: Final[OrderedDict[BlobId, None]] = OrderedDict()
        self._callbacks: Final[dict[BlobId, list[FetchCallback]]] = {}
        """For each blob that is queued or being fetched."""
        self._work: Final = Condition(runtime)

    def add(self, blob_id: BlobId, done: FetchCallback | None = None) -> None:
        """Make one attempt to fetch a blob. It goes first if a caller waits for the outcome."""
        if blob_id not in self._callbacks:
            self._callbacks[blob_id], self._queue[blob_id] = [], None
            self._work.notify_all()
        if done is not None:
            self._callbacks[blob_id].append(done)
            if blob_id in self._queue:
                self._queue.move_to_end(blob_id, last=False)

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
        outcome = await self._fetch(blob_id)
        self._on_outcome(blob_id, outcome)
        for done in self._callbacks.pop(blob_id):
            done(outcome)

    async def _fetch(self, blob_id: BlobId) -> Kind:
        writer = self._writer
        await writer.throttle()
        blob = self._table.get(blob_id)
        if blob is None:
            return Kind.GONE
        if writer.has(blob_id):
            return Kind.BLOCKS
        if writer.is_behind and writer.disk_full is not None:
            return Kind.UNKNOWN
        found = await self._exchange.fetch(blob_id)
        if isinstance(found, Kind):  # The read error may have passed, or an operator has put the file back.
            found = await self._reader.read_distrusted(blob_id) or found
        if isinstance(found, Kind):
            return found
        blob.blocks = dict(enumerate(found))
        writer.add(blob)
        return Kind.BLOCKS
