"""Full disks and failing ones."""

from __future__ import annotations

import errno
from contextlib import suppress
from itertools import count, product
from pathlib import Path
from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk, Survival
from raftnode.storage import reserve
from raftnode.storage.errors import DiskFailed, DiskFull, DiskHealth
from raftnode.storage.filesystem import OpenMode, OsFileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.shortage import Shortage
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    flat,
    open_storage,
    opened,
    recover,
    small_segments,
    stretch,
    take_snapshot,
)


def fill_segment(storage: Storage, first_index: int = 1) -> int:
    """Save entries until the segment is nearly full. Return the next index."""
    index = first_index
    while not storage.needs_next:
        storage.save(None, [stretch(index, 1, bytes(100))])
        index += 1
    return index


def flags(storage: Storage) -> tuple[bool, bool]:
    return bool(storage.shortage()), storage.needs_next


def is_using_reserve(storage: Storage) -> bool:
    return storage.shortage() >= Shortage.RESERVE


def no_room(disk: SimulatedDisk, left_bytes: int = 0) -> None:
    disk.space_bytes = disk.used_bytes() + left_bytes


class ContestedDisk(SimulatedDisk):
    """Once it is full, another program takes all free space whenever a file is opened."""

    def open(self, path: Path, mode: OpenMode) -> int:
        if self.space_bytes is not None:
            no_room(self)
        return super().open(path, mode)


