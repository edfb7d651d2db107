"""Rebuild the state of a server that doesn't run, from its snapshot and log."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from fileserver.model.content.blobs import Blob
from fileserver.server.backend.machine import SUPPORTED, StoreMachine
from fileserver.server.directory.last_state import LastState
from fileserver.store.store import Store
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT, History
from raftnode.disk_tasks.snapshot_keeper import load_at_start
from raftnode.sessions.replica import Replica
from raftnode.storage.errors import StorageError, WrongDirectory
from raftnode.storage.snapshots import SnapshotMeta, SnapshotStore
from raftnode.versions import ReleaseTooOld
from statemachine.interface.events import Stretch


def replay(
    snapshots: SnapshotStore,
    snapshot: SnapshotMeta | None,
    stretches: Iterable[Stretch],
    on_sealed: Callable[[Blob], None] = lambda _blob: None,
    *,
    expected: LastState | None = None,
    history_bytes: int = HISTORY_BYTES_DEFAULT,
    supported_version: int = SUPPORTED.number,
) -> tuple[Store, Replica]:
    """Apply all entries, also those at the end that may not be committed.

    A short log can create more blobs than fit into memory. So only ``on_sealed`` gets to see their bytes.

    Raises:
        ReplayDiverged: the replay passes the position of ``expected`` with another result.
        StorageError: the snapshot is damaged, or something has contents that this version doesn't know.
    """

    def evict(blob: Blob) -> None:
        on_sealed(blob)
        blob.blocks = {}

    store = Store(History(history_bytes))
    store.sealer.table.on_sealed = evict
    replica = Replica(StoreMachine(store), supported_version)
    try:
        if snapshot is not None:
            load_at_start(replica, snapshots, snapshot)
        if expected is not None:
            expected.require_same(store, replica)
        for stretch in stretches:
            for index, entry in enumerate(stretch.entries, stretch.first_index):
                while replica.applied_index < index:  # An entry at which many files expire takes several calls.
                    replica.apply(index, entry)
                if expected is not None:
                    expected.require_same(store, replica)
    except ReleaseTooOld as error:
        raise WrongDirectory(str(error)) from error
    except ValueError as error:
        raise StorageError(f"the data can't be read: {error}") from error
    return store, replica
