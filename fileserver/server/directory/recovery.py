"""Load a server's data from its directory when it starts."""

from __future__ import annotations

import gc
import logging
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeAlias

import trio

from fileserver.config import ClusterConfig, ConfigError
from fileserver.host.process import collector, memory_shares
from fileserver.server.backend.machine import StoreMachine
from fileserver.server.directory import data_loss, identity, last_state, lost_log, members_file
from fileserver.server.directory.full_disk import retry_without_reserve
from fileserver.server.directory.members_file import first_members
from fileserver.server.directory.quarantine import require_not_replaced, require_sound
from fileserver.server.directory.replay import replay
from fileserver.server.exposure import UPGRADE_WOULD_LOCK_OUT
from fileserver.store.store import Store
from fileserver.store.tables.files.packed.pages import CorruptPage
from fileserver.store.tables.files.packing_limits import PackingLimits
from fileserver.store.tables.history.history import History
from raftnode.disk_tasks.snapshot_keeper import load_limit
from raftnode.eventloop.threads import run_in_thread
from raftnode.node.node import Node
from raftnode.storage.errors import SnapshotCorrupt, StorageError
from raftnode.storage.filesystem import VerifyingFileSystem
from raftnode.storage.findings import Repair
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from statemachine.interface.events import Stretch

_log = logging.getLogger(__name__)

MakeNode: TypeAlias = Callable[[Storage, Recovered, StoreMachine], Node]
"""Makes a node from the data on the disk. Raises SnapshotCorrupt if the snapshot is damaged."""


async def recover(
    config: ClusterConfig, server_id: int, directory: Path, make_node: MakeNode, *, needs_users: bool = False
) -> tuple[Store, Storage, Node]:
    """Open the directory and load its newest intact snapshot. The node applies the log once there is a leader.

    Raises:
        ConfigError: the data belongs to a cluster of other servers, or the server ``needs_users`` and has none.
        StorageError: the directory can't be used, a single server has lost data, or the log replays differently.
    """
    damaged: list[Path] = []
    while True:
        open_directory = partial(_open, directory, config, server_id, tuple(damaged))
        storage, recovered = await run_in_thread(retry_without_reserve, directory, open_directory)
        _log_damage(directory, recovered)
        store = Store(History(config.history_bytes), packing=PackingLimits.within(memory_shares.UNPACKED_FILES.here()))
        try:
            _verify_replay(config, storage, recovered)
            if needs_users:
                _require_users(config, storage, recovered)
            with collector.loading():
                return store, storage, make_node(storage, recovered, StoreMachine(store))
        except SnapshotCorrupt as error:
            storage.close()
            if error.path in damaged:
                raise
            _log.error("a snapshot is damaged: trying the one before", extra={"why": str(error)})
            damaged.append(error.path)
        except ValueError as error:
            storage.close()
            raise StorageError(f"the data in {directory} can't be read: {error}") from error
        except BaseException:
            storage.close()
            raise


async def stop_if_corrupt(store: Store) -> None:
    """Raise CorruptPage once one is reported in memory. The next `recover` loads an intact copy from the disk."""
    is_reported = trio.Event()
    store.on_corrupt_page = is_reported.set
    await is_reported.wait()
    raise CorruptPage


def _open(
    directory: Path, config: ClusterConfig, server_id: int, damaged: tuple[Path, ...]
) -> tuple[Storage, Recovered]:
    """Open the directory, and check that it belongs to this server and cluster."""
    require_not_replaced(directory)
    require_sound(directory)

    def has_peers() -> bool:
        members = first_members(members_file.read(directory, config), config)
        return data_loss.has_peers(members.configuration, server_id)

    def accepts_loss(repair: Repair | None) -> bool:
        if not has_peers():
            raise data_loss.DataLost(directory, repair)
        return True

    filesystem = VerifyingFileSystem()
    if lost_log.has_lost_everything(filesystem, directory) and not has_peers():
        raise data_loss.EverythingLost(directory)
    storage, recovered = Storage.open(
        directory,
        StorageIdentity(config.cluster, server_id),
        filesystem,
        damaged,
        is_new=identity.is_founder(directory),
        accepts_loss=accepts_loss,
        limit=load_limit(config.snapshot_log_bytes),
    )
    try:
        if recovered.lost_entry is not None:
            accepts_loss(recovered.repaired)
        identity.unmark_founder(directory)
        members_file.write_missing(directory, config)
    except BaseException:
        storage.close()
        raise
    return storage, recovered


def _verify_replay(config: ClusterConfig, storage: Storage, recovered: Recovered) -> None:
    """After a change of build, replay the log into a scratch store. Raises ReplayDiverged, and what `replay` does.

    Checking the node's own replay would be too late. By the time it reached the recorded index, the server could have
    deleted blobs that only the diverged store no longer needs, taken a snapshot, and reported itself healthy.
    """
    expected = last_state.read(storage.directory)
    if expected is None or expected.build == last_state.current_build():
        return
    snapshot = recovered.snapshot
    if snapshot is not None and snapshot.index > expected.position.index:
        return
    _log.info("checking that this build replays the log correctly", extra={"previous": expected.build})
    stretches = _read_log(storage, recovered, expected.position.index)
    replay(storage.snapshots, snapshot, stretches, expected=expected, history_bytes=config.history_bytes)
    gc.collect()  # There may not be enough memory for two stores.


def _require_users(config: ClusterConfig, storage: Storage, recovered: Recovered) -> None:
    """Raise ConfigError if the data has no users. The node would find that out only after it has joined the others."""
    if recovered.snapshot is None and not recovered.stretches:
        return  # An empty disk says nothing about the cluster.
    stretches = _read_log(storage, recovered, sys.maxsize)
    store, replica = replay(storage.snapshots, recovered.snapshot, stretches, history_bytes=config.history_bytes)
    if not store.users.by_name:
        raise ConfigError("", UPGRADE_WOULD_LOCK_OUT)
    del store, replica
    gc.collect()  # There may not be enough memory for two stores.


def _read_log(storage: Storage, recovered: Recovered, last_index: int) -> Iterator[Stretch]:
    """Yield the log after the snapshot in pieces, up to an index. ``recovered`` holds only the newest entries."""
    for stretch in recovered.stretches:
        index = stretch.first_index
        until_index = min(stretch.last_index, last_index)
        while index <= until_index:
            entries = storage.read_entries(index, until_index)
            yield Stretch(term=stretch.term, first_index=index, entries=entries)
            index += len(entries)


def _log_damage(directory: Path, recovered: Recovered) -> None:
    repair = recovered.repaired
    if recovered.lost_entry is not None:
        loss = "" if repair is None else f"{repair.damage}. {data_loss.what_is_lost(repair)} "
        _log.error("this server has lost data", extra={"why": loss + data_loss.advice_with_peers(directory)})
    elif repair is not None:
        _log.error("a file is damaged, but nothing is lost", extra={"why": str(repair.damage)})
    for why in recovered.skipped_damage:
        _log.error("a file is damaged, but nothing is lost", extra={"why": why})
    if recovered.torn is not None:
        _log.warning(
            "the last record of the log is incomplete and was dropped; after a crash it was never acknowledged",
            extra={
                "path": str(recovered.torn.path),
                "offset": recovered.torn.offset,
                "bytes": recovered.torn.size_bytes,
            },
        )
    for why in recovered.damaged_snapshots:
        _log.error("a snapshot is damaged: starting from an older one", extra={"why": why})
