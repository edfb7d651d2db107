"""Gets the blobs that this server lacks from the others, no faster than they are saved."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain, islice
from typing import Final

import attrs

from fileserver.model.content.blobs import PACKED_ID, Blob, BlobId, as_blob_id
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.fetch_queue import FETCHERS, Fetch, FetchQueue, FirstPeer
from fileserver.server.blobs.messages import BUNDLE_LIMITS, Kind, fits_bundle
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.states import BlobState, BlobStates, Trigger
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say

_QUEUED_AT_ONCE: Final = 1000
_EXPECTED_PER_ROUND_MAX: Final = 50_000
_ATTEMPTS_AT_ONCE: Final = 50
_COUNTED_AT_ONCE: Final = 2000
_LOG_EVERY_US: Final = 10_000_000


@attrs.define
class FetchProgress:
    """How far a server has got with fetching the blobs of a received snapshot, which can take hours."""

    total_bytes: int = 0
    missing_bytes: int = 0
    missing_files: int = 0
    next_log_us: int = 0


@attrs.define(eq=False)
class BlobFetcher:
    """Works through the queue, and turns each outcome into an event."""

    _store: Store
    _node: Node
    _states: BlobStates
    _queue: FetchQueue
    _exchange: BlobExchange
    _reader: BlobReader
    _writer: BlobWriter
    _runtime: Runtime
    _say: Say
    progress: FetchProgress | None = attrs.field(default=None, init=False)
    """Set while the blobs of a received snapshot are fetched."""

    @property
    def missing_bytes(self) -> int:
        """How much this server still has to fetch for a received snapshot, and for finished uploads."""
        states = self._states
        uploading_bytes = sum(blob_id.size for blob_id in self._store.stagings.promised if blob_id in states.expected)
        late_bytes = states.size_bytes[BlobState.EXPECTED] - uploading_bytes
        snapshot_bytes = 0 if self.progress is None else self.progress.missing_bytes
        return late_bytes + snapshot_bytes

    async def fetch_all(self, blobs: Iterable[Blob]) -> bool:
        """Get the missing blobs of a snapshot, a few at a time. Return False once one is temporarily unavailable.

        A blob that even the leader can't read counts as damage. Waiting for it would keep this server from helping
        with all other files, and from voting to delete that one.
        """
        small = bytearray()
        large = bytearray()
        progress = FetchProgress()
        for count, blob in enumerate(blobs, 1):
            progress.total_bytes += blob.id.size
            if not self._states.has(blob.id):
                missing = small if fits_bundle(blob.id) else large
                missing += PACKED_ID.pack(*blob.id)
                progress.missing_files += 1
                progress.missing_bytes += blob.id.size
            if count % _COUNTED_AT_ONCE == 0:
                await self._runtime.sleep(0)
        ids = map(as_blob_id, chain(PACKED_ID.iter_unpack(small), PACKED_ID.iter_unpack(large)))
        return not progress.missing_files or await self._fetch_missing(ids, progress)

    async def _fetch_missing(self, missing: Iterable[BlobId], progress: FetchProgress) -> bool:
        waiting: set[BlobId] = set()
        outcomes: set[Kind] = set()
        finished = Condition(self._runtime)

        def count(blob_id: BlobId) -> None:
            progress.missing_files -= 1
            progress.missing_bytes -= blob_id.size
            self._log(progress)

        def done(fetch: Fetch) -> None:
            waiting.remove(fetch.blob_id)
            outcomes.add(fetch.outcome)
            if fetch.outcome is not Kind.UNKNOWN:
                count(fetch.blob_id)
            finished.notify_all()

        self.progress = progress
        self._log(progress)
        try:
            for batch in BUNDLE_LIMITS.split(missing, lambda blob_id: blob_id.size):
                if Kind.UNKNOWN in outcomes:
                    break
                await self._fetch_bundle(batch)
                for blob_id in batch:
                    if self._states.has(blob_id):
                        count(blob_id)
                        continue
                    await finished.wait_for(lambda: len(waiting) < FETCHERS)
                    if Kind.UNKNOWN in outcomes:
                        break
                    waiting.add(blob_id)
                    self._queue.add(blob_id, done)
            await finished.wait_for(lambda: not waiting)
        finally:
            self.progress = None
        return Kind.UNKNOWN not in outcomes

    async def _fetch_bundle(self, ids: list[BlobId]) -> None:
        """Try to get the small ones among some blobs in one round trip, and save those that arrive."""
        if any(map(fits_bundle, ids)):
            await self._writer.wait_for_backlog()
        wanted = tuple(blob_id for blob_id in ids if fits_bundle(blob_id) and self._belongs_in_bundle(blob_id))
        if wanted and self._writer.disk_full is None:
            for blob_id, content in (await self._exchange.fetch_bundle(wanted)).items():
                if self._belongs_in_bundle(blob_id):
                    self._writer.add_blocks(blob_id, [content])
        await self._runtime.sleep(0)  # Nothing above has to wait.

    def _belongs_in_bundle(self, blob_id: BlobId) -> bool:
        """Return whether a blob is needed and missing. That of an unfinished upload is already on its way."""
        is_missing = not self._states.has(blob_id) and blob_id not in self._store.stagings.promised
        return is_missing and self._is_wanted(blob_id, None)

    def _log(self, progress: FetchProgress) -> None:
        if (now_us := self._runtime.now_us()) >= progress.next_log_us:
            progress.next_log_us = now_us + _LOG_EVERY_US
            files = progress.missing_files
            size_bytes = progress.missing_bytes
            self._say("fetching content", files=files, bytes=size_bytes, total_bytes=progress.total_bytes)

    async def retry(self, pause_us: int) -> None:
        """Keep asking for the damaged and expected blobs that no other server has sent, until cancelled."""
        expected = self._states.expected
        while True:
            before = len(expected)
            await self._runtime.sleep(pause_us)
            if self._queue.unawaited > _QUEUED_AT_ONCE:
                continue  # The last round is far from over.
            # After a full disk, millions may be expected. Rounds grow while they succeed, and are cheap otherwise.
            arrived = max(before - len(expected), 0)
            expected_max = min(_QUEUED_AT_ONCE + 2 * arrived, _EXPECTED_PER_ROUND_MAX)
            for count, blob_id in enumerate([*islice(expected, expected_max), *self._states.damaged], 1):
                self._queue.add(blob_id)
                if count % _QUEUED_AT_ONCE == 0:
                    await self._runtime.sleep(0)

    async def run_bundles(self) -> None:
        """Repair small blobs in bundles, and leave the rest to `run`, until cancelled."""
        while True:
            ids = await self._queue.take_bundle()
            await self._fetch_bundle(ids)
            for blob_id in ids:
                if not self._states.has(blob_id):
                    self._queue.add_unbundled(blob_id)

    async def run(self, *, is_spare: bool = False) -> None:
        """Fetch one blob after the other, until cancelled. Several tasks can do so."""
        take = self._queue.take_starved if is_spare else self._queue.take
        while True:
            for _ in range(_ATTEMPTS_AT_ONCE):
                await self._attempt(await take())
            await self._runtime.sleep(0)  # An attempt for a blob that has been freed waits for nothing.

    async def _attempt(self, fetch: Fetch) -> None:
        source = fetch.source
        fetch.outcome = await self._fetch(fetch)
        if fetch.source != source and fetch.outcome is not Kind.BLOCKS:
            fetch.outcome = await self._fetch(fetch)  # The new source may have been asked too early.
        if fetch.outcome is not Kind.BLOCKS and self._store.sealer.table.get(fetch.blob_id) is not None:
            self._note_failure(fetch.blob_id, fetch.outcome)
        self._queue.finish(fetch)

    async def _fetch(self, fetch: Fetch) -> Kind:
        writer = self._writer
        blob_id = fetch.blob_id
        source = fetch.source
        await writer.throttle()
        if not self._is_wanted(blob_id, source):
            return Kind.GONE
        if self._states.has(blob_id):
            return Kind.BLOCKS
        lacks_room = writer.is_behind and writer.disk_full is not None
        if lacks_room and not fetch.is_for_read:
            return Kind.UNKNOWN
        found = await self._exchange.fetch(fetch)
        if isinstance(found, Kind):  # The read error may have passed, or an operator has put the file back.
            found = await self._reader.read_damaged(blob_id) or found
        if isinstance(found, Kind):
            return found
        if not self._is_wanted(blob_id, source):
            return Kind.GONE
        if lacks_room:
            fetch.blocks = found
            return Kind.UNKNOWN
        # Clients read from the server that they have written to. Filling all caches would take a third of the time.
        writer.add_blocks(blob_id, found, caches=source is None)
        return Kind.BLOCKS

    def _is_wanted(self, blob_id: BlobId, source: FirstPeer | None) -> bool:
        sealer = self._store.sealer
        return sealer.table.get(blob_id) is not None if source is None else not sealer.has_freed(blob_id)

    def _note_failure(self, blob_id: BlobId, outcome: Kind) -> None:
        if outcome is Kind.GONE:
            self._writer.apply(Trigger.CALLED_GONE, blob_id)
        elif blob_id not in self._states.damaged and (outcome is Kind.DAMAGED or self._is_overdue(blob_id)):
            # A leader that has just started may not know yet that a committed change has freed it.
            self._node.read_barrier(partial(self._note_if_needed, blob_id))

    def _is_overdue(self, blob_id: BlobId) -> bool:
        is_finished = blob_id in self._states.expected and blob_id not in self._store.stagings.promised
        return is_finished and blob_id.number < self._store.sealer.next_number and not self._node.disk_space.is_full

    def _note_if_needed(self, blob_id: BlobId) -> None:
        blob = self._store.sealer.table.get(blob_id)
        if blob is not None and blob_id not in self._store.stagings.promised:
            self._writer.repair(Trigger.FETCH_FAILED, blob, "it is missing, and the leader can't send a copy")
