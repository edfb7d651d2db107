"""Which cluster the data in a server's directory belongs to.

Two small files next to the log say so:

``birth-mark``
    The cluster's id (:mod:`raftnode.sessions.replica`). If most servers lose their directories, they may found
    a new cluster while the servers that still have the old data are down. Their logs could look alike when they meet,
    so a server sends its cluster id in its first hello. Without the file it talks to every server of that cluster name.
``founder``
    Empty; only there until the first start. It tells a new cluster's server, which has no log yet, from a server that
    has lost its log and may have voted before (:mod:`statemachine.roles.candidacy`).
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from fileserver.host.durable_file import write_durably
from fileserver.platforms import probes
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.transport import Transport
from raftnode.sessions.replica import Replica

CLUSTER_ID_NAME: Final = "birth-mark"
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
    """Return the cluster id from the directory; 0 if there is none, or it can't be read."""
    try:
        text = (directory / CLUSTER_ID_NAME).read_text(encoding="ascii").strip()
    except (OSError, ValueError):
        return 0
    return int(text) if text.isdigit() and len(text) < 20 else 0


def record_cluster_id(directory: Path, replica: Replica) -> None:
    """Write the replica's cluster id to the directory unless it is there. On a full disk a later call tries again."""
    if replica.cluster_id and read_cluster_id(directory) != replica.cluster_id:
        with suppress(OSError):
            write_cluster_id(directory, replica.cluster_id)


def write_cluster_id(directory: Path, cluster_id: int) -> None:
    """Write the cluster id to the directory. Raises OSError."""
    write_durably(directory / CLUSTER_ID_NAME, f"{cluster_id}\n")


async def announce_cluster_id(directory: Path, replica: Replica, transport: Transport) -> None:
    """Wait until the cluster has a cluster id, then send it to the other servers and record it."""
    while not replica.cluster_id:  # noqa: ASYNC110 - it is known within moments, once in a cluster's life
        await trio.sleep(0.1)
    transport.set_cluster_id(replica.cluster_id, replica.predecessors)
    await run_in_thread(record_cluster_id, directory, replica)
