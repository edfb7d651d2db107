"""Recognize an upgrade that would lock out the clients of a cluster without users, at a start and before it."""

from __future__ import annotations

from pathlib import Path

from fileserver.config import ClusterConfig, ServerConfig
from fileserver.host.ports.perimeter import is_open
from fileserver.server.directory import lost_log
from fileserver.server.directory.operator_token_writer import was_run_by_earlier_release
from fileserver.server.directory.replay import replay
from fileserver.server.exposure import may_have_remote_clients
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import VerifyingFileSystem
from raftnode.storage.findings import examine
from raftnode.storage.snapshots import SnapshotStore


def could_lose_clients(config: ClusterConfig, directory: Path, listening: ServerConfig) -> bool:
    """Return whether the next start is an upgrade after which, without users, clients on other machines are refused."""
    return not is_open() and was_run_by_earlier_release(directory) and may_have_remote_clients(config, listening)


def has_data_without_users(config: ClusterConfig, directory: Path) -> bool:
    """Replay a directory without changing or locking it. Raises StorageError and OSError."""
    filesystem = VerifyingFileSystem()
    owner = lost_log.owner_of(filesystem, directory)
    if owner is None:
        return False
    findings = examine(filesystem, directory, owner, reads_snapshots=True)
    if findings.snapshot is None and not findings.stretches:
        return False
    snapshots = SnapshotStore(filesystem, directory, owner.cluster_hash, DiskHealth(), findings.snapshots)
    store, _ = replay(snapshots, findings.snapshot, findings.stretches, history_bytes=config.history_bytes)
    return not store.users.by_name
