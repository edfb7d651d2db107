"""The blobs of a simulated server: what its disk really has, what the run has done to them, and checks of both."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Protocol

from fileserver.host.blob_format import encode_footer, file_name, footer_bytes, id_in, places_of
from fileserver.model.content.blob_checksums import checksum_of
from fileserver.model.content.blobs import Blob, BlobId, Extent
from fileserver.model.content.contents import cut
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.directory import DIRECTORY_NAME, BlobDirectory
from fileserver.server.blobs.messages import AnyBlobMessage, BlobAhead, BlobBundle, BlobList, Kind, Step
from fileserver.server.blobs.reader import ReadCallback
from fileserver.store.formats.batches import blobs_in
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.store import Store
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.disks import TimedDisk
from lab.simulation.cluster.runtime import SimulatedRuntime
from lab.simulation.cluster.simulated_disk import Call
from lab.simulation.environment import Cluster, Environment
from lab.simulation.options import RunOptions
from raftnode.node.node import Node
from raftnode.sessions.entries import HEADER_BYTES, needs_attachments
from raftnode.storage.errors import DiskHealth
from raftnode.storage.storage import Storage
from statemachine.interface.events import Stretch


class Owner(Protocol):
    """The parts of a :class:`~lab.simulation.cluster.server.SimulatedServer` that are used here."""

    server_id: int
    environment: Environment
    cluster: Cluster
    options: RunOptions
    disk: TimedDisk
    blob_files: BlobFiles
    storage: Storage
    store: Store
    runtime: SimulatedRuntime

    @property
    def node(self) -> Node:
        """Its node."""

    @property
    def directory(self) -> Path:
        """The directory of its files."""

    def others_up(self) -> Sequence[Owner]:
        """Return the other servers that run."""


class BlobFiles:
    """Belongs to one disk of a server. The checks raise :class:`Violation`."""

    def __init__(self, server: Owner) -> None:
        """Begin with an empty disk."""
        self.excused: set[BlobId] = set()
        """Blobs that the server may lack: the run has damaged them, or another server couldn't send them."""
        self.has_been_full = False
        self.saved_before_damage = 0
        """How far the log went before it was damaged. The server has removed the blobs that those entries freed."""
        self.names_at_start: set[str] = set()
        """The log may create any other file while the server is fetching it."""
        self._server = server
        self._known = server.environment.consistency.blob_bytes
        self._path = server.directory / DIRECTORY_NAME

    def names(self) -> list[str]:
        """Return the names of all files."""
        disk = self._server.disk
        directories = [self._path, *disk.subdirectories(self._path)]
        try:
            return sorted({name for directory in directories for name in disk.names(directory)})
        except FileNotFoundError:
            return []

    def is_intact(self, blob_id: BlobId, *, after_power_cut: bool = False) -> bool:
        """Return whether a blob's file has all the right bytes."""
        if blob_id not in self._known:  # It was promised, and its upload has ended at that.
            return False
        return any(
            self._is_intact_at(path, blob_id, after_power_cut=after_power_cut) for path in self._paths_of(blob_id)
        )

    def _paths_of(self, blob_id: BlobId) -> list[Path]:
        return [self._path / place for place in places_of(blob_id, self._server.environment.run_blobs)]

    def _is_intact_at(self, path: Path, blob_id: BlobId, *, after_power_cut: bool = False) -> bool:
        disk = self._server.disk
        data = self._known[blob_id]
        try:
            found = disk.durable_content(path) if after_power_cut else disk.content(path)
        except FileNotFoundError:
            return False
        return found.startswith(data) and found.startswith(encode_footer(blob_id, cut(data)), len(data))

    def has_good_copy(self, blob_id: BlobId) -> bool:
        """Return whether a blob is needed, and this server's file of it is intact and always was."""
        return self._server.cluster.blobs.is_needed(blob_id) and blob_id not in self.excused and self.is_intact(blob_id)

    # Faults

    def damage(self, rng: Random) -> str | None:
        """Flip a bit of some file, remove it, or let a read of it fail. Return what was done."""
        ids = [it for it in map(id_in, self.names()) if it is not None and it in self._known and self.is_intact(it)]
        if not ids:
            return None
        disk = self._server.disk
        blob_id = rng.choice(ids)
        path = next(path for path in self._paths_of(blob_id) if self._is_intact_at(path, blob_id))
        self.note_harm(blob_id)
        match how := rng.choice(("rots", "rots", "loses its footer", "is removed", "is unreadable")):
            case "rots":
                disk.damage(path, rng.randrange(blob_id.size), 1 << rng.randrange(8))
            case "loses its footer":
                disk.damage(path, blob_id.size + rng.randrange(footer_bytes(blob_id)))
            case "is removed":
                disk.lose(path)
            case _:
                disk.fail(Call.READ, errno.EIO, path.name)
        return f"{path.name} {how}"

    def note_harm(self, blob_id: BlobId) -> None:
        """Allow the server to lack a blob, and to report that as damage."""
        self.excused.add(blob_id)
        self._server.environment.harmed_blobs.add(blob_id)

    def restore(self, blob_id: BlobId) -> None:
        """Put a blob's file back while the server is down."""
        directory = self._directory()
        directory.write(blob_id, cut(self._known[blob_id]))
        directory.flush()

    def _directory(self) -> BlobDirectory:
        return BlobDirectory(
            self._server.disk, self._server.directory, DiskHealth(), self._server.environment.run_blobs
        )

    # Checks

    def learn_recovered(self) -> None:
        """Learn the blobs of entries that only a recovery has applied. What the server lacks is lost now."""
        self._server.environment.harmed_blobs.update(self.excused)
        for blob_id in self._server.store.sealer.table.ids():
            if blob_id not in self._known:
                self._known[blob_id] = b"".join(self._directory().read(blob_id, blob_id.block_numbers).values())

    def check_durable(self) -> None:
        """Check that a power cut would leave every blob that the server needs."""
        server = self._server
        snapshot = self._server.storage.snapshots.latest
        saved_index = max(server.node.raft.persisted_index, self.saved_before_damage)
        needed = server.cluster.blobs.only_in_files(snapshot.index, saved_index) if snapshot else []
        for blob_id in needed:
            if blob_id not in self.excused and not self.is_intact(blob_id, after_power_cut=True):
                raise Violation(f"server {server.server_id} has a snapshot without a durable file for {blob_id}")

    def check_entries(self, stretches: Sequence[Stretch]) -> None:
        """Check that a power cut would leave the blobs of entries that are in the log, or about to be saved."""
        server = self._server
        raft = self._server.node.raft
        for stretch in stretches:
            for index, entry in enumerate(stretch.entries, stretch.first_index):
                for blob_id in filter(self._lacks, blobs_in(entry[HEADER_BYTES:]) if needs_attachments(entry) else ()):
                    if not (self.has_been_full and server.server_id in raft.configuration.voters):
                        raise Violation(f"server {server.server_id} saves entry {index} before {blob_id}")
                    self.note_harm(blob_id)

    def _lacks(self, blob_id: BlobId) -> bool:
        """Return whether a blob is needed, and the server has neither a durable file nor an excuse."""
        is_owed = self._server.cluster.blobs.is_needed(blob_id) and blob_id not in self.excused
        return is_owed and not self.is_intact(blob_id, after_power_cut=True)

    def check_removal(self, blob_id: BlobId) -> None:
        """Check that the server may remove a file. With no room for its log, it needn't wait until that is saved."""
        server = self._server
        blobs = server.cluster.blobs
        index = server.node.replica.applied_index + 1
        is_early = blobs.is_needed(blob_id, server.node.raft.persisted_index)
        if blobs.is_needed(blob_id):
            if not self._expect_freed(blob_id):
                raise Violation(f"server {server.server_id} removes {blob_id}, which is still needed")
            is_early = server.node.raft.persisted_index < index
        if is_early:
            if not self.has_been_full:
                raise Violation(f"server {server.server_id} removes {blob_id} before it has saved the reason")
            self.note_harm(blob_id)
        if server.environment.consistency.past.limits_vary:
            self.note_harm(blob_id)  # Replayed with a higher limit, the history refers to it again.

    def _expect_freed(self, blob_id: BlobId) -> bool:
        """Require the entry that the server is applying to free a blob. Return False if it's too late for that."""
        server = self._server
        index = server.node.replica.applied_index + 1
        return server.store.is_halfway and server.cluster.blobs.expect_freed(index, blob_id)

    def check_sent(self, message: AnyBlobMessage, receiver: BlobFiles) -> None:
        """Check a message to another server."""
        who = f"server {self._server.server_id}"
        if isinstance(message, BlobAhead):
            data = b"".join(message.blocks)
            self._known.sent_ahead[len(data), checksum_of(message.blocks)] = data
            return
        if isinstance(message, BlobList):
            if message.step in (Step.STORED, Step.REPLICATED) and (lacking := [*filter(self._lacks, message.ids)]):
                raise Violation(f"{who} says that it has stored {lacking}")
            return
        if isinstance(message, BlobBundle):
            self._check_bundle(message)
            return
        blob_id = message.blob_id
        is_needed = self._server.cluster.blobs.is_needed(blob_id)
        if message.kind is Kind.GONE and is_needed and not self._expect_freed(blob_id):
            raise Violation(f"{who} says that {blob_id} is gone, and it is still needed")
        if message.kind is Kind.REQUEST:
            self._check_request(blob_id)
        if message.kind in (Kind.GONE, Kind.DAMAGED):
            receiver.excused.add(blob_id)

    def _check_request(self, blob_id: BlobId) -> None:
        if file_name(blob_id) in self.names_at_start and self.has_good_copy(blob_id):
            raise Violation(f"server {self._server.server_id} fetches {blob_id}, which it has")

    def _check_bundle(self, bundle: BlobBundle) -> None:
        if not bundle.contents:
            for blob_id in bundle.ids:
                self._check_request(blob_id)
        for blob_id, content in zip(bundle.ids, bundle.contents, strict=False):
            self._server.environment.events["bundled" if content else "not bundled"] += 1
            if content and content != self._known[blob_id]:
                raise Violation(f"server {self._server.server_id} sends wrong bytes of {blob_id}")

    def check_alarm(self, path: object) -> None:
        """Check that a file which the server reports as damaged is."""
        if id_in(Path(str(path)).name) not in self.excused & self._server.environment.harmed_blobs:
            raise Violation(f"server {self._server.server_id} reports damage to {path}, and the run has done none")

    def check_loaded(self, extent: Extent, done: ReadCallback, pieces: list[bytes] | None) -> None:
        """Check what was loaded for a client, and pass it on."""
        server = self._server
        blob_id = extent.blob.id
        server.environment.events["loaded" if pieces else "not loaded"] += 1
        if pieces is not None and b"".join(pieces) != self._known.of((extent,)):
            raise Violation(f"server {server.server_id} has read wrong bytes of {blob_id}")
        if pieces is None and blob_id not in self.excused:
            raise Violation(f"server {server.server_id} can't read {blob_id}, and the run hasn't damaged it")
        others = server.others_up() if pieces is None and server.environment.is_calm else []
        if any(other.blob_files.has_good_copy(blob_id) for other in others):
            raise Violation(f"server {server.server_id} can't read {blob_id}, although another one has it")
        done(pieces)


