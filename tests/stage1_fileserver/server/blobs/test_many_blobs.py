"""Work on thousands of blobs comes in short steps, and doesn't delay the blobs that a client waits for."""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import attrs
import pytest
import trio
import trio.lowlevel
from crc32c import crc32c

from fileserver.host.blob_format import footer_bytes
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId
from fileserver.model.versions import BLOBS_SINCE, PREVIOUS_VERSION
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.fetch_queue import FETCHERS, FetchQueue, FirstPeer
from fileserver.server.blobs.messages import BUNDLE, BUNDLE_LIMITS, Kind
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.reader import READ_AT_ONCE
from fileserver.server.blobs.states import Trigger
from fileserver.server.blobs.sweeper import Sweeper
from fileserver.store.content import blob_table
from fileserver.store.content.medium import digest_of
from fileserver.store.store import Store
from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk
from raftnode.attachments import ApplicationMessage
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
        self.disk, self.directory, self.sent = disk, directory, Counter[int]()
        self.blobs = BlobStore(directory, self.store, self.node, BlobOptions(memory_bytes=0), self.runtime, ignore)
        self.extents = [next(self.store.sealer.seal_all([DATA])) for _ in range(count)]

    def connect(self, own_id: int, other: Server, nursery: trio.Nursery) -> None:
        def send(_to, message, **_options) -> bool:
            self.sent[message.kind] += 1
            nursery.start_soon(after_a_moment, other.blobs.receive, own_id, message)
            return True

        self.node.send = send

    async def save(self, nursery: trio.Nursery) -> None:
        """Start the writer and a reader, and wait until the blobs are only on disk."""
        nursery.start_soon(self.blobs.writer.run)
        nursery.start_soon(self.blobs.reader.run)
        await self.blobs.flush()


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
    first, read, last, upload = (BlobId(number, BLOB_BYTES_MAX, 0) for number in range(4))
    for blob_id in first, read, last:
        queue.add(blob_id)
    queue.add(upload, ignore, FirstPeer(1))
    queue.add(read, ignore, is_for_read=True)
    assert [(await queue.take()).blob_id for _ in range(4)] == [read, upload, first, last]


async def test_stalled_repairs_starve_neither_reads_nor_uploads(autojump_clock) -> None:
    queue = FetchQueue(TrioRuntime())
    read, upload, next_upload, *repairs = (BlobId(number, BLOB_BYTES_MAX, 0) for number in range(20))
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


