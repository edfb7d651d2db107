"""Work on thousands of blobs comes in short steps, and doesn't delay the blobs that a client waits for."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import attrs
import pytest
import trio
import trio.lowlevel
from crc32c import crc32c

from fileserver.lab.simulation.cluster.simulated_disk import SimulatedDisk
from fileserver.model.content.blobs import BlobId
from fileserver.model.versions import BLOBS_SINCE
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.fetch_queue import FETCHERS, FetchQueue, FirstPeer
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.states import Trigger
from fileserver.server.blobs.sweeper import Sweeper
from fileserver.store.content import blob_table
from fileserver.store.content.medium import digest_of
from fileserver.store.store import Store
from raftnode.network.inbox import Inbox
from raftnode.node.trio_runtime import TrioRuntime
from raftnode.storage.errors import DiskHealth
from raftnode.storage.shortage import Shortage

pytestmark = pytest.mark.full

DATA = b"some content"
MANY = 4000
DELAY_SECONDS = 0.01


async def after_a_moment(function, *arguments):
    await trio.sleep(DELAY_SECONDS)
    return function(*arguments)


class Server:
    """The blobs of a follower whose log is applied."""

    def __init__(self, count: int) -> None:
        self.store, self.runtime = Store(), TrioRuntime(after_a_moment)
        self.store.upgrade(BLOBS_SINCE)
        raft = SimpleNamespace(commit_index=0, persisted_index=0, is_leader=False, leader_id=1)
        disk_space = SimpleNamespace(is_full=False, shortage=lambda: Shortage.NONE, may_lack_attachments=False)
        self.node = SimpleNamespace(raft=raft, disk_space=disk_space, supported_version=lambda _server: BLOBS_SINCE)
        self.node.inbox = Inbox(ignore, ignore)
        self.node.attach = self.node.set_saturated = ignore
        disk, place = SimulatedDisk(), Path("/server")
        disk.make_directory(place)
        directory = BlobDirectory(disk, place, DiskHealth())
        self.blobs = BlobStore(directory, self.store, self.node, BlobOptions(memory_bytes=0), self.runtime, ignore)
        self.extents = [next(self.store.sealer.seal_all([DATA])) for _ in range(count)]

    def connect(self, own_id: int, other: Server, nursery: trio.Nursery) -> None:
        def send(_to, message, **_options) -> bool:
            nursery.start_soon(after_a_moment, other.blobs.receive, own_id, message)
            return True

        self.node.send = send


def ignore(*_arguments, **_details) -> None:
    pass


async def largest_step(count: Callable[[], int], end: int) -> int:
    """Let other tasks run until a count has reached its end, and return its largest change between two looks."""
    largest = 0
    while (before := count()) != end:
        await trio.lowlevel.checkpoint()
        largest = max(largest, abs(count() - before))
    return largest


async def test_the_thread_that_writes_a_medium_blob_computes_its_digest(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, place, hashed_in = Server(0), ["the loop"], []

    async def in_thread(function, *arguments):
        await trio.lowlevel.checkpoint()
        place.append("a thread")
        try:
            return function(*arguments)
        finally:
            place.pop()

    def noted_digest_of(piece: bytes) -> bytes:
        hashed_in.append(place[-1])
        return digest_of(piece)

    server.runtime.run_blocking = in_thread
    monkeypatch.setattr(blob_table, "digest_of", noted_digest_of)
    needed_early, other = (server.store.sealer.seal_medium(piece).blob for piece in (b"early", b"other"))
    assert other.is_medium
    assert needed_early.digest == digest_of(b"early")
    nursery.start_soon(server.blobs.writer.run)
    await server.blobs.flush()
    assert (other.blocks, other.pending_digest) == ({}, None), "an evicted blob holds on to none of its bytes"
    assert other.digest == digest_of(b"other")
    assert hashed_in == ["the loop", "a thread"]


async def test_blobs_that_one_change_frees_are_released_in_steps(nursery: trio.Nursery) -> None:
    server = Server(MANY)
    server.extents.clear()
    server.blobs.turn()
    assert len(server.blobs.states.unsaved) > MANY / 2
    nursery.start_soon(server.blobs.writer.run)
    assert await largest_step(lambda: len(server.blobs.states.unsaved), 0) <= MANY / 2


async def test_a_blob_that_returns_before_its_release_is_still_written(nursery: trio.Nursery, autojump_clock) -> None:
    server = Server(MANY)
    blob_id = server.extents[MANY // 2].blob.id
    server.extents.clear()
    blob = server.store.sealer.table.open(blob_id)
    server.blobs.keep(blob_id, [DATA])
    nursery.start_soon(server.blobs.writer.run)
    await trio.sleep(10)
    assert [*server.blobs.states.saved] == [blob.id]


async def test_an_upload_is_written_before_the_sealed_blobs(nursery: trio.Nursery, autojump_clock) -> None:
    server, is_written = Server(MANY), trio.Event()
    upload = BlobId(MANY + 1, len(DATA), crc32c(DATA))
    server.blobs.keep(upload, [DATA])
    server.blobs.receiver.obtain([upload], FirstPeer(1), lambda _has_succeeded: is_written.set())
    nursery.start_soon(server.blobs.writer.run)
    await is_written.wait()
    assert 1 < len(server.blobs.states.saved) < 200


async def test_an_upload_and_a_read_are_fetched_before_the_repairs() -> None:
    queue = FetchQueue(TrioRuntime())
    first, read, last, upload = (BlobId(number, 1, 0) for number in range(4))
    for blob_id in first, read, last:
        queue.add(blob_id)
    queue.add(upload, ignore, FirstPeer(1))
    queue.add(read, ignore, is_for_read=True)
    assert [(await queue.take()).blob_id for _ in range(4)] == [read, upload, first, last]


async def test_stalled_repairs_starve_neither_reads_nor_uploads(autojump_clock) -> None:
    queue = FetchQueue(TrioRuntime())
    read, upload, next_upload, *repairs = (BlobId(number, 1, 0) for number in range(20))
    for blob_id in repairs:
        queue.add(blob_id)
    for _ in range(FETCHERS):
        await queue.take()
    queue.add(upload, ignore, FirstPeer(1))
    queue.add(next_upload, ignore, FirstPeer(1))
    queue.add(read, ignore, is_for_read=True)
    assert (await queue.take_starved()).blob_id == read
    uploading = await queue.take_starved()
    assert uploading.blob_id == upload
    with trio.move_on_after(1) as waiting:
        await queue.take_starved()
    assert waiting.cancelled_caught, "a lane gets only one spare fetcher"
    queue.finish(uploading)
    assert (await queue.take_starved()).blob_id == next_upload


async def test_damaged_blobs_are_retried_in_steps(nursery: trio.Nursery) -> None:
    blobs, queue = Server(0).blobs, FetchQueue(TrioRuntime())
    for number in range(MANY):
        blobs.states.apply(Trigger.READ_FAILED, BlobId(number, 1, 0))
    fetcher = attrs.evolve(blobs.fetcher, queue=queue)
    nursery.start_soon(fetcher.retry, 20_000)
    assert await largest_step(lambda: queue.unawaited, MANY) <= MANY / 2
    nursery.start_soon(fetcher.run)
    assert await largest_step(lambda: max(queue.unawaited, MANY // 2), MANY // 2) <= 100


async def test_the_sweeper_asks_about_many_blobs_in_one_round_trip(nursery: trio.Nursery, autojump_clock) -> None:
    leader, full = Server(500), Server(500)
    leader.connect(1, full, nursery)
    full.connect(2, leader, nursery)
    del leader.extents[::2]
    full.node.disk_space.is_full = full.node.is_applying_paused = True
    nursery.start_soon(Sweeper(full.node, full.blobs.states, full.blobs.writer, full.blobs.exchange, full.runtime).run)
    await trio.sleep(20 * DELAY_SECONDS)
    assert [*full.blobs.states.gone] == [extent.blob.id for extent in full.extents[::2]]
