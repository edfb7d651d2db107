"""Make a new cluster of what one server has, when a majority of the old one is lost for good.

The server's whole state goes into a snapshot that names it as the only member. The snapshot gets its name when it is
complete, and replaces the log then. So a crash leaves either the old cluster's server or the new one's.

* The new cluster has an id of its own, and names the old one, whose servers stop when they meet it.
* It skips more versions than the old cluster can have given out without this server, and its history starts anew. So
  clients that have seen changes that are lost can't mistake others for them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import attrs

from fileserver.config import ServerConfig
from fileserver.host.blob_format import BlobDamaged
from fileserver.model.content.blobs import Blob, BlobId
from fileserver.model.content.contents import loaded_pieces
from fileserver.server.backend.members import configuration_of
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.directory import copy_marks, identity, lost_log, members_file
from fileserver.server.directory.members_file import Members
from fileserver.server.directory.replay import replay
from fileserver.store.store import Store
from raftnode.disk_tasks.saved_clock import saved_time_us
from raftnode.sessions.replica import Replica
from raftnode.storage.errors import DiskFull, SnapshotCorrupt, StorageError
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState

_ID_MAX: Final = (1 << 62) - 1


@attrs.frozen(slots=True)
class NewCluster:
    """What the new cluster begins with."""

    files: int
    version: int
    """The last one that it skips."""
    cluster_id: int
    members: Members
    old_cluster_id: int = 0


def make_new_cluster(filesystem: FileSystem, directory: Path, server: ServerConfig, date_us: int = 0) -> NewCluster:
    """Let the server in this directory be the only member of a new cluster.

    Its versions go on from ``date_us``, the microseconds since 1970, if that is known.

    Raises:
        StorageError: the directory is in use, or the disk is full. It belongs to the old cluster then.
        OSError: a file can't be written; do it again.
    """
    owner = lost_log.owner_of(filesystem, directory)
    assert owner is not None, "the caller has checked the files"
    in_log: set[BlobId] = set()
    storage, recovered, store, replica = _open(filesystem, directory, owner, lambda blob: in_log.add(blob.id))
    try:
        snapshot_term = 0 if recovered.snapshot is None else recovered.snapshot.term
        index = replica.applied_index + 1
        term = max(recovered.hard_state.current_term, snapshot_term) + 1
        members = configuration_of([server])
        old_cluster_id = replica.cluster_id
        replica.begin_new_cluster(index, members, int.from_bytes(filesystem.random_bytes(8), "little") & _ID_MAX | 1)
        store.skip_versions(date_us)
        _save_blobs(storage, recovered, {*filter(store.sealer.table.get, in_log)}, store.cluster_version)
        replace_log(storage, replica, term)
        storage.save(HardState(term, None), ())  # Whatever the server has forgotten, the new cluster never had it.
        last_term = recovered.stretches[-1].term if recovered.stretches else snapshot_term
        storage.save_clock(max(saved_time_us(recovered, last_term), replica.clock_us), term)
    finally:
        storage.close()
    return NewCluster(store.files, store.version, replica.cluster_id, Members(members, index), old_cluster_id)


def replace_log(storage: Storage, replica: Replica, term: int) -> None:
    """Save a snapshot of a replica, and let the log begin after it. Raises StorageError."""
    try:
        _save_snapshot(storage, replica, term, in_reserve=False)
    except DiskFull:
        _save_snapshot(storage, replica, term, in_reserve=True)
    storage.reset_to(replica.applied_index, term)


def _save_snapshot(storage: Storage, replica: Replica, term: int, *, in_reserve: bool) -> None:
    writer = storage.snapshots.create(replica.applied_index, term, in_reserve=in_reserve)
    for chunk in replica.snapshot():
        writer.append(chunk)
    writer.commit()


def _save_blob(storage: Storage, directory: BlobDirectory, blob: Blob) -> None:
    """Write a blob, with space from the reserve if necessary."""
    blocks = loaded_pieces((blob.whole(),))
    while True:
        try:
            directory.write(blob.id, blocks)
            return
        except DiskFull:
            if not storage.reserve.release_for_attachment(blob.id.size):
                raise


def _save_blobs(storage: Storage, recovered: Recovered, needed: Collection[BlobId], cluster_version: int) -> None:
    """Replay the log again, to write the blobs that it creates and that are still needed at its end."""
    directory = BlobDirectory(storage.filesystem, storage.directory, storage.health)
    directory.upgrade(cluster_version)

    def save(blob: Blob) -> None:
        if blob.id in needed:
            try:
                _save_blob(storage, directory, blob)
            except BlobDamaged as error:
                raise StorageError(f"{directory.path_of(blob.id)} was damaged in this machine's memory") from error

    if needed:
        replay(storage.snapshots, recovered.snapshot, recovered.stretches, save)
    directory.flush()


def record(directory: Path, cluster: NewCluster) -> None:
    """Note next to the log what a server has to know before it reads that. Raises OSError, DiskFailed."""
    identity.write_cluster_id(directory, cluster.cluster_id)
    members_file.write(directory, cluster.members)
    if cluster.old_cluster_id:
        (server_id,) = cluster.members.servers
        copy_marks.record_recovery(directory, cluster.old_cluster_id, server_id)


def _open(
    filesystem: FileSystem, directory: Path, owner: StorageIdentity, on_sealed: Callable[[Blob], None]
) -> tuple[Storage, Recovered, Store, Replica]:
    """Open the directory, and rebuild the state from its newest intact snapshot and what is left of the log."""
    damaged: list[Path] = []
    while True:
        storage, recovered = Storage.open(directory, owner, filesystem, damaged, accepts_loss=lambda _repair: True)
        try:
            return storage, recovered, *replay(storage.snapshots, recovered.snapshot, recovered.stretches, on_sealed)
        except SnapshotCorrupt as error:
            storage.close()
            if error.path in damaged:
                raise
            damaged.append(error.path)
        except BaseException:
            storage.close()
            raise
