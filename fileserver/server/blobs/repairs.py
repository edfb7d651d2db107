"""The blobs that this server lacks, and getting them from the others.

Such a blob is *damaged* until a copy has arrived, or *gone* if the others have freed it already. Both end when
this server has applied the change that frees it.

A promised blob that has never been here is only *expected*, which is no reason for an alarm. Usually it arrives at
once. If this server has missed it, or had no room, it is fetched in the background.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from typing import Final

from fileserver.model.blobs import Blob, BlobId
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.fetcher import BlobFetcher
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.progress import FetchProgress
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.formats.snapshot import StoreRestore
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say

_EXPECTED_AT_ONCE: Final = 1000


class Repairs:
    """Decides what to fetch, and what each outcome means."""

    def __init__(
        self,
        directory: BlobDirectory,
        store: Store,
        node: Node,
        writer: BlobWriter,
        gone: set[BlobId],
        new_fetcher: Callable[[Callable[[BlobId, Kind], None]], BlobFetcher],
        runtime: Runtime,
        say: Say,
    ) -> None:
        self.gone: Final = gone
        self.damaged: Final[dict[BlobId, None]] = {}
        """The blobs that this server should have, and has yet to get from another one."""
        self.expected: Final[dict[BlobId, None]] = {}
        self.damage_count = 0
        """How many damaged or missing files have been found since the start."""
        self.repair_count = 0
        self.progress: FetchProgress | None = None
        """Set while the blobs of a received snapshot are fetched."""
        self.fetcher: Final = new_fetcher(self._fetched)
        self._directory: Final = directory
        self._store: Final = store
        self._table: Final = store.sealer.table
        self._node: Final = node
        self._writer: Final = writer
        self._runtime: Final = runtime
        self._say: Final = say
        self._has_damage: Final = Condition(runtime)

    @property
    def missing_bytes(self) -> int:
        """How much this server still has to fetch for a received snapshot, and for finished uploads."""
        late_bytes = sum(blob_id.size for blob_id in self.expected.keys() - self._store.stagings.promised)
        return late_bytes + (0 if self.progress is None else self.progress.missing_bytes)

    def expect(self, ids: Iterable[BlobId]) -> None:
        """Note that blobs are promised."""
        self.expected.update((blob_id, None) for blob_id in ids if not self._writer.has(blob_id))
        self._has_damage.notify_all()

    def forget(self, blob_id: BlobId) -> None:
        """Note that nothing refers to a blob any more."""
        self.damaged.pop(blob_id, None)
        self.expected.pop(blob_id, None)
        self.gone.discard(blob_id)

    def note_damage(self, blob: Blob, why: str) -> None:
        """Replace a file that is corrupt or missing."""
        if blob.id in self.damaged or blob.id in self.gone or blob.id in self.expected:
            return
        self.damage_count += 1
        self.damaged[blob.id] = None
        self._say("content is damaged: fetching it again", path=str(self._directory.path_of(blob.id)), why=why)
        self._writer.distrust(blob.id)
        if blob.is_in_memory:
            self._writer.add(blob)
        self.fetcher.add(blob.id)
        self._has_damage.notify_all()

    def _fetched(self, blob_id: BlobId, outcome: Kind) -> None:
        if self.progress is not None and outcome is not Kind.UNKNOWN:
            self.progress.note_done(blob_id)
        if self._table.get(blob_id) is None:
            return
        if outcome in (Kind.GONE, Kind.BLOCKS):
            self.expected.pop(blob_id, None)
        if outcome is Kind.GONE:
            self.damaged.pop(blob_id, None)
            self.gone.add(blob_id)
        elif outcome is Kind.BLOCKS:
            self.gone.discard(blob_id)
            if blob_id in self.damaged:
                del self.damaged[blob_id]
                self.repair_count += 1
                self._say("content repaired", path=str(self._directory.path_of(blob_id)))
        elif blob_id not in self.damaged and (outcome is Kind.DAMAGED or self._is_overdue(blob_id)):
            # A leader that has just started may not know yet that a committed change has freed it.
            self._node.read_barrier(partial(self._note_if_missing, blob_id))

    def _is_overdue(self, blob_id: BlobId) -> bool:
        is_finished = blob_id in self.expected and blob_id not in self._store.stagings.promised
        return is_finished and blob_id.number < self._store.sealer.next_number and not self._node.disk_space.is_full

    def _note_if_missing(self, blob_id: BlobId) -> None:
        blob = self._table.get(blob_id)
        if blob is not None and not self._writer.has(blob_id) and blob_id not in self._store.stagings.promised:
            self.expected.pop(blob_id, None)
            self.note_damage(blob, "it is missing, and the leader can't send a copy")

    async def run(self, pause_us: int) -> None:
        """Keep asking for the damaged and expected blobs that no other server has sent, until cancelled."""
        while True:
            await self._has_damage.wait_for(lambda: self.damaged or self.expected)
            await self._runtime.sleep(pause_us)
            for blob_id in (*self.damaged, *islice(self.expected, _EXPECTED_AT_ONCE)):
                self.fetcher.add(blob_id)

    async def fetch_for(self, restore: StoreRestore) -> bool:
        """Get the blobs that a received snapshot names and this server lacks. Return False if that has failed.

        A blob that even the leader can't read counts as damage. Waiting for it would keep this server from helping
        with all other files, and from voting to delete that one.
        """
        self.expect(sorted(restore.promised))
        missing = [blob.id for blob in restore.blobs if not self._writer.has(blob.id)]
        if missing:
            total_bytes = sum(blob.id.size for blob in restore.blobs)
            self.progress = FetchProgress(missing, total_bytes, self._runtime.now_us, self._say)
        try:
            return await self.fetcher.fetch_all(missing)
        finally:
            self.progress = None
