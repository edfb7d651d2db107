"""Compares what this server has with what the others have, as ``bin/fs verify`` asks.

A `Checkpoint` in the log tells all servers to hash their files as they are at that point, and to put the digest into
the log. The program compares the digests, and tells the servers whose digest isn't that of the majority. Such a server
stops, because its clients might get wrong content. It believes only the log, not the program.

Before it reports its digest, each server also scrubs its log, its snapshots and its state files.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from typing import Final, NamedTuple

from fileserver.model.commands import Proposal, ReportDigest
from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import is_hole, pieces_of
from fileserver.model.errors import Error, Invalid, Reason
from fileserver.model.files import File
from fileserver.model.health.status import CheckpointStatus
from fileserver.model.names import path_of, text_of
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.reader import READ_AT_ONCE, bytes_to_read
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.checkpoint import CheckpointState
from fileserver.store.tables.kept.dump_view import SEPARATOR
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.sessions.submissions import Submission

SLICE_FILES: Final = 500
SLICE_BYTES: Final = 4 << 20
_NEWER_SLICES_MAX: Final = 10
"""How many slices of newer files are passed between two pauses. Clients can't create that many during a pause."""
UNREADABLE_PAUSE_US: Final = 1_000_000
UNREADABLE_ATTEMPTS: Final = 120
"""After this many failed reads, the comparison gives up: its view keeps deleted content from being freed."""
DIGEST_BYTES: Final = 16


class _Run(NamedTuple):
    """Bytes to hash that are in memory, and the extent that follows them, if any."""

    name: bytes
    """The file that has the extent."""
    loose: list[bytes]
    extent: Extent | None

    @property
    def read_bytes(self) -> int:
        """How much has to be read from disk for the extent."""
        return 0 if self.extent is None else bytes_to_read(self.extent)


