"""Check the files of a server that doesn't run. Nothing is changed."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import attrs

from fileserver.config import ConfigError
from fileserver.host.process.unreleased import enabled_version
from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.directory import data_loss, last_state, lost_log, members_file, state_check
from fileserver.server.directory.content_check import Damage, find_damage
from fileserver.server.directory.quarantine import require_sound
from fileserver.server.directory.replay import replay
from fileserver.store.invariants.check import check_invariants
from fileserver.store.invariants.violation import BrokenInvariant
from fileserver.store.store import Store
from raftnode.storage import log_end
from raftnode.storage.errors import Corrupt, DirectoryInUse, DiskHealth
from raftnode.storage.filesystem import FileSystem, VerifyingFileSystem
from raftnode.storage.findings import Findings, Repair, examine
from raftnode.storage.log_recovery import Torn
from raftnode.storage.snapshots import SnapshotStore
from raftnode.storage.storage import LOCK_NAME
from statemachine.interface.configuration import Configuration


@attrs.frozen(slots=True, kw_only=True)
class DirectoryContents:
    """What a directory has."""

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
    loss: Repair | None
    """Damage that has destroyed saved changes. The other fields describe what is left."""
    is_catching_up: bool
    """Whether the server has to get changes from others that it has lost, now or earlier."""
    has_peers: bool
    harmless_damage: tuple[Corrupt, ...]
    """Damage to snapshots and parts of the log that aren't needed."""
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
        StorageError: the files belong to another version, are quarantined, or no longer show whose they are.
        OSError: a file can't be read.
    """
    require_sound(directory)
    filesystem = VerifyingFileSystem()
    owner = lost_log.owner_of(filesystem, directory)
    if owner is None:
        return None
    lock = _lock(filesystem, directory)
    try:
        findings = examine(filesystem, directory, owner, reads_snapshots=True)
        store = SnapshotStore(filesystem, directory, owner.cluster_hash, DiskHealth(), findings.snapshots)
        snapshot = findings.snapshot
        stretches = findings.stretches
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
        damaged_state = [*state_check.find_damage(directory), *log_end.find_damage(filesystem, directory)]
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
        torn=None if findings.log is None or findings.repair is not None else findings.log.torn,
        loss=None if findings.lost_entry is None else findings.repair,
        is_catching_up=findings.lost_entry is not None,
        has_peers=_has_peers(directory, owner.server_id, replica.members),
        harmless_damage=_harmless_damage(findings),
        damaged_content=tuple(damaged_content),
        damaged_state=tuple(map(str, damaged_state)),
        cluster_id=replica.cluster_id,
        broken_invariant=_find_broken_invariant(files),
    )


def _harmless_damage(findings: Findings) -> tuple[Corrupt, ...]:
    found: list[Corrupt] = [*findings.skipped_damage, *(error for _, _, error in findings.snapshots.damaged)]
    repair = findings.repair
    if repair is None:
        return tuple(found)
    if findings.lost_entry is None:
        return *found, repair.damage
    return tuple(error for error in found if error.path not in repair.unusable)


def _has_peers(directory: Path, server_id: int, in_log: Configuration | None) -> bool:
    """Return whether the server has peers. Assume so if only its configuration could tell."""
    members = in_log
    with suppress(ConfigError):
        if (recorded := members_file.read(directory, None)) is not None:
            members = recorded.configuration
    return members is None or data_loss.has_peers(members, server_id)


def _find_broken_invariant(store: Store) -> str | None:
    try:
        check_invariants(store)
    except BrokenInvariant as error:
        return str(error)
    return None


def _lock(filesystem: FileSystem, directory: Path) -> int | None:
    """Keep servers away from the files, unless these can't be written anyway."""
    try:
        return filesystem.lock(directory / LOCK_NAME)
    except BlockingIOError as error:
        raise DirectoryInUse(f"a server runs in {directory}") from error
    except OSError:
        return None
