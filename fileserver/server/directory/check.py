"""Check the files of a server that doesn't run. Nothing is changed."""

from __future__ import annotations

from pathlib import Path

import attrs

from fileserver.host.process.unreleased import enabled_version
from fileserver.model.blobs import BlobId
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.directory import last_state, state_check
from fileserver.server.directory.content_check import Damage, find_damage
from fileserver.server.directory.quarantine import require_sound
from fileserver.server.directory.replay import replay
from fileserver.store.invariants.check import check_invariants
from fileserver.store.invariants.violation import BrokenInvariant
from fileserver.store.store import Store
from raftnode.storage.errors import DirectoryInUse, DiskHealth, LogCorrupt, SnapshotCorrupt
from raftnode.storage.filesystem import FileSystem, VerifyingFileSystem
from raftnode.storage.log_recovery import Torn, find_log, find_owner
from raftnode.storage.recovery import choose_snapshot
from raftnode.storage.snapshots import SnapshotStore, find_snapshots
from statemachine.interface.configuration import Configuration


@attrs.frozen(slots=True, kw_only=True)
class DirectoryContents:
    """What a directory has, if a server can start from it."""

    server_id: int
    term: int
    """The term of the last entry. Of several servers, the one with the highest term knows most."""
    index: int
    """The last entry. It counts if two servers have the same term."""
    files: int
    version: int
    members: Configuration | None
    torn: Torn | None
    """A save that a crash interrupted."""
    damaged_snapshots: tuple[SnapshotCorrupt, ...]
    """Snapshots that aren't needed, since there are others."""
    damaged_content: tuple[Damage, ...]
    damaged_state: tuple[str, ...]
    """Describes the small files that a start would replace."""
    cluster_id: int
    broken_invariant: str | None
    """How the replayed store contradicts itself. That isn't damage to the files, so it doesn't prevent a recovery."""

    def __str__(self) -> str:
        """Describe what the server knows."""
        return f"files: {self.files}, last version {self.version}, last entry {self.index} of term {self.term}"


def check(directory: Path) -> DirectoryContents | None:
    """Read everything that a server would read, and also what it would skip. Return None if there is nothing.

    Raises:
        DirectoryInUse: a server runs there.
        StorageError: a server can't start from these files, because they are damaged or belong to another version.
        OSError: a file can't be read.
    """
    require_sound(directory)
    filesystem = VerifyingFileSystem()
    names = filesystem.list_directory(directory)
    owner = find_owner(filesystem, directory, names)
    if owner is None:
        if any(name.endswith(".snap") for name in names):
            raise LogCorrupt(directory, 0, "there are snapshots, but no log")
        return None
    lock = _lock(filesystem, directory)
    try:
        damaged: list[SnapshotCorrupt] = []
        while True:
            snapshots = find_snapshots(
                filesystem, directory, names, owner.cluster_hash, [error.path for error in damaged]
            )
            damaged += [error for *_, error in snapshots.damaged if error.path not in {each.path for each in damaged}]
            store = SnapshotStore(filesystem, directory, owner.cluster_hash, DiskHealth(), snapshots)
            try:
                for meta in snapshots.good:
                    store.check(meta)
                break
            except SnapshotCorrupt as error:
                damaged.append(error)
        newest = snapshots.good[0] if snapshots.good else None
        log = find_log(filesystem, directory, names, owner, 0 if newest is None else newest.index)
        assert log is not None, "the owner was found there"
        snapshot, is_stale = choose_snapshot(log, snapshots)
        stretches = () if is_stale else log.stretches_from(1 if snapshot is None else snapshot.index + 1)
        in_log: set[BlobId] = set()
        expected = last_state.read(directory)
        files, replica = replay(
            store,
            snapshot,
            stretches,
            lambda blob: in_log.add(blob.id),
            expected=expected,
            supported_version=enabled_version(),
        )
        damaged_content = find_damage(BlobDirectory(filesystem, directory, DiskHealth()), files, in_log)
    finally:
        if lock is not None:
            filesystem.close(lock)
    return DirectoryContents(
        server_id=owner.server_id,
        term=stretches[-1].term if stretches else 0 if snapshot is None else snapshot.term,
        index=replica.applied_index,
        files=files.files,
        version=files.version,
        members=replica.members,
        torn=log.torn,
        damaged_snapshots=tuple(damaged),
        damaged_content=tuple(damaged_content),
        damaged_state=tuple(map(str, state_check.find_damage(directory))),
        cluster_id=replica.cluster_id,
        broken_invariant=_find_broken_invariant(files),
    )


def _find_broken_invariant(store: Store) -> str | None:
    try:
        check_invariants(store)
    except BrokenInvariant as error:
        return str(error)
    return None


def _lock(filesystem: FileSystem, directory: Path) -> int | None:
    """Keep servers away from the files, unless these can't be written anyway."""
    try:
        return filesystem.lock(directory / "lock")
    except BlockingIOError as error:
        raise DirectoryInUse(f"a server runs in {directory}") from error
    except OSError:
        return None