class TestDiskFull:
    @pytest.mark.parametrize("disk_class", [SimulatedDisk, ContestedDisk])
    def test_the_allowance_outlasts_a_busy_log_and_another_program(self, disk_class: type[SimulatedDisk]) -> None:
        state = bytes(8 << 20)  # Larger than the allowance, so that the old snapshot becomes the reserve.
        disk = disk_class()
        with opened(disk) as (storage, _):
            storage.save(None, [stretch(1, 1, b"first")])
            storage.reserve.saved_snapshot_bytes = take_snapshot(storage, 1, 1, state).size_bytes
            storage.reserve.expect_snapshot(storage.reserve.saved_snapshot_bytes)
            storage.top_up_reserve()
            no_room(disk)
            held_bytes = len(disk.content(DIRECTORY / reserve.RESERVE_NAME))
            index = 1

            def fill_log() -> None:
                nonlocal index
                with suppress(DiskFull):
                    while True:
                        storage.save(None, [stretch(index + 1, 1, bytes(50_000))])
                        index += 1

            fill_log()
            writer = storage.snapshots.create(index, 1, in_reserve=True)
            writer.append(state)
            writer.commit()
            fill_log()
            storage.snapshots.remove_old(1)
            fill_log()
            assert len(disk.content(DIRECTORY / reserve.RESERVE_NAME)) > held_bytes - 20_000

    def test_a_full_disk_shows_while_there_is_still_a_reserve(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 4096)
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            index = fill_segment(storage)
            no_room(disk, 1000)
            storage.prepare_next()
            assert flags(storage) == (True, True)
            assert "log-next.tmp" not in disk.list_directory(DIRECTORY)
            storage.save(HardState(5, 2), [stretch(index, 1, b"in flight")])  # uses the reserve
            storage.prepare_next()
            assert flags(storage) == (True, True)
            disk.space_bytes = None
            storage.prepare_next()
            assert flags(storage) == (False, False)
        assert recover(disk).last_index == index

    def test_a_state_that_grows_during_a_top_up_is_no_full_disk(self, monkeypatch: pytest.MonkeyPatch) -> None:
        disk = SimulatedDisk()
        close = SimulatedDisk.close
        sizes = count(1 << 20, 2 << 20)
        with opened(disk) as (storage, _), monkeypatch.context() as patch:

            def close_and_grow(self: SimulatedDisk, handle: int) -> None:
                close(self, handle)
                storage.reserve.expect_snapshot(next(sizes))  # The event loop does that while a thread tops up.

            patch.setattr(SimulatedDisk, "close", close_and_grow)
            storage.top_up_reserve()
            assert not storage.reserve.is_whole
            assert not storage.shortage()

    def test_a_busy_log_on_a_large_disk_rarely_tops_up_the_reserve(self) -> None:
        piece = bytes(100 << 10)
        top_ups = 0
        disk = SimulatedDisk()
        disk.space_bytes = 100 << 30
        with opened(disk) as (storage, _):
            storage.reserve.saved_snapshot_bytes = 1000
            for index in range(1, 201):
                if storage.needs_next:
                    storage.prepare_next()
                storage.save(None, [stretch(index, 1, piece)])
                storage.reserve.expect_snapshot(index * len(piece))
                if not storage.reserve.is_whole:
                    storage.top_up_reserve()
                    top_ups += 1
        assert 1 <= top_ups <= 5

    def test_a_segment_that_is_used_at_once_is_no_full_disk(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 4096)
        top_up = reserve.Reserve.top_up
        with opened(SimulatedDisk()) as (storage, _), monkeypatch.context() as patch:
            index = fill_segment(storage)

            def save_and_top_up(self: reserve.Reserve) -> bool:
                storage.save(None, [stretch(index, 1, bytes(3000))])  # The event loop saves while a thread prepares.
                return top_up(self)

            patch.setattr(reserve.Reserve, "top_up", save_and_top_up)
            storage.prepare_next()
            assert flags(storage) == (False, True)

    def test_a_restart_does_not_shrink_the_room_for_changes_in_flight(self) -> None:
        disk, piece = SimulatedDisk(), bytes(128 << 10)
        with opened(disk) as (storage, _):
            for index in range(1, 67):
                if storage.needs_next:
                    storage.prepare_next()
                storage.save(None, [stretch(index, 1, piece)])
        with opened(disk) as (storage, _):
            assert storage.needs_next
            storage.prepare_next()
            no_room(disk)
            for index in range(67, 67 + 32):
                storage.save(None, [stretch(index, 1, piece)])
            assert not is_using_reserve(storage)

    def test_inodes_are_held_across_restarts_and_given_to_attachments(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 1024)
        disk = SimulatedDisk()

        def count_files() -> int:
            return sum(name.startswith("reserve-inode-") for name in disk.names(DIRECTORY))

        with opened(disk) as (storage, _):
            for wanted in (5, 10):
                storage.reserve.inodes.wanted = wanted
                assert not storage.reserve.is_whole
                storage.top_up_reserve()
                assert count_files() == wanted
        with opened(disk) as (storage, _):
            storage.reserve.inodes.wanted = 1
            storage.top_up_reserve()
            storage.reserve.trim()
            for left in (3, 2, 1, 0):
                assert storage.reserve.release_for_attachment(1 << 20)
                assert count_files() == left
            assert not storage.reserve.release_for_attachment(1 << 20)

    def test_a_rising_demand_for_inodes_needs_few_top_ups(self) -> None:
        with opened(SimulatedDisk()) as (storage, _):
            top_ups = 0
            for wanted in range(100, 800):
                storage.reserve.inodes.wanted = wanted
                if not storage.reserve.is_whole:
                    storage.top_up_reserve()
                    top_ups += 1
                assert storage.reserve.is_whole
            assert top_ups < 40

    def test_the_next_snapshot_gets_free_space_before_further_segments(self) -> None:
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            for number in range(2):
                assert storage.reserve.take_for_segment(DIRECTORY / f"segment-{number}")
            assert storage.reserve.take_for_snapshot(DIRECTORY / "snapshot")
            storage.reserve.saved_snapshot_bytes = 3 << 20
            storage.reserve.expect_snapshot(3 << 20)
            no_room(disk, (3 << 20) + (400 << 10))
            storage.top_up_reserve()
            assert len(disk.content(DIRECTORY / reserve.RESERVE_NAME)) >= 3 << 20
            assert storage.has_room_for_deletes

    def test_half_of_the_reserve_outlasts_deletes_and_restarts(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 1024)
        monkeypatch.setattr(reserve, "RESERVE_BYTES", 8192)
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            index = fill_segment(storage)
            no_room(disk)
            storage.save(None, [stretch(index, 1, bytes(1000))])
            storage.prepare_next()
            assert (is_using_reserve(storage), storage.has_room_for_deletes) == (True, True)
        with opened(disk) as (storage, _):
            assert (is_using_reserve(storage), storage.has_room_for_deletes) == (True, True)
            while storage.has_room_for_deletes:
                index += 1
                storage.save(None, [stretch(index, 1, bytes(100))])
            for term in range(2, 30):
                storage.save(HardState(term, 1), [])
            disk.space_bytes = None
            storage.prepare_next()
            assert (is_using_reserve(storage), storage.has_room_for_deletes) == (False, True)

    @pytest.mark.parametrize("left_bytes", [0, 1, 40, 100, 500])
    @pytest.mark.parametrize("prepared", [False, True])
    @pytest.mark.parametrize("crash", [False, True])
    def test_a_save_without_room_changes_nothing(
        self, monkeypatch: pytest.MonkeyPatch, left_bytes: int, *, prepared: bool, crash: bool
    ) -> None:
        small_segments(monkeypatch, 1024)
        disk = SimulatedDisk()
        storage, _ = open_storage(disk)
        index = fill_segment(storage)
        if prepared:
            storage.prepare_next()
        no_room(disk, left_bytes)
        used_bytes = disk.used_bytes()
        for _ in range(3):
            with pytest.raises(DiskFull):
                storage.save(HardState(9, 9), [stretch(index, 9, bytes(5_000))])
            assert storage.shortage()
        with pytest.raises(ValueError, match="can't follow"):
            storage.save(None, [stretch(index + 1, 9, b"gap")])
        assert disk.used_bytes() == used_bytes
        if crash:
            disk.power_cut(Random(left_bytes))
            storage, recovered = open_storage(disk)
            assert recovered.hard_state == HardState(0, None)
            assert recovered.last_index == index - 1
        disk.space_bytes = None
        storage.save(HardState(2, 1), [stretch(index, 2, b"short")])
        storage.prepare_next()
        assert not storage.shortage()
        disk.process_killed()
        recovered = recover(disk)
        assert recovered.hard_state == HardState(2, 1)
        assert flat(recovered.stretches)[-1] == (index, 2, b"short")

    def test_a_save_that_finds_the_disk_full_when_flushing(self) -> None:
        """The next save may be a different one, and may go to the next segment. The refused one must not come back."""
        for prepared, power_cut in product((False, True), repeat=2):
            with pytest.MonkeyPatch.context() as monkeypatch:
                small_segments(monkeypatch, 1024)
                disk = SimulatedDisk()
                storage, _ = open_storage(disk)
                index = fill_segment(storage)
                disk.fail(Call.FLUSH, errno.ENOSPC, times=3)
                with pytest.raises(DiskFull):
                    storage.save(HardState(9, 9), [stretch(index, 9, bytes(200))])
                if prepared:
                    storage.prepare_next()
                storage.save(HardState(3, 1), [stretch(index, 3, bytes(500))])
                storage.save(None, [stretch(index + 1, 3, b"more")])
                if power_cut:
                    disk.power_cut(Random(1), Survival.NOTHING)
                else:
                    disk.process_killed()
                recovered = recover(disk)
                assert recovered.hard_state == HardState(3, 1)
                assert flat(recovered.stretches)[-2:] == ((index, 3, bytes(500)), (index + 1, 3, b"more"))

    @pytest.mark.parametrize("copies_on_write", [True, False])
    def test_a_full_disk_takes_votes(self, *, copies_on_write: bool) -> None:
        """Without them, servers that were restarted couldn't elect a leader, and not even reads would work."""
        disk = SimulatedDisk()
        disk.copies_on_write = copies_on_write
        storage, _ = open_storage(disk)
        for term in range(1, 5):
            no_room(disk)
            storage.save(HardState(term, 1), [])
            if term % 2:
                storage.close()
            else:
                disk.process_killed()
            storage, recovered = open_storage(disk)
            assert recovered.hard_state == HardState(term, 1)
        disk.space_bytes = None
        storage.prepare_next()
        assert not storage.shortage()

    def test_no_room_for_the_new_name_of_a_segment(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 1024)
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            index = fill_segment(storage)
            storage.prepare_next()
            disk.fail(Call.RENAME, errno.ENOSPC, times=3)
            with pytest.raises(DiskFull):
                storage.save(None, [stretch(index, 1, bytes(800))])
            storage.save(None, [stretch(index, 2, bytes(900))])
        assert flat(recover(disk).stretches)[-1] == (index, 2, bytes(900))

    def test_a_new_server_on_a_failing_disk(self) -> None:
        for call in (Call.RENAME, Call.FLUSH_DIRECTORY):
            disk = SimulatedDisk()
            disk.fail(call, errno.EIO)
            with pytest.raises(DiskFailed):
                open_storage(disk)
            assert recover(disk).last_index == 0

    def test_no_room_for_a_new_server(self) -> None:
        disk = SimulatedDisk()
        disk.space_bytes = 1000
        with pytest.raises(DiskFull):
            open_storage(disk)
        disk.space_bytes = None
        recover(disk)

    def test_the_clock_needs_no_room(self) -> None:
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            no_room(disk)
            storage.save_clock(5, 1)
            disk.space_bytes = None
            storage.save_clock(6, 1)
        assert recover(disk).clock_us == 6

    def test_a_quota_is_a_full_disk(self) -> None:
        error = OSError(errno.EDQUOT, "quota")
        assert isinstance(DiskHealth().error_for("writing", DIRECTORY, error), DiskFull)


