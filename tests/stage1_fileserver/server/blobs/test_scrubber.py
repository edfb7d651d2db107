"""The scrubber reads every file once a week, and continues after a restart."""

from __future__ import annotations

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from crc32c import crc32c

from fileserver.model.content.blobs import BlobId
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
from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk
from raftnode.node.trio_runtime import TrioRuntime
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OpenMode, opened

pytestmark = pytest.mark.full

DATA = b"ten bytes."
IDS = [BlobId(number, len(DATA), crc32c(DATA)) for number in range(1, 2 * SLICES + 1)]
HOUR = 3600
DAY = 24 * HOUR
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


async def scrub(directory: Directory, seconds: float, **limits: int) -> tuple[int, list[BlobId]]:
    """Start as a server does, and return the number of passes and the damaged blobs after some time."""
    store, states, runtime = Store(), BlobStates(directory.recover()), TrioRuntime(at_once)
    store.sealer.next_number = len(IDS) + 1
    blobs = [*map(store.sealer.table.open, IDS)]
    node = SimpleNamespace(read_barrier=lambda passed: passed(), disk_space=SimpleNamespace(may_lack_attachments=False))
    options = BlobOptions(memory_bytes=0, **limits)
    cache = BlobCache(store.sealer.table, lambda: 0)
    writer = BlobWriter(
        directory, store, node, states, cache, FetchQueue(runtime), options, runtime, lambda *_, **__: None
    )
    reader = BlobReader(directory, states, cache, writer, runtime)
    scrubber = Scrubber(directory, store, node, states, cache, reader, options, runtime)
    with trio.move_on_after(seconds):
        await scrubber.run()
    del blobs
    return scrubber.passes, [*states.damaged]


@pytest.mark.no_cover
@pytest.mark.parametrize(("days", "passes"), [(6.9, 1), (7.1, 2)])
async def test_each_file_is_read_once_a_week(days: float, passes: int, autojump_clock) -> None:
    directory = Directory()
    assert await scrub(directory, days * DAY) == (passes, [])
    assert sorted(directory.checked) == sorted(passes * IDS)


@pytest.mark.no_cover
async def test_hourly_restarts_neither_prevent_nor_repeat_a_pass(autojump_clock) -> None:
    directory = Directory()
    hours = [hour for hour in range(8 * 24) if (await scrub(directory, HOUR))[0]]
    assert hours == [0, pytest.approx(7 * 24, abs=4)]
    assert sorted(directory.checked) == sorted(2 * IDS)


@pytest.mark.no_cover
async def test_a_server_that_restarts_within_each_slice_still_finishes_its_pass(autojump_clock) -> None:
    directory = Directory()
    one_file_per_second = {"scrubbed_bytes_per_second": FILE_BYTES_MIN, "scrubbed_at_once_bytes": FILE_BYTES_MIN}
    passes = [(await scrub(directory, 0.5, **one_file_per_second))[0] for _ in range(len(IDS) + 5)]
    assert sum(passes) == 1
    assert sorted(directory.checked) == IDS


async def test_a_missing_file_is_found_at_each_start(autojump_clock) -> None:
    directory = Directory()
    assert await scrub(directory, HOUR) == (1, [])
    directory.remove([IDS[100]])
    assert await scrub(directory, 1) == (0, [IDS[100]])


async def test_the_position_of_an_earlier_release_leads_to_a_complete_pass(autojump_clock) -> None:
    directory = Directory()
    with opened(directory.disk, PLACE / "scrub", OpenMode.CREATE) as handle:
        directory.disk.write(handle, [bytes([SLICES - 1])], 0, flush=True)
    await scrub(directory, HOUR)
    assert sorted(directory.checked) == IDS


@pytest.mark.no_cover
async def test_a_full_disk_does_not_stop_the_scrubber(autojump_clock) -> None:
    directory = Directory()
    directory.disk.fail(Call.WRITE, errno.ENOSPC, times=10**6)
    assert await scrub(directory, 7 * DAY) == (1, [])
    assert sorted(directory.checked) == IDS
