"""The saver combines saves, and doesn't let votes wait for a snapshot without room."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace

import attrs
import pytest
import trio
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.disk_tasks.saver import SAVE_BYTES_MAX, SAVE_STRETCHES_MAX, DiskSpeed, Saver
from raftnode.node.trio_runtime import TrioRuntime
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState
from statemachine.interface.messages import InstallSnapshot
from statemachine.interface.ready import ChunkReceived, Ready
from tests.stage3_raftnode.node.clusters import run_inline
from tests.stage3_raftnode.storage.storage_tools import open_storage, recover, stretch

CHUNK_BYTES = 200_000


@attrs.define
class Saving:
    """A saver that makes all saves in its thread."""

    disk: SimulatedDisk
    storage: Storage
    saver: Saver
    saved: list[Ready]
    news: trio.Event = attrs.field(factory=trio.Event)

    def save(self, ready: Ready) -> None:
        self.saver.save(ready)

    async def until_saved(self, ready: Ready) -> None:
        with trio.fail_after(60):
            while not any(each is ready for each in self.saved):
                self.news = trio.Event()
                await self.news.wait()


@asynccontextmanager
async def open_saving(runtime: TrioRuntime | None = None) -> AsyncIterator[Saving]:
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    saved: list[Ready] = []

    def wake() -> None:
        saving.news.set()

    def no_room(_why: str) -> None:
        storage.remove_spares()

    saver = Saver(storage, saved.append, wake, no_room, 0, runtime or TrioRuntime())
    saving = Saving(disk, storage, saver, saved)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(saver.run)
        yield saving
        nursery.cancel_scope.cancel()
    storage.close()


def chunk(number: int, *, done: bool = False) -> Ready:
    """Return a piece of a received snapshot."""
    message = InstallSnapshot(3, 2, 1000, 3, number * CHUNK_BYTES, bytes(CHUNK_BYTES), done, 1)
    return Ready(chunks_received=[ChunkReceived(2, message)])


async def test_a_vote_does_not_wait_for_a_snapshot_without_room() -> None:
    async with open_saving() as saving:
        saving.disk.space_bytes = saving.disk.used_bytes() + 3 * CHUNK_BYTES
        for number in range(6):
            saving.save(chunk(number, done=number == 5))
        vote = Ready(hard_state=HardState(4, 3))
        saving.save(vote)
        await saving.until_saved(vote)
        assert saving.saver.take_receiver() == (None, 1000)
        assert saving.disk.used_bytes() < saving.disk.space_bytes - 2 * CHUNK_BYTES, "what had come is removed"
        saving.disk.space_bytes = None
        again = chunk(0)
        saving.save(again)
        await saving.until_saved(again)
        receiver, _ = saving.saver.take_receiver()
        assert receiver is not None
        receiver.abort()


async def test_only_the_time_inside_a_flush_counts_as_waiting_for_the_disk(autojump_clock: MockClock) -> None:
    held_up_us = {}

    def take_a_second(where: str) -> None:
        autojump_clock.jump(1)
        held_up_us[where] = saving.saver.held_up_us

    async def on_a_busy_machine(function: Callable[[], object]) -> object:
        take_a_second("on the way to the thread")
        result = function()
        take_a_second("on the way back")
        return result

    async with open_saving(TrioRuntime(on_a_busy_machine)) as saving:
        saving.disk.append = lambda *_buffers, **_options: take_a_second("in the flush")
        saving.save(vote := Ready(hard_state=HardState(4, 3)))
        await saving.until_saved(vote)
    assert held_up_us == {"on the way to the thread": 0, "in the flush": 1_000_000, "on the way back": 0}


async def test_a_save_that_waits_for_attachments_is_held_up_only_by_their_disk(autojump_clock: MockClock) -> None:
    async with open_saving() as saving:
        attachments = SimpleNamespace(is_behind=True, throttle=trio.sleep_forever, disk_wait_us=0)
        saving.saver.attachments = attachments
        saving.save(Ready(hard_state=HardState(4, 3)))
        await trio.sleep(10)
        assert saving.saver.held_up_us == 0
        attachments.disk_wait_us = 700_000
        assert saving.saver.held_up_us == 700_000


async def test_a_save_is_held_up_as_long_as_the_disk_is_full(autojump_clock: MockClock) -> None:
    async with open_saving(TrioRuntime(run_inline)) as saving:
        saving.disk.space_bytes = saving.disk.used_bytes()
        saving.save(ready := Ready(stretches=[stretch(1, 1, bytes(8 << 20))]))
        await trio.sleep(2)
        assert saving.saver.held_up_us == 2_000_000
        saving.disk.space_bytes = None
        await saving.until_saved(ready)
        assert saving.saver.held_up_us == 0


@pytest.mark.full
async def test_much_data_that_has_accumulated_is_saved_in_parts() -> None:
    """One frame of the log can't hold any amount of data."""
    async with open_saving() as saving:
        count = 2 * SAVE_STRETCHES_MAX + 5
        readies = [Ready(stretches=[stretch(index, 1, b"x")]) for index in range(1, count + 1)]
        readies += [Ready(stretches=[stretch(count + 1 + number, 1, bytes(SAVE_BYTES_MAX))]) for number in range(2)]
        for ready in readies:
            saving.save(ready)
        await saving.until_saved(readies[-1])
        assert saving.saved == readies
        disk = saving.disk
    assert recover(disk).last_index == count + 2


@pytest.mark.parametrize(
    ("durations_ms", "is_slow"),
    [([1], False), ([5], True), ([1, 8, 5, 2, 9], False), ([1, 1, 500], True)],
    ids=["fast", "slow", "fast on a busy machine", "erratic"],
)
def test_a_disk_is_judged_by_its_quicker_saves_unless_others_take_very_long(
    durations_ms: list[int], is_slow: bool
) -> None:
    speed, verdicts = DiskSpeed(), []
    for duration_ms in durations_ms * 40:
        speed.took(duration_ms * 1000)
        verdicts.append(speed.is_slow())
    assert set(verdicts[20:]) == {is_slow}
