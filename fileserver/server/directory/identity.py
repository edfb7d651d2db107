"""Which cluster the data in a server's directory belongs to.

Two small files next to the log say so:

``birth-mark``
    The cluster's id (:mod:`raftnode.sessions.replica`). If most servers lose their directories, they may found
    a new cluster while the servers that still have the old data are down. Their logs could look alike when they meet,
    so a server sends its cluster id in its first hello. A wrong id could stop the other servers, so it needs proof: a
    snapshot, the file's checksum or the log. A server without an id talks to every server of that cluster name.
``founder``
    Empty; only there until the first start. It tells a new cluster's server, which has no log yet, from a server that
    has lost its log and may have voted before (:mod:`statemachine.roles.candidacy`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from fileserver.host import state_format
from fileserver.host.state_format import content_of, has_checksum
from fileserver.platforms import probes
from fileserver.server.directory import state_files
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.transport import Transport
from raftnode.node.node import Node
from raftnode.sessions import entries
from raftnode.sessions.entries import EntryKind
from raftnode.sessions.replica import Replica
from raftnode.storage.storage import Storage
from statemachine.interface.configuration import CONFIGURATION_KIND
from statemachine.state.log import Log

CLUSTER_ID_NAME: Final = state_format.CLUSTER_ID_NAME
FOUNDER_NAME: Final = "founder"


# ------------------------------------------------------------------------------------------- founder


def mark_founder(directory: Path) -> None:
    """Record that the server belongs to a cluster that has never run. Raises OSError."""
    (directory / FOUNDER_NAME).touch()


def is_founder(directory: Path) -> bool:
    """Whether the cluster has never run, so that a server without a log has lost nothing."""
    return probes.exists(directory / FOUNDER_NAME)


def unmark_founder(directory: Path) -> None:
    """Forget the mark; the server has a log from now on. Raises OSError."""
    (directory / FOUNDER_NAME).unlink(missing_ok=True)


# ---------------------------------------------------------------------------------------- cluster id


def read_cluster_id(directory: Path) -> int:
    """Return the cluster id from the directory; 0 unless its checksum vouches for it."""
    cluster_id, is_checked = _read_mark(directory)
    return cluster_id if is_checked else 0


def cluster_ids_among(directories: Iterable[Path]) -> dict[Path, int]:
    """Return the cluster ids of several directories, as far as a checksum or another directory vouches for them."""
    marks = {directory: _read_mark(directory) for directory in directories}
    counts = Counter(cluster_id for cluster_id, _ in marks.values())
    return {
        directory: cluster_id
        for directory, (cluster_id, is_checked) in marks.items()
        if cluster_id and (is_checked or counts[cluster_id] > 1)
    }


def _read_mark(directory: Path) -> tuple[int, bool]:
    """Return the id in the file, or 0, and whether the file has a checksum."""
    try:
        data = (directory / CLUSTER_ID_NAME).read_bytes()
        return int(content_of(data)), has_checksum(data)
    except (OSError, ValueError):
        return 0, False


def proven_cluster_id(storage: Storage, node: Node) -> int:
    """Return the cluster id of a server that is starting; 0 if nothing proves one. Raises StorageError."""
    marked_id, is_checked = _read_mark(storage.directory)
    if node.replica.cluster_id:
        return node.replica.cluster_id
    if is_checked:
        return marked_id
    first_nonce = 0
    for kind, _, _, nonce, _, _ in _decoded_entries(storage, node.raft.log):
        if kind in (EntryKind.OPEN_SESSION, EntryKind.EARLIER_OPEN_SESSION):
            first_nonce = first_nonce or nonce
        # The first session's nonce is the id only if that entry was committed. A mark or a batch shows that it was.
        if first_nonce and (first_nonce == marked_id or kind in (EntryKind.BATCH, EntryKind.EARLIER_BATCH)):
            return first_nonce
    return 0


def _decoded_entries(storage: Storage, log: Log) -> Iterator[entries.Entry]:
    """Yield the entries after the snapshot, except for Raft's own."""
    index = log.first_index
    while index <= log.last_index:
        for entry in storage.read_entries(index, log.last_index):
            index += 1
            if entry and not entry.startswith(CONFIGURATION_KIND):
                yield entries.decode(entry)


def record_cluster_id(directory: Path, replica: Replica) -> None:
    """Write the replica's cluster id to the directory unless it is there. On a full disk a later call tries again."""
    if replica.cluster_id and read_cluster_id(directory) != replica.cluster_id:
        with suppress(OSError):
            write_cluster_id(directory, replica.cluster_id)


def write_cluster_id(directory: Path, cluster_id: int) -> None:
    """Write the cluster id to the directory. Raises OSError."""
    state_files.write(directory / CLUSTER_ID_NAME, f"{cluster_id}\n")


async def announce_cluster_id(directory: Path, replica: Replica, transport: Transport) -> None:
    """Wait until the cluster has a cluster id, then send it to the other servers and record it."""
    while not replica.cluster_id:  # noqa: ASYNC110 - it is known within moments, once in a cluster's life
        await trio.sleep(0.1)
    transport.set_cluster_id(replica.cluster_id, replica.predecessors)
    await run_in_thread(record_cluster_id, directory, replica)