class Comparison:
    """Knows this server's digest at the last checkpoint."""

    def __init__(self, store: Store, blobs: BlobStore, node: Node, runtime: Runtime) -> None:
        """Begin without a checkpoint."""
        self.checkpoint = b""
        """The name of the last checkpoint."""
        self.files = 0
        """How many files have been hashed."""
        self.large_bytes = 0
        """How much of blobs and of kept versions' records has been hashed. It shows progress where `files` can't."""
        self.unreadable: bytes | None = None
        """The name of a file whose content neither the disk nor another server has supplied."""
        self.digest: str | None = None
        """The digest; None until all files are hashed, and the other servers can know it."""
        self.differs = runtime.signal()
        """Set when this server turns out to have something else than most servers."""
        self._damaged: list[str] = []
        self._scrubbed_from_bytes: int | None = None
        """The scrubber's count when this checkpoint's scrub began; None unless that is in progress."""
        self._noticed: CheckpointState | None = None
        self._has_checkpoint = runtime.signal()
        self._store = store
        self._blobs = blobs
        self._node = node
        self._runtime = runtime
        self._last_index_at_start = node.raft.log.last_index
        self._is_replaying = node.replica.applied_index < self._last_index_at_start

    def compare(self, name: bytes, digest: bytes) -> Error | None:
        """Stop if most servers have this digest and this one hasn't. Return why that can't be decided, if so."""
        checkpoint = self._store.checkpoint
        if checkpoint is None or name != self.checkpoint or name != checkpoint.name or self.digest is None:
            return Invalid(Reason.NO_CHECKPOINT)
        if digest == self.digest.encode():
            return None
        witnesses = {server for server, reported in checkpoint.digests.items() if reported == digest}
        if not self._node.raft.configuration.is_quorum(witnesses - {self._node.options.server_id}):
            return Invalid(Reason.DIGEST_UNCONFIRMED)
        self.differs.set()
        return None

    def status(self) -> CheckpointStatus | None:
        """Return what the status says of the last checkpoint, if there was one since the start."""
        if not self.checkpoint:
            return None
        begun_bytes = self._scrubbed_from_bytes
        return CheckpointStatus(
            name=self.checkpoint.decode("utf-8", "replace"),
            files=self.files,
            large_bytes=self.large_bytes,
            unreadable=None if self.unreadable is None else text_of(path_of(self.unreadable)),
            digest=self.digest,
            scrubbed_bytes=0 if begun_bytes is None else self._node.scrubber.read_bytes - begun_bytes,
            damaged=self._damaged,
        )

    def notice_checkpoint(self) -> None:
        """Wake `run` if the store has a new checkpoint. Call this after entries were applied.

        Checkpoints from before the start are skipped. Content that was deleted after them may be gone from the disk.
        """
        checkpoint = self._store.checkpoint
        node = self._node
        if self._is_replaying:
            self._is_replaying = node.replica.applied_index < min(self._last_index_at_start, node.raft.log.last_index)
            self._noticed = checkpoint
            if checkpoint is not None:
                checkpoint.close()
        elif checkpoint is not self._noticed:
            self._noticed = checkpoint
            self._has_checkpoint.set()

    async def run(self) -> None:
        """Hash the files at each checkpoint, until cancelled."""
        while True:
            await self._has_checkpoint.wait()
            self._has_checkpoint = self._runtime.signal()
            if self._noticed is not None:
                await self._hash(self._noticed)

    async def _hash(self, checkpoint: CheckpointState) -> None:
        self.checkpoint = checkpoint.name
        self.digest = None
        self.files = 0
        self.large_bytes = 0
        self.unreadable = None
        self._damaged = []
        digest = blake2b(checkpoint.summary, digest_size=DIGEST_BYTES)
        while (files := _next_files(checkpoint)) is not None:
            if not await self._add(digest, files, checkpoint):
                checkpoint.close()
                return
            if files:
                first_name, _ = files[0]
                if SEPARATOR in first_name:
                    self.large_bytes += sum(len(name) for name, _ in files)
                else:
                    self.files += len(files)
        if self._store.checkpoint is checkpoint:  # Otherwise a later one has ended the view.
            await self._scrub()
        if self._store.checkpoint is checkpoint:
            self._report(checkpoint, digest.hexdigest())

    async def _scrub(self) -> None:
        scrubber = self._node.scrubber
        self._scrubbed_from_bytes = scrubber.read_bytes
        self._damaged = [damage.path.name for damage in await scrubber.scrub()]
        self._scrubbed_from_bytes = None

    async def _add(self, digest: blake2b, files: Sequence[tuple[bytes, File]], checkpoint: CheckpointState) -> bool:
        """Hash files. Return False if one can't be read, or if there is a later checkpoint."""
        for batch in READ_AT_ONCE.split(_runs(files, checkpoint), lambda run: run.read_bytes):
            extents = [run.extent for run in batch if run.extent is not None and not is_hole(run.extent)]
            if extents and self._store.checkpoint is not checkpoint:
                return False
            checked = iter(await self._blobs.check(extents) if extents else ())
            pieces: list[bytes] = []
            for name, loose, extent in batch:
                pieces += loose
                if extent is None:
                    continue
                loaded = None if is_hole(extent) else next(checked)
                if not loaded:
                    loaded = await self._load(name, extent, checkpoint)
                if loaded is None:
                    return False
                self.large_bytes += len(extent)
                pieces += loaded
            await self._runtime.run_blocking(_update, digest, pieces)
        return True

    async def _load(self, name: bytes, extent: Extent, checkpoint: CheckpointState) -> list[bytes] | None:
        """Read content. Damage on disk is no reason to differ from the others, so wait for a repair."""
        for _ in range(UNREADABLE_ATTEMPTS):
            if self._store.checkpoint is not checkpoint:
                break
            if is_hole(extent):
                return extent.from_memory()
            if (loaded := await self._blobs.load_and_check(extent)) is not None:
                self.unreadable = None
                return loaded
            if extent.blob.id in self._blobs.states.gone:  # The file has been deleted since the checkpoint.
                self.unreadable = None
                break
            self.unreadable = name.partition(SEPARATOR)[0]
            await self._runtime.sleep(UNREADABLE_PAUSE_US)
        return None

    def _report(self, checkpoint: CheckpointState, digest: str) -> None:
        def reported(_results: object) -> None:
            if self._store.checkpoint is checkpoint:
                self.digest = digest

        proposal = Proposal((ReportDigest(checkpoint.name, self._node.options.server_id, digest.encode()),))
        self._node.submit(Submission(encode_batch([proposal], self._store.cluster_version), reported))


def _runs(files: Sequence[tuple[bytes, File]], checkpoint: CheckpointState) -> Iterator[_Run]:
    """Yield all that is hashed of some files, in at least one run."""
    loose: list[bytes] = []
    for name, file in files:
        loose.append(b"%d %b %d %d " % (len(name), name, file.version, file.size))
        loose.append(checkpoint.details_of(file))
        for piece in pieces_of(file.content):
            if isinstance(piece, bytes):
                loose.append(piece)
            else:
                yield _Run(name, loose, piece)
                loose = []
    yield _Run(b"", loose, None)


def _next_files(checkpoint: CheckpointState) -> list[tuple[bytes, File]] | None:
    """Return the next slice, which is empty if only newer files came; None at the end."""
    for _ in range(_NEWER_SLICES_MAX):
        files = checkpoint.next_slice(SLICE_FILES, SLICE_BYTES)
        if files != []:
            return files
    return []


def _update(digest: blake2b, pieces: Sequence[bytes]) -> None:
    for piece in pieces:
        digest.update(piece)
