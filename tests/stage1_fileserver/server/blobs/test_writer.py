"""A blob's file is removed only after the entry that freed the blob is saved."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from crc32c import crc32c

from fileserver.model.content.blobs import BlobId
from fileserver.model.versions import BLOBS_SINCE
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.fetch_queue import FetchQueue
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.states import BlobStates
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.node.trio_runtime import TrioRuntime
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.shortage import Shortage

DATA = b"some content"
ID = BlobId(1, len(DATA), crc32c(DATA))


async def at_once(function, *arguments):
    return function(*arguments)


async def test_a_file_from_before_a_restart_waits_for_the_entry_that_frees_it(
    tmp_path: Path, nursery: trio.Nursery, autojump_clock
) -> None:
    directory, store = BlobDirectory(OsFileSystem(), tmp_path, DiskHealth()), Store()
    directory.write(ID, [DATA])
    store.upgrade(BLOBS_SINCE)
    raft, table = SimpleNamespace(commit_index=0, persisted_index=0), store.sealer.table
    node = SimpleNamespace(raft=raft, disk_space=SimpleNamespace(shortage=lambda: Shortage.NONE))
    cache, options = BlobCache(table, lambda: 0), BlobOptions(memory_bytes=0)
    states, runtime = BlobStates(directory.recover()), TrioRuntime(at_once)
    writer = BlobWriter(directory, store, node, states, cache, FetchQueue(runtime), options, runtime, print)
    table.on_sealed, table.on_freed = writer.add, writer.release
    nursery.start_soon(writer.run)

    raft.commit_index = 1
    (extent,) = store.sealer.seal_all([DATA])
    writer.look_again()
    await trio.sleep(1)

    raft.commit_index = 2
    del extent
    table.forget_freed()
    raft.persisted_index = 1
    await trio.sleep(1)
    assert set(directory.ids()) == {ID}

    raft.persisted_index = 2
    await trio.sleep(1)
    assert set(directory.ids()) == set()


@pytest.mark.parametrize(("memory_mib", "waiting_mib"), [(0, 16), (24, 48), (1024, 128)])
async def test_applying_waits_once_unsaved_blobs_fill_the_memory(tmp_path: Path, memory_mib, waiting_mib) -> None:
    directory, store, saturated = BlobDirectory(OsFileSystem(), tmp_path, DiskHealth()), Store(), []
    node, runtime = SimpleNamespace(set_saturated=saturated.append), TrioRuntime(at_once)
    cache, options = BlobCache(store.sealer.table, lambda: 0), BlobOptions.within(memory_mib << 20)
    states = BlobStates(directory.recover())
    writer = BlobWriter(directory, store, node, states, cache, FetchQueue(runtime), options, runtime, print)
    for number in range(1, 200):
        writer.add(store.sealer.table.open(BlobId(number, 1 << 20, 0)))
    assert saturated.index(True) == waiting_mib
