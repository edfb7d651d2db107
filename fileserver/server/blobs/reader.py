"""Reads blobs from disk in worker threads."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, TypeAlias

from fileserver.host.blob_format import BlobDamaged
from fileserver.model.content.blobs import Blob, BlobId, Extent
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.states import BlobStates, Trigger
from fileserver.server.blobs.writer import RETRY_US, BlobWriter
from raftnode.runtime import Runtime
from raftnode.storage.filesystem import OpenMode

READERS: Final = 4

ReadCallback: TypeAlias = Callable[[list[bytes] | None], None]
"""Gets the bytes of an extent in pieces, or None if they are unavailable."""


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
        self._queue: Final[deque[tuple[Extent, ReadCallback, bool]]] = deque()
        self._work: Final = Condition(runtime)

    def read(self, extent: Extent, done: ReadCallback, *, caches: bool = True) -> None:
        """Read an extent from memory or disk, and call back later."""
        self._queue.append((extent, done, caches))
        self._work.notify_all()

    async def run(self) -> None:
        """Execute one read after the other, until cancelled. Several tasks can do so."""
        while True:
            await self._work.wait_for(lambda: self._queue)
            await self._execute(*self._queue.popleft())

    async def _execute(self, extent: Extent, done: ReadCallback, caches: bool) -> None:
        pieces = extent.from_memory()
        if pieces is None and (blocks := await self.read_file(extent.blob, extent.block_numbers)):
            pieces = extent.from_blocks(blocks)
            if caches:
                self.keep(extent.blob, blocks)
        done(pieces or extent.from_memory())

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

    async def read_file(self, blob: Blob, numbers: range, mode: OpenMode = OpenMode.READ) -> dict[int, bytes] | None:
        """Read blocks from their file even if they are in memory. Return None if there is no intact file."""
        while blob.id in self._states.saved:
            found = await self._runtime.run_blocking(self._read, blob.id, numbers, mode)
            if isinstance(found, dict):
                self.read_bytes += sum(map(len, found.values()))
                return found
            if found is not None:
                if blob.id in self._states.saved:  # Otherwise another read has reported it.
                    self._writer.repair(Trigger.READ_FAILED, blob, found)
                return None
            await self._runtime.sleep(RETRY_US)
        self._writer.repair(Trigger.READ_FAILED, blob, "it is missing")
        return None
