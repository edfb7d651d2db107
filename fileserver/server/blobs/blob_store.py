"""A server's blobs: connects their cache, writer, reader and scrubber to the store and the node, and repairs damage.

Invariants
    Every blob of the store is in the log after the newest snapshot, or in a flushed file, unless it is `damaged` or a
    committed change has freed it. A snapshot is published or installed only when that holds for it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from fileserver.model.blobs import Blob, BlobId, Extent
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.fetcher import FETCHERS, BlobFetcher
from fileserver.server.blobs.messages import BlobMessage, Kind
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.progress import FetchProgress
from fileserver.server.blobs.reader import READERS, BlobReader, ReadCallback
from fileserver.server.blobs.scrubber import Scrubber
from fileserver.server.blobs.sweeper import Sweeper
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.formats.snapshot import StoreRestore
from fileserver.store.store import Store
from raftnode.attachments import ApplicationMessage
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say
from raftnode.storage.filesystem import OpenMode


class BlobStore:
    """The node's `Attachments`. Its owner runs the `tasks`, and calls `turn` after each turn of the node."""

    def __init__(
        self, directory: BlobDirectory, store: Store, node: Node, options: BlobOptions, runtime: Runtime, say: Say
    ) -> None:
        """Attach to a node that has loaded its snapshot and applied nothing yet. Raises DiskFailed."""
        self.damaged: Final[dict[BlobId, None]] = {}
        """The blobs that this server should have, and has yet to get from another one."""
        self.damage_count = 0
        """How many damaged or missing files have been found since the start."""
        self.repair_count = 0
        self.created_bytes = 0
        self.cache_bytes_max = options.memory_bytes
        """A further limit for the cache, which is lowered while the machine is short of memory."""
        self.progress: FetchProgress | None = None
        """Set while the blobs of a received snapshot are fetched."""
        self.has_migrated: Final = runtime.signal()
        """Set when large files from before an upgrade get blobs."""
        self._gone: Final[set[BlobId]] = set()
        """Blobs that this server lacks, and that others have freed already."""
        self._next_number = store.sealer.next_number
        self._directory: Final = directory
        self._store: Final = store
        self._table: Final = store.sealer.table
        self._node: Final = node
        self._options: Final = options
        self._runtime: Final = runtime
        self._say: Final = say
        self._has_damage: Final = Condition(runtime)
        self.cache: Final = BlobCache(self._table, self._cache_limit_bytes)
        self.writer: Final = BlobWriter(directory, store, self.cache, node, options, runtime, self._note_damage)
        self.reader: Final = BlobReader(directory, self.cache, self.writer, runtime, self._note_damage)
        self.exchange: Final = BlobExchange(store, node, self.reader, self.writer, self._gone, runtime)
        self.scrubber: Final = Scrubber(store, node, self.cache, self.writer, self.reader, options, runtime)
        self._fetcher: Final = BlobFetcher(self._table, self.exchange, self.reader, self.writer, runtime, self._fetched)
        self._sweeper: Final = Sweeper(node, self.writer, self.exchange, runtime, self._discard)
        self._table.on_sealed, self._table.on_freed = self._sealed, self._freed
        node.attach(self)
        self._replay_with_saved_history()

    def _replay_with_saved_history(self) -> None:
        """Raise the history's limit only after the log is applied, or it would keep blobs whose files were removed."""
        store, node = self._store, self._node
        saved_bytes, wanted_bytes = store.saved_history_bytes, store.history.limit_bytes
        if saved_bytes is None or saved_bytes == wanted_bytes or not self._table.ids():
            return

        def adopt() -> None:
            store.history.limit_bytes = wanted_bytes
            node.request_snapshot()  # The next start has to know with which limit files are removed from now on.

        store.history.limit_bytes = min(saved_bytes, wanted_bytes)
        node.read_barrier(adopt)

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run until cancelled. They raise DiskFailed."""
        workers = [self.reader.run] * READERS + [self._fetcher.run] * FETCHERS
        return self.writer.run, self.scrubber.run, self._sweeper.run, self._retry_repairs, *workers

    def turn(self) -> None:
        """Notice the blobs that have been freed, and the files that the log or a received snapshot has passed."""
        if self._table.freed:
            self._table.forget_freed()
        if self._store.sealer.next_number != self._next_number:
            self._next_number = self._store.sealer.next_number
            self.writer.look_again()

    def _cache_limit_bytes(self) -> int:
        uncached_bytes = self._store.table.resident_bytes + self.writer.unsaved_bytes
        return min(self._options.memory_bytes - uncached_bytes, self.cache_bytes_max)

    def _sealed(self, blob: Blob) -> None:
        if not self._node.disk_space.is_full:
            self.writer.distrust(blob.id)  # A file from before a restart may be damaged, and the log's copy will go.
        self.writer.add(blob)
        self.created_bytes += blob.id.size
        if self._store.is_migrating:
            self._node.request_snapshot()  # The last one has all this content.
            self.has_migrated.set()

    def _freed(self, blob_id: BlobId) -> None:
        self.damaged.pop(blob_id, None)
        self._gone.discard(blob_id)
        self.writer.release(blob_id)

    def _discard(self, blob_id: BlobId) -> None:
        if self._table.get(blob_id) is not None:
            self._gone.add(blob_id)
        self.writer.discard(blob_id)

    # Reading

    def load(self, extent: Extent, done: ReadCallback) -> None:
        """Get the bytes of an extent from memory, from disk or from another server, and call back later."""
        self.reader.read(extent, partial(self._fetch_unless_read, extent, done))

    def _fetch_unless_read(self, extent: Extent, done: ReadCallback, pieces: list[bytes] | None) -> None:
        if pieces is None:
            self._fetcher.add(extent.blob.id, partial(self._read_if_fetched, extent, done))
        else:
            done(pieces)

    def _read_if_fetched(self, extent: Extent, done: ReadCallback, outcome: Kind) -> None:
        if outcome is Kind.BLOCKS:
            self.load(extent, done)
        else:
            done(None)

    def is_gone(self, blob_id: BlobId) -> bool:
        """Return whether this server lacks a blob that others have freed, and will therefore never get it."""
        return blob_id in self._gone

    async def load_and_check(self, extent: Extent) -> list[bytes] | None:
        """Return what `load` would get, and check the file even if its bytes are in memory."""
        blocks = await self.reader.read_file(extent.blob, extent.block_numbers, OpenMode.VERIFY)
        if pieces := extent.from_memory() or (blocks and extent.from_blocks(blocks)):
            return pieces
        outcomes: list[list[bytes] | None] = []
        is_loaded = self._runtime.signal()

        def done(pieces: list[bytes] | None) -> None:
            outcomes.append(pieces)
            is_loaded.set()

        self.load(extent, done)
        await is_loaded.wait()
        return outcomes[0]

    # Damage

    def _note_damage(self, blob: Blob, why: str) -> None:
        if blob.id in self.damaged or blob.id in self._gone:
            return
        self.damage_count += 1
        self.damaged[blob.id] = None
        self._say("content is damaged: fetching it again", path=str(self._directory.path_of(blob.id)), why=why)
        self.writer.distrust(blob.id)
        if blob.is_in_memory:
            self.writer.add(blob)
        self._fetcher.add(blob.id)
        self._has_damage.notify_all()

    def _fetched(self, blob_id: BlobId, outcome: Kind) -> None:
        if self.progress is not None and outcome is not Kind.UNKNOWN:
            self.progress.note_done(blob_id)
        if self._table.get(blob_id) is None:
            return
        if outcome is Kind.GONE:
            self.damaged.pop(blob_id, None)
            self._gone.add(blob_id)
        elif outcome is Kind.DAMAGED and blob_id not in self.damaged:
            # A leader that has just started may not know yet that a committed change has freed it.
            self._node.read_barrier(partial(self._note_if_missing, blob_id))
        elif outcome is Kind.BLOCKS:
            self._gone.discard(blob_id)
            if blob_id in self.damaged:
                del self.damaged[blob_id]
                self.repair_count += 1
                self._say("content repaired", path=str(self._directory.path_of(blob_id)))

    def _note_if_missing(self, blob_id: BlobId) -> None:
        if (blob := self._table.get(blob_id)) is not None and not self.writer.has(blob_id):
            self._note_damage(blob, "it is missing, and the leader can't read its own copy")

    async def _retry_repairs(self) -> None:
        while True:
            await self._has_damage.wait_for(lambda: self.damaged)
            await self._runtime.sleep(self._options.repair_pause_us)
            for blob_id in self.damaged:
                self._fetcher.add(blob_id)

    # For the node; see `Attachments`

    @property
    def is_behind(self) -> bool:
        """Whether more blobs wait to be written than should."""
        return self.writer.is_behind

    async def throttle(self) -> None:
        """Wait until some of them are written."""
        await self.writer.throttle()

    async def flush(self) -> None:
        """Wait until the blobs that exist now are durable. Raises DiskFull, DiskFailed."""
        await self.writer.flush()

    async def fetch(self, restore: StoreRestore) -> bool:
        """Get the blobs that a received snapshot names and this server lacks. Return False if that has failed.

        A blob that even the leader can't read counts as damage. Waiting for it would keep this server from helping
        with all other files, and from voting to delete that one.
        """
        missing = [blob.id for blob in restore.blobs if not self.writer.has(blob.id)]
        if missing:
            total_bytes = sum(blob.id.size for blob in restore.blobs)
            self.progress = FetchProgress(missing, total_bytes, self._runtime.now_us, self._say)
        try:
            return await self._fetcher.fetch_all(missing)
        finally:
            self.progress = None

    def receive(self, sender: int, message: ApplicationMessage) -> None:
        """Handle a message from another server's blob store."""
        try:
            decoded = BlobMessage.decode(message)
        except ValueError as error:
            self._say("unreadable message ignored", sender=sender, why=str(error))
        else:
            self.exchange.receive(sender, decoded)
