"""The scrubber reads a bounded amount each hour, reaches every file, and continues after a restart."""

from __future__ import annotations

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from crc32c import crc32c

from fileserver.model.blobs import BlobId
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.fetch_queue import FetchQueue
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.scrubber import FILE_BYTES_MIN, Scrubber
from fileserver.server.blobs.states import BlobStates
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.content.blob_counts import SLICES
from fileserver.store.store import Store
from raftnode.node.trio_runtime import TrioRuntime
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OpenMode
from raftnode.storage.simulated_disk import Call, SimulatedDisk

pytestmark = pytest.mark.full

DATA = b"ten bytes."
IDS = [BlobId(number, len(DATA), crc32c(DATA)) for number in range(1, 2 * SLICES + 1)]
HOUR = 3600
PLACE = Path("/server")


class Directory(BlobDirectory):
    """Has all of `IDS`, and notes which ones are read."""

    def __init__(self) -> None:
        self.disk, self.checked = SimulatedDisk(), []
        super().__init__(self.disk, PLACE, DiskHealth())
        self.disk.make_directory(PLACE)
        for blob_id in IDS:
            self.write(blob_id, [DATA])

    def read(self, blob_id, numbers, mode=OpenMode.READ):
        self.checked.append(blob_id)
        return super().read(blob_id, numbers, mode)


async def at_once(function, *arguments):
    return function(*arguments)


async def scrub(directory: Directory, rounds: int, files_at_once: int) -> tuple[int, list[BlobId]]:
    """Start as a server does, and return the number of passes and the damaged blobs after some rounds."""
    store, states, runtime = Store(), BlobStates(directory.recover()), TrioRuntime(at_once)
    store.sealer.next_number = len(IDS) + 1
    blobs = [*map(store.sealer.table.open, IDS)]
    node = SimpleNamespace(read_barrier=lambda passed: passed(), disk_space=SimpleNamespace(may_lack_attachments=False))
    options = BlobOptions(memory_bytes=0, scrubbed_at_once_bytes=files_at_once * FILE_BYTES_MIN)
    cache = BlobCache(store.sealer.table, lambda: 0)
    writer = BlobWriter(
        directory, store, node, states, cache, FetchQueue(runtime), options, runtime, lambda *_, **__: None
    )
    reader = BlobReader(directory, states, cache, writer, runtime)
    scrubber = Scrubber(directory, store, node, states, cache, reader, options, runtime)
    with trio.move_on_after((rounds - 0.5) * HOUR):
        await scrubber.run()
    del blobs
    return scrubber.passes, [*states.damaged]


async def test_a_small_store_is_checked_completely_in_every_round(autojump_clock) -> None:
    directory = Directory()
    assert await scrub(directory, rounds=2, files_at_once=1000) == (2, [])
    assert sorted(directory.checked) == sorted(2 * IDS)
    assert "scrub" not in directory.disk.names(PLACE)


async def test_a_store_of_any_size_is_checked_once_within_a_week(autojump_clock) -> None:
    directory = Directory()
    assert SLICES < 7 * 24
    assert await scrub(directory, rounds=SLICES, files_at_once=1) == (1, [])
    assert sorted(directory.checked) == IDS


async def test_a_server_that_restarts_after_each_round_still_finishes_its_passes(autojump_clock) -> None:
    directory = Directory()
    passes = [(await scrub(directory, rounds=1, files_at_once=100))[0] for _ in range(6)]
    assert passes == [0, 0, 1, 0, 0, 1]
    assert sorted(directory.checked) == sorted(2 * IDS)


async def test_a_missing_file_is_found_in_the_first_round(autojump_clock) -> None:
    directory = Directory()
    directory.remove([IDS[100]])
    assert await scrub(directory, rounds=1, files_at_once=1) == (0, [IDS[100]])


@pytest.mark.parametrize("position", [0, SLICES - 1, SLICES, 255])
async def test_any_saved_position_leads_to_a_complete_pass(position: int, autojump_clock) -> None:
    directory = Directory()
    directory.write_scrub_position(position)
    await scrub(directory, rounds=2, files_at_once=1000)
    assert {*directory.checked} == {*IDS}


async def test_a_full_disk_does_not_stop_the_scrubber(autojump_clock) -> None:
    directory = Directory()
    directory.disk.fail(Call.WRITE, errno.ENOSPC, times=100)
    assert await scrub(directory, rounds=3, files_at_once=100) == (1, [])