class TestDiskFailed:
    @pytest.mark.parametrize("call", [Call.WRITE, Call.FLUSH])
    def test_after_a_failed_write_or_flush_every_call_is_refused(self, call: Call) -> None:
        disk = SimulatedDisk()
        storage, _ = open_storage(disk)
        storage.save(None, [stretch(1, 1, b"a")])
        snapshot = take_snapshot(storage, 1, 1)
        writer = storage.snapshots.create(1, 1)
        storage.prepare_next()
        disk.fail(call, errno.EIO, ".seg")
        with pytest.raises(DiskFailed, match=r"log-.*Input/output"):
            storage.save(None, [stretch(2, 1, b"b")])
        assert storage.health.failure
        assert not storage.needs_next
        for refused in (
            lambda: storage.save(None, [stretch(2, 1, b"b")]),
            storage.prepare_next,
            lambda: storage.compact(1),
            lambda: storage.reset_to(1, 1),
            lambda: storage.save_clock(1, 1),
            lambda: storage.snapshots.create(2, 1),
            lambda: storage.snapshots.receive(2, 1),
            writer.commit,
        ):
            with pytest.raises(DiskFailed, match="Input/output"):
                refused()
        assert list(storage.snapshots.read(snapshot))
        storage.close()
        assert recover(disk).last_index >= 1

    def test_what_a_failed_flush_left_in_the_page_cache_is_written_again(self) -> None:
        """Linux marks the pages as clean after a failed flush, so reading them proves nothing."""
        disk = SimulatedDisk()
        storage, _ = open_storage(disk)
        storage.save(None, [stretch(1, 1, b"a")])
        disk.fail(Call.FLUSH, errno.EIO)
        with pytest.raises(DiskFailed):
            storage.save(None, [stretch(2, 1, b"b")])
        disk.process_killed()
        storage, recovered = open_storage(disk)
        assert recovered.last_index == 2
        disk.power_cut(Random(1), Survival.NOTHING)
        assert recover(disk).last_index == 2

    def test_a_failed_flush_when_opening(self) -> None:
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            storage.save(None, [stretch(1, 1, b"a")])
        for call in (Call.FLUSH, Call.WRITE, Call.FLUSH_DIRECTORY):
            disk.fail(call, errno.EIO)
            with pytest.raises(DiskFailed):
                open_storage(disk)
        assert recover(disk).last_index == 1

    def test_a_failed_flush_of_the_directory_for_a_new_segment(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 1024)
        for error in (errno.EIO, errno.ENOSPC):
            disk = SimulatedDisk()
            storage, _ = open_storage(disk)
            index = fill_segment(storage)
            storage.prepare_next()
            disk.fail(Call.FLUSH_DIRECTORY, error)
            with pytest.raises(DiskFailed):
                storage.save(None, [stretch(index, 1, bytes(900))])
            storage.close()
            assert recover(disk).last_index in (index - 1, index)

    def test_a_failed_preparation(self) -> None:
        for call in (Call.WRITE, Call.FLUSH, Call.OPEN):
            disk = SimulatedDisk()
            with opened(disk) as (storage, _):
                storage.save(None, [stretch(1, 1, bytes(200_000))])
                disk.fail(call, errno.EIO, "log-next")
                with pytest.raises(DiskFailed):
                    storage.prepare_next()
                assert not storage.needs_next
            assert recover(disk).last_index == 1

    def test_a_failed_removal_and_a_failed_close(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 1024)
        disk = SimulatedDisk()
        storage, _ = open_storage(disk)
        index = fill_segment(storage)
        storage.prepare_next()
        storage.save(None, [stretch(index, 1, bytes(900))])
        take_snapshot(storage, index, 1)
        disk.fail(Call.RENAME, errno.EIO)
        with pytest.raises(DiskFailed, match="removing"):
            storage.compact(index)
        storage.close()
        storage, _ = open_storage(disk)
        disk.fail(Call.FLUSH, errno.EIO)
        with pytest.raises(DiskFailed, match="closing"):
            storage.close()
        recover(disk)

    def test_a_failing_clock(self) -> None:
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            disk.fail(Call.WRITE, errno.EIO, "clock")
            with pytest.raises(DiskFailed, match="clock"):
                storage.save_clock(1, 1)

    def test_a_log_that_cannot_be_reset_when_opened(self) -> None:
        disk = SimulatedDisk()
        with opened(disk) as (storage, _):
            take_snapshot(storage, 7, 1)
        disk.fail(Call.WRITE, errno.EIO, ".seg")
        with pytest.raises(DiskFailed):
            open_storage(disk)
        assert recover(disk).first_index == 8

    def test_a_file_that_cannot_be_opened_is_named(self, tmp_path: Path) -> None:
        """For example one that belongs to another user."""
        segment = tmp_path / "log-0000000000000001.seg"
        segment.symlink_to(segment)
        with pytest.raises(DiskFailed, match=f"{segment}: Too many levels of symbolic links"):
            Storage.open(tmp_path, StorageIdentity("demo", 1), OsFileSystem())

    def test_an_unusable_directory(self) -> None:
        disk = SimulatedDisk()
        disk.fail(Call.LOCK, errno.EACCES)
        with pytest.raises(DiskFailed, match="opening"):
            open_storage(disk)
