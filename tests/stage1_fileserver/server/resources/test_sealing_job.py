"""When the leader seals and unseals content of medium size."""

from __future__ import annotations

from io import BytesIO
from types import SimpleNamespace

import pytest
import trio

from fileserver.model.commands import Purge, SetAttributes
from fileserver.model.content.blobs import Extent
from fileserver.server.resources.sealing import SealingJob
from fileserver.store.content.medium import cut_extents
from fileserver.store.invariants.check import check_invariants
from fileserver.store.store import Store
from tests.support.store.commands import copy, delete, joined, new_store, propose, run, together, write
from tests.support.store.edits import NAME, patch, truncate
from tests.support.store.net import net_days
from tests.support.store.retention import keep
from tests.support.store.sealing import SIZE, picture, seal_all
from tests.support.store.slices import one_slice, sliced


@pytest.fixture
def server() -> SimpleNamespace:
    return SimpleNamespace(is_behind=False, is_leader=True)


@pytest.fixture
def burst() -> int:
    return 0


@pytest.fixture
async def store(nursery: trio.Nursery, server: SimpleNamespace, burst: int) -> Store:
    """A store whose job tolerates 5 pictures, and 20 that keep changing."""
    store = new_store()

    async def execute(batch: bytes) -> None:
        await trio.sleep(0.001)
        store.apply(0, 1, BytesIO(batch))

    async def load(extent: Extent) -> list[bytes] | None:
        await trio.sleep(0.001)
        return extent.from_memory()

    async def sleep(duration_us: int) -> None:
        await trio.sleep(duration_us / 1e6)

    limits = 5 * SIZE, 20 * SIZE
    job = SealingJob(
        store, execute, load, sleep, lambda: server.is_leader, *limits, lambda: server.is_behind, burst_bytes=burst
    )
    for task in job.tasks():
        nursery.start_soon(task)
    await trio.sleep(0.01)
    return store


async def write_pictures(store: Store, count: int) -> int:
    """Write files, wait a second, and return how many blobs were made."""
    before = store.sealer.next_number
    for number in range(count):
        run(store, write(b"s/%d" % number, picture(store.version)))
    await trio.sleep(1)
    return store.sealer.next_number - before


async def test_a_few_files_stay_loose(store: Store, autojump_clock: object) -> None:
    await write_pictures(store, 5)
    await trio.sleep(30)
    assert store.sealable_bytes == 5 * SIZE


async def test_files_that_keep_changing_are_sealed_once_they_rest(store: Store, autojump_clock: object) -> None:
    assert [await write_pictures(store, 15) for _ in range(25)] == [15] + [0] * 24
    await trio.sleep(21)
    assert store.sealable_bytes == 0


@pytest.mark.parametrize("burst", [15 * SIZE])
async def test_a_burst_is_sealed_once_it_rests(store: Store, autojump_clock: object) -> None:
    assert await write_pictures(store, 14) == 0
    await trio.sleep(21)
    assert store.sealable_bytes == 0


@pytest.mark.parametrize("burst", [15 * SIZE])
async def test_a_longer_stream_is_sealed_as_it_arrives(store: Store, autojump_clock: object) -> None:
    loose = []
    for number in range(100):
        run(store, write(b"stream/%d" % number, picture(number)))
        await trio.sleep(0.05)
        loose.append(store.sealable_bytes)
    assert max(loose[30:]) <= 8 * SIZE
    await trio.sleep(1)
    assert await write_pictures(store, 9) == 0


async def test_changing_files_and_kept_versions_cannot_fill_the_memory(store: Store, autojump_clock: object) -> None:
    run(store, keep(b"s/"))
    for _ in range(3):
        await write_pictures(store, 40)
        assert store.sealable_bytes <= 20 * SIZE


