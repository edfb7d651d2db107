"""Directories that have lost the whole log together with the record of its end, as after ``rm *log*``."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from fileserver.config import ConfigError
from fileserver.server.directory import members_file
from fileserver.server.directory.last_state import LAST_STATE_NAME
from raftnode.storage.clock_file import CLOCK_NAME
from raftnode.storage.errors import LogCorrupt
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_end import read_record
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.log_recovery import find_owner
from raftnode.storage.snapshots import find_cluster_hash


def has_lost_everything(filesystem: FileSystem, directory: Path) -> bool:
    """Return whether storage would take the directory for a new one, although it has had a log. Raises OSError."""
    try:
        names = filesystem.list_directory(directory)
    except OSError:  # Opening the storage creates the directory, or explains the error.
        return False
    # Both files are created only after the first segment is durable. A short run may have written only the second.
    had_log = CLOCK_NAME in names or LAST_STATE_NAME in names
    has_data = any(name.endswith((".seg", ".snap")) for name in names)
    return had_log and not has_data and read_record(filesystem, directory) is None


def owner_of(filesystem: FileSystem, directory: Path) -> StorageIdentity | None:
    """Return whose data is in a directory, or None if it has never had any.

    Raises WrongDirectory, OSError; LogCorrupt if too little is left to tell.
    """
    names = filesystem.list_directory(directory)
    try:
        owner = find_owner(filesystem, directory, names)
    except LogCorrupt as error:
        return _owner_of_snapshots(filesystem, directory, error)
    if owner is not None:
        return owner
    if any(name.endswith(".snap") for name in names):
        return _owner_of_snapshots(filesystem, directory, LogCorrupt(directory, 0, "there are snapshots, but no log"))
    if has_lost_everything(filesystem, directory):
        raise LogCorrupt(directory, 0, "the whole log is missing")
    return None


def _owner_of_snapshots(filesystem: FileSystem, directory: Path, damage: LogCorrupt) -> StorageIdentity:
    """Identify a single server without its log, or raise ``damage``. Snapshots name only the cluster."""
    cluster_hash = find_cluster_hash(filesystem, directory, filesystem.list_directory(directory))
    members = None
    with suppress(ConfigError):
        members = members_file.read(directory, None)
    if cluster_hash is None or members is None or len(members.servers) != 1:
        raise damage
    (server_id,) = members.servers
    return StorageIdentity("", server_id, cluster_hash=cluster_hash)
