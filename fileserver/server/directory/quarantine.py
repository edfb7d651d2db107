"""Keep a server from serving data that its clients can't rely on.

Its files differ from those of most servers (:mod:`fileserver.server.backend.comparison`), or its log does
(:mod:`fileserver.server.backend.differences`). Or they belong to a cluster that was founded by mistake
(:func:`raftnode.network.handshake.supersedes`) or that ``recover`` has replaced. A restart wouldn't help, so a mark in
the directory also keeps the server from starting.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from fileserver.host.durable_file import write_durably
from fileserver.platforms import probes
from fileserver.server.backend.comparison import Comparison
from fileserver.server.backend.digest_exchange import DigestExchange
from fileserver.store.store import Store
from fileserver.store.tables.imports import SKIPPED_VERSIONS
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.transport import Transport
from raftnode.node.node import Node
from raftnode.storage.errors import StorageError

MARK_NAME: Final = "differs"
OUTVOTED_NAME: Final = "outvoted"
SUPERSEDED_NAME: Final = "superseded"
REPLACED_NAME: Final = "replaced"

_log = logging.getLogger(__name__)


class FilesDiffer(StorageError):
    """The server has other contents than most servers."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"the files of this server differ from those of most others: move {directory} away and start the server, "
            "which gets everything from them"
        )


class Outvoted(StorageError):
    """The server's log differs from that of most servers."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            "the log of this server differs from that of most others, as after a disk was rolled back. This server may "
            f"have acknowledged writes that the others lack, so keep {directory}. To save its files and bring it back, "
            'follow "Servers differ" in docs/bad-day.md'
        )


class Superseded(StorageError):
    """The server belongs to a new cluster, although an older one counts it as a member."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            "an older cluster of this name counts this server as a member, but the server has the data of a new one: "
            f'move {directory} away, and start the server with "new_cluster": false. To keep the new cluster instead, '
            f"stop the servers of the old one and delete {directory / SUPERSEDED_NAME}"
        )


class Replaced(StorageError):
    """The server belongs to a cluster that ``recover`` has replaced."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"`recover` has replaced this server's cluster with a new one: move {directory} away (after init or join, "
            f"all of {directory.parent}), and add the machine to the new cluster. If `recover` was a mistake, the data "
            "here is intact. To undo it, back up the new cluster, stop all its servers and move their directories "
            f"away, then delete {directory / REPLACED_NAME} and start this server; see "
            '"Undoing a mistaken recover" in docs/reference/recovering.md'
        )


def require_not_replaced(directory: Path) -> None:
    """Raise Replaced if the server has stopped because of that."""
    if probes.exists(directory / REPLACED_NAME):
        raise Replaced(directory)


def require_sound(directory: Path) -> None:
    """Raise FilesDiffer, Outvoted or Superseded if the server has stopped because of that."""
    if probes.exists(directory / MARK_NAME):
        raise FilesDiffer(directory)
    if probes.exists(directory / OUTVOTED_NAME):
        raise Outvoted(directory)
    if probes.exists(directory / SUPERSEDED_NAME):
        raise Superseded(directory)


async def stop_if_replaced(directory: Path, transport: Transport, stop_requested: trio.Event) -> None:
    """Wait until the cluster turns out to have a successor, note that, and ask the server to stop."""
    await transport.ended.wait()
    _log.warning("stopping", extra={"why": str(Replaced(directory))})
    with suppress(OSError):  # An empty file needs no room on a full disk.
        await run_in_thread(write_durably, directory / REPLACED_NAME, "")
    stop_requested.set()


async def stop_if_superseded(directory: Path, transport: Transport, node: Node, store: Store) -> None:
    """Wait until an older cluster claims this server, and raise Superseded.

    A cluster into which a backup was restored is meant to replace the older one, so it never gives way. After a
    restart the store may not show that until the log is applied. Until then the server can't serve, so it may wait.
    """
    saved_index = node.raft.log.last_index
    await transport.superseded.wait()
    while not store.version and node.replica.applied_index < min(saved_index, node.raft.log.last_index):  # noqa: ASYNC110 - there is no event for this
        await trio.sleep(0.1)
    if store.version >= SKIPPED_VERSIONS:
        return
    with suppress(OSError):
        await run_in_thread(write_durably, directory / SUPERSEDED_NAME, "see server.log\n")
    raise Superseded(directory)


async def stop_if_different(directory: Path, comparison: Comparison) -> None:
    """Take part in comparisons until cancelled, or until the server turns out to differ. Raises FilesDiffer."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(comparison.run)
        await comparison.differs.wait()
        with suppress(OSError):
            await run_in_thread(write_durably, directory / MARK_NAME, f"at {comparison.checkpoint!r}\n")
        raise FilesDiffer(directory)


async def stop_if_outvoted(directory: Path, exchange: DigestExchange) -> None:
    """Exchange digests until cancelled, or until a majority turns out to have another log. Raises Outvoted."""
    await exchange.run_until_outvoted()
    with suppress(OSError):  # An empty file needs no room on a full disk.
        await run_in_thread(write_durably, directory / OUTVOTED_NAME, "")
    raise Outvoted(directory)