async def test_a_slow_disk_holds_up_the_sealing_of_old_files_but_not_of_a_flood(
    store: Store, server: SimpleNamespace, autojump_clock: object
) -> None:
    async def flood(prefix: bytes) -> None:
        run(
            store,
            *(write(b"%b%d" % (prefix, number), picture(number) * 5) for number in range((12 << 20) // (5 * SIZE))),
        )
        await trio.sleep(1)

    server.is_behind, server.is_leader = True, False
    await flood(b"old/")
    server.is_leader = True
    await trio.sleep(30)
    old_bytes = store.sealable_bytes
    assert old_bytes > 11 << 20
    await flood(b"new/")
    assert store.sealable_bytes < old_bytes + (5 << 20)


async def test_copies_share_one_blob(store: Store, autojump_clock: object) -> None:
    run(store, write(b"a", picture(1)), *(copy(b"a", b"%d" % number) for number in range(300)))
    assert await write_pictures(store, 0) == 1
    assert store.sealable_bytes == 0


async def test_cut_files_and_versions_release_their_blob_once_it_can_be_read(
    store: Store, autojump_clock: object
) -> None:
    run(store, keep(b"s/"), write(NAME, picture(1)))
    seal_all(store)
    blob = store.lookup(NAME).content[0].blob
    blocks, blob.blocks = blob.blocks, {}
    run(store, patch(1, b"!"), truncate(9))
    await trio.sleep(1)
    blob.blocks = blocks
    await trio.sleep(1)
    assert store.lookup(NAME).content == b"x!" + picture(1)[2:9]
    assert store.kept.file_of(store.kept.find(NAME, 1)).content == picture(1)


async def test_a_version_that_a_paused_batch_has_cut_is_unsealed_afterwards(
    store: Store, autojump_clock: object
) -> None:
    run(store, keep(b"s/"), write(NAME, picture(1)))
    seal_all(store)
    store.meter.slice_files = 1
    cutting = together(truncate(9), write(NAME))
    while not store.kept.versions:
        assert one_slice(store, cutting) is None
    await trio.sleep(1)
    sliced(store, cutting)
    await trio.sleep(1)
    assert not cut_extents(store.kept.find(NAME, 1).content)


@pytest.mark.parametrize("has_later_rule", [False, True])
async def test_a_version_in_the_safety_net_releases_a_blob_with_purged_bytes(
    store: Store, autojump_clock: object, has_later_rule: bool
) -> None:
    run(store, net_days(7), write(NAME, picture(1) + b"secret"))
    seal_all(store)
    run(store, truncate(SIZE), *[keep(b"s/")] * has_later_rule, delete(NAME), propose(Purge(NAME, 1)))
    await trio.sleep(1)
    assert joined(store.net.rows.file_of(store.net.rows.find(NAME, 2)).content) == picture(1)
    assert not any(cut_extents(row.content) for table in store.version_tables for row in table.index.all_rows())
    check_invariants(store)


async def test_the_safety_net_moves_to_disk_unless_that_is_behind(
    store: Store, server: SimpleNamespace, autojump_clock: object
) -> None:
    server.is_behind = True
    run(store, net_days(7))
    for number in range(400):
        run(store, write(b"%d" % number, picture(number)), delete(b"%d" % number))
    await trio.sleep(30)
    assert store.net.rows.size.disk_bytes == 0

    server.is_behind = False
    await trio.sleep(1)
    assert store.net.rows.sealable.size_bytes <= 5 * SIZE
    assert store.net.rows.size.disk_bytes >= 395 * SIZE
    check_invariants(store)


@pytest.mark.parametrize("has_new_times", [False, True])
async def test_a_rule_and_the_safety_net_share_the_blob_of_a_version(
    store: Store, autojump_clock: object, has_new_times: bool
) -> None:
    run(store, net_days(7), write(NAME), write(NAME, picture(1) * 3), keep(b"s/"))
    run(store, *[propose(SetAttributes(NAME, (("mtime", "5"),)))] * has_new_times, write(NAME))
    assert await write_pictures(store, 0) == 1
    assert store.kept.find(NAME, 2).content == store.net.rows.find(NAME, 2).content
    assert store.kept.sealable.size_bytes == store.net.rows.sealable.size_bytes == 0
