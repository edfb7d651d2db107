"""A server's blobs: connects the parts that save, read, replicate and repair them to the store and the node.

Invariants
    Every blob of the store is in a flushed file, or its bytes are in the log after the newest snapshot. A snapshot is
    published or installed, and an entry enters the log, only when that holds for its blobs. The exceptions are blobs
    that are only promised, damaged, freed by a committed change, or replicated while this disk was full.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Final

from fileserver.model.content.blobs import Blob, BlobId, Extent
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.distributor import BlobDistributor
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.fetch_queue import FETCHERS, SPARE_FETCHERS, Fetch, FetchQueue, FirstPeer
from fileserver.server.blobs.fetcher import BlobFetcher
from fileserver.server.blobs.messages import BlobAhead, BlobBundle, BlobList, Kind, Step, decode
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.pusher import BlobPusher
from fileserver.server.blobs.reader import READERS, BlobReader, ReadCallback
from fileserver.server.blobs.receiver import BlobReceiver
from fileserver.server.blobs.scrubber import Scrubber
from fileserver.server.blobs.states import BlobState, BlobStates, Trigger
from fileserver.server.blobs.sweeper import Sweeper
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.formats.batches import blobs_in
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.store import Store
from raftnode.attachments import ApplicationMessage
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say, outcome_of
from raftnode.storage.filesystem import OpenMode

_EXPECTED_AT_ONCE: Final = 1000


class BlobStore:
    """The node's `Attachments`. Its owner runs the `tasks`, and calls `turn` after each turn of the node."""

    def __init__(
        self, directory: BlobDirectory, store: Store, node: Node, options: BlobOptions, runtime: Runtime, say: Say
    ) -> None:
        """Attach to a node that has loaded its snapshot and applied nothing yet. Raises DiskFailed."""
        self.created_bytes = 0
        self.has_migrated: Final = runtime.signal()
        """Set when large files from before an upgrade get blobs."""
        self._next_number = store.sealer.next_number
        self._has_promised = False
        self._directory: Final = directory
        self._store: Final = store
        self._table: Final = store.sealer.table
        self._node: Final = node
        self.options: Final = options
        self._runtime: Final = runtime
        self._say: Final = say
        directory.upgrade(store.cluster_version)
        states = BlobStates(directory.recover())
        fetches = FetchQueue(runtime)
        self.states: Final = states
        self._fetches: Final = fetches
        self.cache: Final = BlobCache(self._table, self._cache_limit_bytes)
        self.writer: Final = BlobWriter(directory, store, node, states, self.cache, fetches, options, runtime, say)
        self.reader: Final = BlobReader(directory, states, self.cache, self.writer, runtime)
        self.exchange: Final = BlobExchange(store, node, states, self.reader, runtime)
        self.fetcher: Final = BlobFetcher(
            store, node, states, fetches, self.exchange, self.reader, self.writer, runtime, say
        )
        self.scrubber: Final = Scrubber(directory, store, node, states, self.cache, self.reader, options, runtime)
        self.receiver: Final = BlobReceiver(store, states, fetches, self.writer)
        self.pusher: Final = BlobPusher(store, node, states, self.writer, self.exchange, runtime)
        self.distributor: Final = BlobDistributor(node, self.receiver, self.exchange, self.pusher, runtime)
        self._sweeper: Final = Sweeper(node, states, self.writer, self.exchange, runtime)
        self._expect(store.stagings.promised)
        # The store and the node exist first, because they load the snapshot.
        self._table.on_sealed = self._sealed
        self._table.on_promised = self._promised
        self._table.on_freed = self.writer.release
        node.attach(self)
        node.disk_space.is_incomplete = True  # Until this server has found out.
        self._replay_with_saved_history(has_had_blobs=directory.exists())

    def _replay_with_saved_history(self, *, has_had_blobs: bool) -> None:
        """Raise the history's limit only after the log is applied, or it would keep blobs whose files were removed."""
        store = self._store
        node = self._node
        saved_bytes = store.saved_history_bytes
        wanted_bytes = store.history.limit_bytes
        uses_blobs = self._table.count or has_had_blobs
        if saved_bytes is None or saved_bytes == wanted_bytes or not uses_blobs:
            return

        def adopt() -> None:
            store.history.limit_bytes = wanted_bytes
            node.request_snapshot()  # The next start has to know with which limit files are removed from now on.

        store.history.limit_bytes = min(saved_bytes, wanted_bytes)
        node.read_barrier(adopt)

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run until cancelled. They raise DiskFailed."""
        workers = [self.reader.run] * READERS + [self.fetcher.run] * FETCHERS + [self.fetcher.run_bundles]
        spares = [partial(self.fetcher.run, is_spare=True)] * SPARE_FETCHERS
        retry = partial(self.fetcher.retry, self.options.repair_pause_us)
        remember_damage = partial(self.scrubber.remember_damage, self.writer.damage_changed)
        singles = self.writer.run, self.scrubber.run, self._sweeper.run, self.distributor.run, retry
        return *singles, *workers, *spares, remember_damage

    def turn(self) -> None:
        """Notice the blobs that have been freed, and the files that the log or a received snapshot has passed."""
        if self._table.freed:
            self.writer.notice_freed()
        if self._store.sealer.next_number != self._next_number:
            self._next_number = self._store.sealer.next_number
            self._directory.upgrade(self._store.cluster_version)
            self.writer.look_again()
        if self.pusher.unnamed:
            self.distributor.spread_promised()
        may_lack_blobs = self.states.expected or self.states.damaged or self.states.unsaved
        if may_lack_blobs or self._node.disk_space.is_incomplete:
            self._node.disk_space.is_incomplete = self._is_incomplete()

    def _is_incomplete(self) -> bool:
        """Return whether this server may lack content of the store. Blobs that are about to be written don't count."""
        if not (self.scrubber.has_checked_presence and self._node.has_caught_up_once):
            return True
        disk_space = self._node.disk_space
        promised = self._store.stagings.promised
        unsaved = self.states.unsaved if disk_space.is_full or disk_space.is_incomplete else ()
        return bool(self.states.damaged) or any(each not in promised for each in chain(self.states.expected, unsaved))

    def _cache_limit_bytes(self) -> int:
        return self.options.memory_bytes - self._store.loose_bytes - self.states.size_bytes[BlobState.UNSAVED]

    def _sealed(self, blob: Blob) -> None:
        if blob.id in self.states.saved and not self._node.disk_space.is_full:
            # A file from before a restart may be damaged, and the log's copy will go.
            self.writer.apply(Trigger.DROPPED, blob.id)
        self.writer.add_sealed(blob)
        self.created_bytes += blob.id.size
        if self._store.is_migrating:
            self._node.request_snapshot()  # The last one has all this content.
            self.has_migrated.set()

    def _promised(self, blob: Blob) -> None:
        self.writer.apply(Trigger.PROMISED, blob.id)
        if not self._has_promised:
            self._has_promised = True
            is_outdated = self._store.saved_history_bytes not in (None, self._store.history.limit_bytes)
            if is_outdated or self._node.raft.snapshot is None:
                self._node.request_snapshot()  # The next start has to know with which limit the history frees blobs.

    def send_ahead(self, staging: int, blocks: Sequence[bytes]) -> None:
        """Begin to replicate the first blob of a staging, which this server is about to promise."""
        self.pusher.send_ahead(staging, blocks)

    def keep(self, blob_id: BlobId, blocks: Sequence[bytes], *, caches: bool = True) -> None:
        """Take the bytes of a blob that this server has promised."""
        if not self._store.sealer.has_freed(blob_id):
            self.writer.add_blocks(blob_id, blocks, caches=caches)

    def _expect(self, ids: Iterable[BlobId]) -> None:
        for blob_id in sorted(ids):
            self.writer.apply(Trigger.PROMISED, blob_id)

    # Reading

    def load(self, extent: Extent, done: ReadCallback) -> None:
        """Get the bytes of an extent from memory, from disk or from another server, and call back later."""
        self.reader.read(extent, partial(self._fetch_unless_read, extent, done))

    def _fetch_unless_read(self, extent: Extent, done: ReadCallback, pieces: list[bytes] | None) -> None:
        if pieces is None:
            self._fetches.add(extent.blob.id, partial(self._read_if_fetched, extent, done), is_for_read=True)
        else:
            done(pieces)

    def _read_if_fetched(self, extent: Extent, done: ReadCallback, fetch: Fetch) -> None:
        if fetch.outcome is Kind.BLOCKS:
            self.load(extent, done)
        else:
            done(fetch.blocks and extent.from_blocks(dict(enumerate(fetch.blocks))))

    async def check(self, extents: Sequence[Extent]) -> list[list[bytes] | None]:
        """Check the files of extents, even of those in memory. Return the bytes of each that this server has."""
        found = await self.reader.read_files(extents, OpenMode.VERIFY)
        return [
            extent.from_memory() or (extent.from_blocks(blocks) if blocks else None)
            for extent, blocks in zip(extents, found, strict=True)
        ]

    async def load_and_check(self, extent: Extent) -> list[bytes] | None:
        """Return what `load` would get, and check the file even if its bytes are in memory."""
        (pieces,) = await self.check([extent])
        if pieces:
            return pieces
        return await outcome_of(partial(self.load, extent), self._runtime.signal())

    # For the node; see `Attachments`

    @property
    def is_behind(self) -> bool:
        """Whether more blobs wait to be written than should."""
        return self.writer.is_behind

    @property
    def disk_wait_us(self) -> int:
        """How long the current write or removal of a blob has been pending."""
        return self.writer.timer.waited_us

    async def throttle(self) -> None:
        """Wait until some of them are written."""
        await self.writer.throttle()

    async def flush(self) -> None:
        """Wait until the blobs that exist now are durable. Raises DiskFull, DiskFailed."""
        await self.writer.flush()

    def begin_survey(self, cluster_version: int) -> SnapshotSurvey:
        """Begin to find the blobs of a received snapshot."""
        self._directory.upgrade(cluster_version)  # An empty server fetches all blobs before its store has a version.
        return SnapshotSurvey(self._table)

    async def fetch(self, survey: SnapshotSurvey) -> bool:
        """Get the blobs that a received snapshot names and this server lacks. Return False if that has failed."""
        self._expect(survey.promised)
        if not self._node.disk_space.may_lack_attachments:
            return await self.fetcher.fetch_all(survey.blobs)
        # Waiting for free space would keep this server from voting for the deletes that make some.
        for count, blob in enumerate(survey.blobs, 1):
            self.writer.apply(Trigger.PROMISED, blob.id)
            if count % _EXPECTED_AT_ONCE == 0:
                await self._runtime.sleep(0)
        return True

    def obtain(self, payload: bytes, sender: int, done: Callable[[bool], None]) -> None:
        """Get the blobs that a batch names."""
        try:
            ids = blobs_in(payload)
        except ValueError:
            ids = ()  # Applying the batch reports that.
        self.receiver.obtain(ids, FirstPeer(sender, has_vouched=True), done)

    def receive(self, sender: int, message: ApplicationMessage) -> None:
        """Handle a message from another server's blob store."""
        try:
            decoded = decode(message)
        except ValueError as error:
            self._say("unreadable message ignored", sender=sender, why=str(error))
            return
        if isinstance(decoded, BlobList):
            self.distributor.receive(sender, decoded)
        elif isinstance(decoded, BlobAhead):
            self.pusher.hold(sender, decoded)
            self.distributor.spread_promised()
        elif isinstance(decoded, BlobBundle):
            self.exchange.receive_bundle(sender, decoded)
        elif decoded.kind is Kind.PUSH:
            self.pusher.accept(sender, decoded.blob_id, decoded.blocks)
            self.distributor.receive(sender, BlobList(Step.OFFER, (decoded.blob_id,)))
        elif decoded.kind in (Kind.REQUEST, Kind.CLAIM):
            self.pusher.answer(sender, decoded)
        else:
            self.exchange.receive(sender, decoded)
