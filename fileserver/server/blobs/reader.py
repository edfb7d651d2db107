"""Reads blobs from disk in worker threads. Small reads that wait together share one trip to a thread."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, TypeAlias

from fileserver.host.blob_format import BlobDamaged
from fileserver.model.content.blobs import BLOCK_BYTES, Blob, BlobId, Extent
from fileserver.server.blobs.batching import BatchLimits
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.states import BlobStates, Trigger
from fileserver.server.blobs.writer import RETRY_US, BlobWriter
from raftnode.runtime import Runtime
from raftnode.storage.filesystem import OpenMode

READERS: Final = 4
READ_AT_ONCE: Final = BatchLimits(64, 256 << 10)
"""Large reads go to separate threads, so that they overlap."""

ReadCallback: TypeAlias = Callable[[list[bytes] | None], None]
"""Gets the bytes of an extent in pieces, or None if they are unavailable."""


def bytes_to_read(extent: Extent) -> int:
    """Return the size of the blocks that have an extent's bytes, or a little more."""
    return min(len(extent.block_numbers) * BLOCK_BYTES, extent.blob.id.size)


class _Read(NamedTuple):
    extent: Extent
    done: ReadCallback
    caches: bool


class BlobReader:
    """Reads what this server has, and reports what it should have and hasn't."""

    def __init__(
        self, directory: BlobDirectory, states: BlobStates, cache: BlobCache, writer: BlobWriter, runtime: Runtime
    ) -> None:
        self.read_bytes = 0
        """How much has been read from disk since the start."""
        self._directory: Final = directory
        self._states: Final = states
        self._cache: Final = cache
        self._writer: Final = writer
        self._runtime: Final = runtime
        self._queue: Final[deque[_Read]] = deque()
        self._work: Final = Condition(runtime)

    def read(self, extent: Extent, done: ReadCallback, *, caches: bool = True) -> None:
        """Read an extent from memory or disk, and call back later."""
        self._queue.append(_Read(extent, done, caches))
        self._work.notify_all()

    async def run(self) -> None:
        """Execute one batch of reads after the other, until cancelled. Several tasks can do so."""
        while True:
            await self._work.wait_for(lambda: self._queue)
            await self._execute(self._take_batch())

    def _take_batch(self) -> list[_Read]:
        count = len(next(READ_AT_ONCE.split(self._queue, lambda read: bytes_to_read(read.extent))))
        return [self._queue.popleft() for _ in range(count)]

    async def _execute(self, batch: list[_Read]) -> None:
        on_disk = []
        for read in batch:
            if pieces := read.extent.from_memory():
                read.done(pieces)
            else:
                on_disk.append(read)
        found = await self.read_files([read.extent for read in on_disk])
        for (extent, done, caches), blocks in zip(on_disk, found, strict=True):
            if blocks and caches:
                self.keep(extent.blob, blocks)
            done(extent.from_blocks(blocks) if blocks else extent.from_memory())

    async def read_damaged(self, blob_id: BlobId) -> list[bytes] | None:
        """Return the blocks of a file that was missing or damaged, if it is intact now."""
        found = await self._runtime.run_blocking(self._read, blob_id, blob_id.block_numbers, OpenMode.VERIFY)
        return [*found.values()] if isinstance(found, dict) else None

    def _read(self, blob_id: BlobId, numbers: range, mode: OpenMode) -> dict[int, bytes] | str | None:
        """Return blocks, or how their file is damaged, or None if the process lacks resources.

        An exception from a thread ends up in a reference cycle, and its traceback would keep the blob on disk.
        """
        try:
            return self._directory.read(blob_id, numbers, mode)
        except BlobDamaged as damage:
            return str(damage)
        except OSError:
            return None

    def keep(self, blob: Blob, blocks: dict[int, bytes]) -> None:
        """Put blocks into the cache, unless their file has turned out to be damaged since they were read."""
        if blob.id in self._states.saved:
            self._cache.add(blob, blocks)

    async def read_files(
        self, extents: Sequence[Extent], mode: OpenMode = OpenMode.READ
    ) -> list[dict[int, bytes] | None]:
        """Read the blocks of each extent from its file, even if they are in memory; None without an intact file."""
        found: dict[int, dict[int, bytes]] = {}
        unread = [*enumerate(extents)]
        while unread := [(place, extent) for place, extent in unread if self._expects_file(extent.blob)]:
            wanted = [(extent.blob.id, extent.block_numbers) for _, extent in unread]
            outcomes = await self._runtime.run_blocking(self._read_each, wanted, mode)
            postponed = []
            for (place, extent), outcome in zip(unread, outcomes, strict=True):
                if outcome is None:
                    postponed.append((place, extent))
                elif isinstance(outcome, dict):
                    self.read_bytes += sum(map(len, outcome.values()))
                    found[place] = outcome
                elif extent.blob.id in self._states.saved:  # Otherwise another read has reported it.
                    self._writer.repair(Trigger.READ_FAILED, extent.blob, outcome)
            unread = postponed
            if postponed:
                await self._runtime.sleep(RETRY_US)
        return [*map(found.get, range(len(extents)))]

    def _expects_file(self, blob: Blob) -> bool:
        """Return whether a blob has a file, and report it as missing if it should have one."""
        is_saved = blob.id in self._states.saved
        if not is_saved:
            self._writer.repair(Trigger.READ_FAILED, blob, "it is missing")
        return is_saved

    def _read_each(self, wanted: list[tuple[BlobId, range]], mode: OpenMode) -> list[dict[int, bytes] | str | None]:
        return [self._read(blob_id, numbers, mode) for blob_id, numbers in wanted]