@pytest.mark.parametrize("size", [1, BLOB_BYTES_MAX])
async def test_damaged_blobs_are_retried_in_steps(nursery: trio.Nursery, size: int) -> None:
    blobs, queue = Server(0).blobs, FetchQueue(TrioRuntime())
    for number in range(MANY):
        blobs.states.apply(Trigger.READ_FAILED, BlobId(number, size, 0))
    fetcher = attrs.evolve(blobs.fetcher, queue=queue)
    nursery.start_soon(fetcher.retry, 20_000)
    assert await largest_step(lambda: queue.unawaited, MANY) <= MANY / 2
    nursery.start_soon(fetcher.run)
    nursery.start_soon(fetcher.run_bundles)
    assert await largest_step(lambda: max(queue.unawaited, MANY // 2), MANY // 2) <= 100 + (
        BUNDLE_LIMITS.items_max if size == 1 else 0
    )


async def test_the_sweeper_asks_about_many_blobs_in_one_round_trip(nursery: trio.Nursery, autojump_clock) -> None:
    leader, full = Server(500), Server(500)
    leader.connect(1, full, nursery)
    full.connect(2, leader, nursery)
    del leader.extents[::2]
    full.node.disk_space.is_full = full.node.is_applying_paused = True
    nursery.start_soon(Sweeper(full.node, full.blobs.states, full.blobs.writer, full.blobs.exchange, full.runtime).run)
    await trio.sleep(20 * DELAY_SECONDS)
    assert [*full.blobs.states.gone] == [extent.blob.id for extent in full.extents[::2]]


async def test_reads_share_trips_to_a_thread_and_only_the_damaged_one_fails(
    nursery: trio.Nursery, autojump_clock
) -> None:
    server, found = Server(2 * READ_AT_ONCE.items_max), {}
    await server.save(nursery)
    server.disk.damage(server.directory.path_of(damaged := server.extents[3].blob.id), 0)
    for place, extent in enumerate(server.extents):
        server.blobs.reader.read(extent, partial(found.__setitem__, place))
    await trio.sleep(2.5 * DELAY_SECONDS)
    assert found == {place: None if place == 3 else [DATA] for place in range(len(server.extents))}
    assert [*server.blobs.states.damaged] == [damaged]


async def test_a_read_that_lacks_a_descriptor_is_repeated_by_itself(nursery: trio.Nursery, autojump_clock) -> None:
    server = Server(3)
    await server.save(nursery)
    server.disk.fail(Call.OPEN, errno.EMFILE, skip=1)
    assert await server.blobs.check(server.extents) == 3 * [[DATA]]
    assert server.blobs.reader.read_bytes == 3 * len(DATA)


async def test_a_nearly_full_disk_takes_the_blobs_that_fit(nursery: trio.Nursery, autojump_clock) -> None:
    server = Server(0)
    server.node.disk_space.set_attachments_lack_room = ignore
    ids = [BlobId(number, len(DATA), crc32c(DATA)) for number in range(1, 11)]
    server.disk.space_bytes = 3 * (len(DATA) + footer_bytes(ids[0]))
    for blob_id in ids:
        server.blobs.keep(blob_id, [DATA])
    nursery.start_soon(server.blobs.writer.run)
    await trio.sleep(1)
    assert sorted(server.blobs.states.saved) == sorted(server.directory.ids()) == ids[:3]
    assert len(server.disk.names(server.directory.path)) == 3


async def catching_up(nursery: trio.Nursery, count: int) -> tuple[Server, Server]:
    """Return a leader with saved blobs, and a follower that knows them and has none."""
    leader, empty = Server(count), Server(0)
    await leader.save(nursery)
    leader.connect(1, empty, nursery)
    empty.connect(2, leader, nursery)
    empty.extents = [empty.store.sealer.table.open(extent.blob.id).whole() for extent in leader.extents]
    empty.store.sealer.next_number = leader.store.sealer.next_number
    empty.node.raft.server_id, empty.node.raft.configuration = 2, SimpleNamespace(members=(1, 2))
    empty.node.supported_version, empty.node.read_barrier = lambda _server: PREVIOUS_VERSION, ignore
    for task in empty.blobs.writer.run, empty.blobs.fetcher.run_bundles, *[empty.blobs.fetcher.run] * FETCHERS:
        nursery.start_soon(task)
    return leader, empty


async def test_catching_up_asks_only_for_a_damaged_blob_by_itself(nursery: trio.Nursery, autojump_clock) -> None:
    leader, empty = await catching_up(nursery, 2 * BUNDLE_LIMITS.items_max)
    leader.disk.damage(leader.directory.path_of(damaged := leader.extents[3].blob.id), 0)
    assert await empty.blobs.fetcher.fetch_all(extent.blob for extent in empty.extents)
    await empty.blobs.flush()
    assert (empty.sent, leader.sent) == ({BUNDLE: 2, Kind.REQUEST: 1}, {BUNDLE: 2, Kind.DAMAGED: 1})
    assert set(empty.directory.ids()) == {extent.blob.id for extent in leader.extents} - {damaged}


async def test_a_blob_that_arrives_with_wrong_bytes_is_fetched_again(nursery: trio.Nursery, autojump_clock) -> None:
    leader, empty = await catching_up(nursery, 3)
    send = leader.node.send

    def corrupt(to, message, **options) -> bool:
        strings = (*message.strings[:-1], DATA.upper()) if message.kind == BUNDLE else message.strings
        return send(to, ApplicationMessage(message.kind, strings), **options)

    leader.node.send = corrupt
    assert await empty.blobs.fetcher.fetch_all(extent.blob for extent in empty.extents)
    await empty.blobs.flush()
    assert empty.sent == {BUNDLE: 1, Kind.REQUEST: 1}
    assert len(empty.directory.ids()) == 3


async def test_repairs_come_in_bundles(nursery: trio.Nursery, autojump_clock) -> None:
    _, empty = await catching_up(nursery, BUNDLE_LIMITS.items_max + 1)
    await empty.blobs.check(empty.extents)
    await trio.sleep(1)
    assert (empty.sent, empty.blobs.writer.repair_count) == ({BUNDLE: 2}, len(empty.extents))


async def test_bundles_wait_for_a_slow_disk(nursery: trio.Nursery, autojump_clock) -> None:
    _, empty = await catching_up(nursery, 8 * BUNDLE_LIMITS.items_max)

    async def slowly(function, *arguments):
        await trio.sleep(100)
        return function(*arguments)

    empty.runtime.run_blocking = slowly
    nursery.start_soon(empty.blobs.fetcher.fetch_all, [extent.blob for extent in empty.extents])
    await trio.sleep(50)
    assert 0 < len(empty.blobs.states.unsaved) <= 5 * BUNDLE_LIMITS.items_max