class WatchedDirectory(BlobDirectory):
    """A directory whose removals are checked."""

    def __init__(self, server: Owner) -> None:
        """Use the disk of a server that is starting."""
        super().__init__(server.disk, server.directory, server.storage.health, server.environment.run_blobs)
        self._disk = server.disk
        self._files = server.blob_files
        self._files.names_at_start = {*self._files.names()}

    def _list(self, path: Path) -> list[str]:
        names = super()._list(path)
        if path == self.path:
            names += [folder.name for folder in self._disk.subdirectories(path)]
        return names

    def remove(self, ids: Iterable[BlobId]) -> None:
        """See BlobDirectory."""
        for blob_id in ids:
            self._files.check_removal(blob_id)
            super().remove([blob_id])


class WatchedBlobs(BlobStore):
    """A blob store whose new blobs and reads are checked."""

    def __init__(self, server: Owner, say: Callable[..., None]) -> None:
        """Use the parts of a server that is starting."""
        self._server = server
        super().__init__(WatchedDirectory(server), server.store, server.node, server.options.blobs, server.runtime, say)

    def _sealed(self, blob: Blob) -> None:
        server = self._server
        server.cluster.blobs.sealed(
            self._node.replica.applied_index + 1, blob, server.environment.consistency.blob_bytes
        )
        super()._sealed(blob)

    def _promised(self, blob: Blob) -> None:
        self._server.cluster.blobs.promised(blob.id)
        known = self._server.environment.consistency.blob_bytes
        if data := known.sent_ahead.get((blob.id.size, blob.id.checksum)):
            known.setdefault(blob.id, data)
        super()._promised(blob)

    def keep(self, blob_id: BlobId, blocks: Sequence[bytes], *, caches: bool = True) -> None:
        """See BlobStore."""
        self._server.environment.consistency.blob_bytes.uploaded(blob_id, b"".join(blocks))
        super().keep(blob_id, blocks, caches=caches)

    async def fetch(self, survey: SnapshotSurvey) -> bool:
        """See BlobStore. As with entries, a voter whose disk has been full may go on without the blobs."""
        has_fetched = await super().fetch(survey)
        files = self._server.blob_files
        if files.has_been_full and self._server.server_id in self._node.raft.configuration.voters:
            for blob in survey.blobs:
                if blob.id not in self.states.saved:
                    files.note_harm(blob.id)
        return has_fetched

    def load(self, extent: Extent, done: ReadCallback) -> None:
        """See BlobStore."""
        super().load(extent, partial(self._server.blob_files.check_loaded, extent, done))
