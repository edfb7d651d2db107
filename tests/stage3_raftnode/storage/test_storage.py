"""Saving and recovering the log and the hard state, on the real file system and the simulated one."""

from __future__ import annotations

import os
import threading
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lab.simulation.cluster.simulated_disk import Call, SimulatedCrash, SimulatedDisk, Survival
from raftnode.storage.errors import DirectoryInUse, WrongDirectory
from raftnode.storage.filesystem import OpenMode, OsFileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage
from statemachine.interface.events import NO_ENTRY, HardState, Stretch
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    Model,
    flat,
    log_names,
    open_storage,
    opened,
    recover,
    small_segments,
    state_of,
    stretch,
    take_snapshot,
)

pytestmark = pytest.mark.full


@pytest.fixture(params=["real", "simulated"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[OsFileSystem | SimulatedDisk, Path]:
    if request.param == "real":
        return OsFileSystem(), tmp_path / "data" / "server-3"
    return SimulatedDisk(), DIRECTORY


Place = tuple[OsFileSystem | SimulatedDisk, Path]


def wants_segment(storage: Storage) -> bool:
    """Return a property whose change mypy doesn't expect."""
    return storage.needs_next


def test_a_new_directory_is_empty(place: Place) -> None:
    recovered = recover(*place)
    assert recovered.hard_state == HardState(0, None)
    assert (recovered.snapshot, recovered.first_index, recovered.stretches) == (None, 1, ())
    assert (recovered.torn, recovered.clock_us, recovered.last_index) == (None, 0, 0)
    assert recover(*place) == recovered


def test_a_server_that_lost_its_disk_says_so_until_another_hard_state_is_saved(place: Place) -> None:
    filesystem, directory = place
    storage, recovered = Storage.open(directory, IDENTITY, filesystem, is_new=False)
    storage.close()
    assert recovered.hard_state == HardState(0, None, may_have_forgotten=True)
    with opened(*place) as (storage, again):
        assert again.hard_state == recovered.hard_state
        storage.save(HardState(3, 2, may_have_forgotten=True), [])
    with opened(*place) as (storage, again):
        assert again.hard_state == HardState(3, 2, may_have_forgotten=True)
        storage.save(HardState(3, 2), [])
    assert recover(*place).hard_state == HardState(3, 2)


def test_saved_data_is_recovered(place: Place) -> None:
    with opened(*place) as (storage, _):
        storage.save(HardState(1, 2), [stretch(1, 1, b"one", b"two")])
        storage.save(None, [stretch(3, 1, b"three")])
        storage.save(HardState(2, None), [])
        storage.save(None, [])
    recovered = recover(*place)
    assert recovered.hard_state == HardState(2, None)
    assert recovered.stretches == (stretch(1, 1, b"one", b"two", b"three"),)
    assert recovered.torn is None


def test_an_entry_replaces_everything_from_its_index_on(place: Place) -> None:
    with opened(*place) as (storage, _):
        storage.save(None, [stretch(1, 1, b"a", b"b", b"c"), stretch(4, 2, b"d")])
        storage.save(HardState(3, 1), [stretch(2, 3, b"B")])
    assert recover(*place).stretches == (stretch(1, 1, b"a"), stretch(2, 3, b"B"))
    with opened(*place) as (storage, _):
        storage.save(None, [stretch(1, 4, b"A")])
    assert recover(*place).stretches == (stretch(1, 4, b"A"),)


def test_stretches_in_one_save_may_overlap(place: Place) -> None:
    """This happens when several batches are saved together."""
    with opened(*place) as (storage, _):
        storage.save(
            None, [stretch(1, 1, b"a", b"b"), stretch(2, 2, b"B", b"C"), stretch(3, 3, b"c"), stretch(4, 3, b"d")]
        )
    assert recover(*place).stretches == (stretch(1, 1, b"a"), stretch(2, 2, b"B"), stretch(3, 3, b"c", b"d"))


def test_one_save_is_one_flush_and_nothing_else() -> None:
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        calls = disk.call_count
        storage.save(None, [stretch(1, 1, b"one"), stretch(2, 2, b"two")])
        assert disk.call_count == calls + 1
        flushes = disk.counts[Call.FLUSH]
        storage.save(HardState(3, 2), [stretch(3, 3, b"three")])
        assert disk.counts[Call.FLUSH] == flushes, "the record of the log's end isn't flushed with a vote"


@pytest.mark.parametrize(
    "stretches",
    [
        [stretch(4, 1, b"gap")],
        [stretch(0, 1, b"too low")],
        [Stretch(3, 1, ())],
        [stretch(3, 1, b"c"), stretch(5, 1, b"gap")],
    ],
)
def test_stretches_that_would_leave_a_gap_are_refused(stretches: list[Stretch]) -> None:
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        storage.save(None, [stretch(1, 1, b"a", b"b")])
        with pytest.raises(ValueError, match="can't follow"):
            storage.save(None, stretches)
        storage.save(None, [stretch(3, 1, b"c")])
    assert recover(disk).stretches == (stretch(1, 1, b"a", b"b", b"c"),)


def test_a_small_log_is_small_on_disk_and_trimmed_on_close(tmp_path: Path) -> None:
    storage, _ = open_storage(OsFileSystem(), tmp_path)
    storage.save(None, [stretch(1, 1, b"a" * 100)])
    path = tmp_path / "log-0000000000000001.seg"
    assert path.stat().st_size == 256 * 1024
    assert not storage.needs_next
    storage.close()
    assert path.stat().st_size < 400
    storage.close()


def test_segments_grow_and_the_prepared_one_is_used(place: Place) -> None:
    filesystem, directory = place
    sizes: list[int] = []
    with opened(*place) as (storage, _):
        index = 1
        while len(sizes) < 3:
            while not storage.needs_next:
                storage.save(None, [stretch(index, 1, bytes(50_000))])
                index += 1
            storage.prepare_next()
            storage.prepare_next()
            assert not wants_segment(storage)
            handle = filesystem.lock(directory / "log-next.tmp")
            sizes.append(filesystem.size(handle))
            filesystem.close(handle)
        assert sizes == [512 * 1024, 1024 * 1024, 2048 * 1024]
        assert storage.log_bytes > index * 50_000 - 100_000
    assert sorted(name for name in filesystem.list_directory(directory) if name.startswith("log-")) == [
        f"log-{number:016d}.seg" for number in (1, 2, 3)
    ]
    assert recover(*place).last_index == index - 1


@pytest.mark.parametrize(("entry_bytes", "is_written_ahead"), [(50_000, True), (300_000, False)])
def test_segments_for_big_saves_are_not_filled_with_zeros(entry_bytes: int, is_written_ahead: bool) -> None:
    disk = SimulatedDisk()
    # The growth of the reserve isn't counted as writes.
    disk.take_space = lambda handle, _start, size_bytes: disk.truncate(handle, size_bytes)
    last_pieces = 0
    with opened(disk) as (storage, _):
        for index in range(1, 61):
            storage.save(None, [stretch(index, 1, bytes(entry_bytes))])
            before = disk.counts[Call.WRITE]
            if storage.needs_next:
                storage.prepare_next()
                last_pieces = disk.counts[Call.WRITE] - before
    # Zeros are written in several pieces, and space is reserved in one call.
    assert (last_pieces > 1) == is_written_ahead


def test_without_a_prepared_segment_the_current_one_grows(place: Place) -> None:
    big = tuple(os.urandom(100_000) for _ in range(12))
    with opened(*place) as (storage, _):
        storage.save(None, [stretch(1, 1, *big)])
        assert storage.needs_next
        storage.save(None, [stretch(13, 1, b"more")])
        storage.prepare_next()
        storage.save(None, [stretch(14, 2, *big)])  # bigger than the prepared one
        storage.save(None, [stretch(26, 2, b"end")])
    recovered = recover(*place)
    assert recovered.stretches == (stretch(1, 1, *big, b"more"), stretch(14, 2, *big, b"end"))
    assert recovered.torn is None


def test_a_save_of_more_buffers_than_one_call_accepts(place: Place) -> None:
    entries = tuple(bytes([number % 256]) * 65_536 for number in range(1_100))
    with opened(*place) as (storage, _):
        storage.save(HardState(1, None), [stretch(1, 1, *entries)])
    assert recover(*place).stretches == (stretch(1, 1, *entries),)


def test_reopening_many_times_with_new_segments_and_truncation(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    model = Model()
    for round_number in range(1, 30):
        with opened(disk) as (storage, recovered):
            assert state_of(recovered) == model.state()
            first_index = max(recovered.last_index + 1 - round_number % 3, 1)
            if storage.needs_next:
                storage.prepare_next()
            stretches = (stretch(first_index, round_number, *(bytes([round_number]) * 90 for _ in range(5))),)
            storage.save(HardState(round_number, 1), stretches)
            model.save(HardState(round_number, 1), stretches)
    assert len(log_names(disk)) > 5
    assert state_of(recover(disk)) == model.state()


operations = st.lists(
    st.one_of(
        st.tuples(st.just("save"), st.integers(0, 6), st.integers(0, 200)),
        st.tuples(
            st.sampled_from(["prepare", "reopen", "kill", "snapshot", "compact", "install"]), st.just(0), st.just(0)
        ),
    ),
    max_size=40,
)


@given(operations)
def test_any_sequence_of_operations(steps: list[tuple[str, int, int]]) -> None:
    with pytest.MonkeyPatch.context() as monkeypatch:
        small_segments(monkeypatch)
        disk = SimulatedDisk()
        model = Model()
        storage, _ = open_storage(disk)
        for term, (name, back, size_bytes) in enumerate(steps, 1):
            last_index = max(model.entries, default=model.snapshot[0] if model.snapshot else 0)
            if name == "save":
                first_index = max(last_index + 1 - back, model.snapshot[0] + 1 if model.snapshot else 1)
                stretches = (stretch(first_index, term, bytes(size_bytes), b"x"),)
                storage.save(HardState(term, None), stretches)
                model.save(HardState(term, None), stretches)
            elif name == "prepare":
                storage.prepare_next()
            elif name == "snapshot" and model.entries:
                index = sorted(model.entries)[len(model.entries) // 2]
                take_snapshot(storage, index, model.entries[index][0])
                model.snapshot_taken(index, model.entries[index][0])
            elif name == "compact" and model.snapshot:
                storage.compact(model.snapshot[0] + 1)
            elif name == "install":
                take_snapshot(storage, last_index + 5, term)
                storage.reset_to(last_index + 5, term)
                model.snapshot_received(last_index + 5, term)
                model.reset(last_index + 5)
            else:
                if name == "kill":
                    disk.process_killed()
                else:
                    storage.close()
                storage, recovered = open_storage(disk)
                assert state_of(recovered) == model.state()
        storage.close()
        assert state_of(recover(disk)) == model.state()


def test_compaction_removes_only_whole_segments_and_never_the_last_one(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        for index in range(1, 31):
            storage.prepare_next()
            storage.save(None, [stretch(index, 1, bytes(200))])
        names = log_names(disk)
        with pytest.raises(ValueError, match="no snapshot"):
            storage.compact(2)
        size_bytes = storage.log_bytes
        take_snapshot(storage, 15, 1)
        storage.compact(16)
        assert 3 < len(log_names(disk)) < len(names)
        assert log_names(disk) == names[-len(log_names(disk)) :]
        assert storage.log_bytes < size_bytes
        with pytest.raises(ValueError, match="no snapshot"):
            storage.compact(17)
        take_snapshot(storage, 30, 1)
        storage.compact(31)
        assert log_names(disk) == names[-1:]
    recovered = recover(disk)
    assert (recovered.first_index, recovered.stretches) == (31, ())
    assert recovered.hard_state == HardState(0, None)


def test_compaction_keeps_everything_after_the_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    for reopened in (False, True):
        disk = SimulatedDisk()
        storage, _ = open_storage(disk)
        for index in range(1, 31):
            storage.prepare_next()
            storage.save(None, [stretch(index, 1, bytes(200))])
        for index in range(1, 31):
            if reopened:
                disk.process_killed()
                storage, _ = open_storage(disk)
            take_snapshot(storage, index, 1)
            storage.compact(index + 1)
            copy = copy_of(disk)
            assert (recover(copy).first_index, recover(copy).last_index) == (index + 1, 30)


def copy_of(disk: SimulatedDisk) -> SimulatedDisk:
    """Return another disk with the same files, which can be opened without disturbing the storage in use."""
    copy = SimulatedDisk()
    copy.make_directory(DIRECTORY)
    for name in disk.list_directory(DIRECTORY):
        handle = copy.open(DIRECTORY / name, OpenMode.CREATE)
        copy.write(handle, [bytes(disk.content(DIRECTORY / name))], 0, flush=True)
        copy.close(handle)
    return copy


def test_a_reset_removes_segments_that_extend_past_the_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log had another entry than the leader at the snapshot's last index."""
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        for index in range(1, 21):
            storage.prepare_next()
            storage.save(None, [stretch(index, 1, bytes(200))])
        take_snapshot(storage, 10, 2)
        storage.reset_to(10, 2)
        assert len(log_names(disk)) == 1
        storage.save(None, [stretch(11, 2, b"k")])
    assert recover(disk).stretches == (stretch(11, 2, b"k"),)


def test_the_hard_state_outlives_the_segment_it_was_saved_in(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        storage.save(HardState(7, 5), [])
        for index in range(1, 21):
            storage.prepare_next()
            storage.save(None, [stretch(index, 7, bytes(200))])
        take_snapshot(storage, 20, 7)
        storage.compact(21)
        assert "log-0000000000000001.seg" not in log_names(disk)
    assert recover(disk).hard_state == HardState(7, 5)


def test_segments_whose_entries_were_replaced_are_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    for index in range(1, 21):
        storage.prepare_next()
        storage.save(None, [stretch(index, 1, bytes(200))])
    storage.prepare_next()
    storage.save(None, [stretch(5, 2, bytes(900))])
    take_snapshot(storage, 4, 1)
    storage.compact(5)
    assert len(log_names(disk)) == 1
    disk.process_killed()
    recovered = recover(disk)
    assert flat(recovered.stretches) == ((5, 2, bytes(900)),)


def test_segments_whose_entries_were_replaced_are_removed_after_a_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        for index in range(1, 21):
            storage.prepare_next()
            storage.save(None, [stretch(index, 1, bytes(200))])
        storage.prepare_next()
        storage.save(None, [stretch(5, 2, bytes(900))])
    with opened(disk) as (storage, _):
        take_snapshot(storage, 4, 1)
        storage.compact(5)
        assert len(log_names(disk)) == 1


def test_after_a_reset_the_log_continues_after_the_snapshot(place: Place) -> None:
    with opened(*place) as (storage, _):
        storage.save(HardState(1, None), [stretch(1, 1, b"a", b"b")])
        with pytest.raises(ValueError, match="no snapshot"):
            storage.reset_to(100, 3)
        take_snapshot(storage, 100, 3)
        with pytest.raises(ValueError, match="no snapshot"):
            storage.reset_to(100, 2)
        storage.reset_to(100, 3)
        storage.save(None, [stretch(101, 3, b"c")])
    recovered = recover(*place)
    assert recovered.stretches == (stretch(101, 3, b"c"),)
    assert recovered.hard_state == HardState(1, None)


@pytest.mark.parametrize("index", [2, 5])
def test_a_snapshot_that_conflicts_with_the_log_resets_it(place: Place, index: int) -> None:
    """The server died between making a received snapshot durable and resetting the log."""
    with opened(*place) as (storage, _):
        storage.save(None, [stretch(1, 1, b"a", b"b", b"c")])
        take_snapshot(storage, index, 4)
    recovered = recover(*place)
    assert (recovered.first_index, recovered.stretches) == (index + 1, ())
    with opened(*place) as (storage, recovered):
        assert (recovered.first_index, recovered.stretches) == (index + 1, ())
        storage.save(None, [stretch(index + 1, 4, b"d")])
    assert recover(*place).stretches == (stretch(index + 1, 4, b"d"),)


def test_a_directory_can_be_opened_only_once(place: Place) -> None:
    filesystem, directory = place
    with opened(*place), pytest.raises(DirectoryInUse):
        Storage.open(directory, IDENTITY, filesystem)
    recover(*place)


@pytest.mark.parametrize("identity", [StorageIdentity("demo", 4), StorageIdentity("other", 3)])
def test_the_directory_of_another_server_is_refused(place: Place, identity: StorageIdentity) -> None:
    filesystem, directory = place
    recover(*place)
    with pytest.raises(WrongDirectory, match="belongs to server 3"):
        Storage.open(directory, identity, filesystem)
    recover(*place)


def test_temporary_files_are_removed_and_other_files_left_alone(place: Place) -> None:
    filesystem, directory = place
    recover(*place)
    for name in ("server.log", "pid.tmp", "log-next.tmp", "snapshot-1.tmp"):
        filesystem.close(filesystem.lock(directory / name))
    recover(*place)
    assert {"server.log", "pid.tmp"} <= set(filesystem.list_directory(directory))
    assert not {"log-next.tmp", "snapshot-1.tmp"} & set(filesystem.list_directory(directory))


def test_the_clock_is_a_hint(place: Place) -> None:
    filesystem, directory = place
    with opened(*place) as (storage, _):
        storage.save_clock(5, 7)
        storage.save_clock(123_456_789, 8)
    with opened(*place) as (storage, recovered):
        assert (recovered.clock_us, recovered.clock_term) == (123_456_789, 8)
        storage.save_clock(2**63, 2**62)
    recovered = recover(*place)
    assert (recovered.clock_us, recovered.clock_term) == (2**63, 2**62)
    filesystem.unlink(directory / "clock")
    for damaged in (b"\1" * 16, b"\1" * 24, b"short"):
        handle = filesystem.lock(directory / "clock")
        filesystem.write(handle, [damaged], 0, flush=False)
        filesystem.close(handle)
        recovered = recover(*place)
        assert (recovered.clock_us, recovered.clock_term) == (0, None)


def test_a_committed_entry_is_saved_with_the_clock(place: Place) -> None:
    filesystem, directory = place
    with opened(*place) as (storage, recovered):
        assert recovered.commit == NO_ENTRY
        storage.save_clock(5, 7, (6, 99))
        storage.save_clock(6, 7)
    assert recover(*place).commit == (6, 99)
    handle = filesystem.lock(directory / "clock")
    filesystem.write(handle, [b"\1"], 30, flush=False)
    filesystem.close(handle)
    recovered = recover(*place)
    assert (recovered.clock_us, recovered.commit) == (6, NO_ENTRY)


def test_a_closed_storage_saves_nothing(place: Place) -> None:
    storage, _ = open_storage(*place)
    storage.close()
    with pytest.raises(ValueError, match="closed"):
        storage.save(HardState(1, 1), [])
    storage.prepare_next()
    assert not storage.needs_next


def test_saves_go_on_while_the_next_segment_is_prepared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread prepares segments all the time, so that one may become ready at any moment of a save."""
    small_segments(monkeypatch, 4096)
    saved = threading.Event()
    with opened(OsFileSystem(), tmp_path) as (storage, _):

        def prepare() -> None:
            while not saved.is_set():
                storage.prepare_next()

        thread = threading.Thread(target=prepare)
        thread.start()
        try:
            for index in range(1, 1001):
                storage.save(None, [stretch(index, 1, b"%d" % index * 30)])
        finally:
            saved.set()
            thread.join()
        assert len(list(tmp_path.glob("*.seg"))) > 10
    recovered = recover(OsFileSystem(), tmp_path)
    assert recovered.stretches == (stretch(1, 1, *(b"%d" % index * 30 for index in range(1, 1001))),)


def test_closing_waits_for_a_segment_being_prepared(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    entered, go_on = threading.Event(), threading.Event()
    write = disk.write

    def slow_write(*arguments: object, **options: object) -> int:
        entered.set()
        assert go_on.wait(10)
        return write(*arguments, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(disk, "write", slow_write)
    preparing = threading.Thread(target=storage.prepare_next)
    preparing.start()
    assert entered.wait(10)
    storage.prepare_next()  # returns at once
    assert not storage.needs_next
    closing = threading.Thread(target=storage.close)
    closing.start()
    go_on.set()
    preparing.join()
    closing.join()
    assert not [name for name in disk.list_directory(DIRECTORY) if name.endswith(".tmp")]


def test_the_end_of_the_log_is_flushed_when_opened() -> None:
    """After a kill during a save, a frame may be only in the page cache. Recovery has to flush it."""
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    flushed = disk.counts[Call.FLUSH_DIRECTORY]
    disk.crash_at_call = disk.call_count + 1
    with pytest.raises(SimulatedCrash):
        storage.save(HardState(3, 1), [stretch(1, 3, b"a")])
    disk.process_killed()
    storage, recovered = open_storage(disk)
    assert recovered.stretches == (stretch(1, 3, b"a"),)
    assert disk.counts[Call.FLUSH_DIRECTORY] > flushed
    disk.power_cut(Random(1), Survival.NOTHING)
    assert recover(disk).stretches == (stretch(1, 3, b"a"),)
