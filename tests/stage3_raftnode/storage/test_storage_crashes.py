"""Crashes at every call that storage makes to the file system, and what is found after them."""

from __future__ import annotations

from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk, Survival
from raftnode.storage import segmented_log
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    State,
    Workload,
    open_storage,
    recover,
    small_segments,
    state_of,
    stretch,
)
from tests.support.effort import effort

pytestmark = pytest.mark.full


class Life(Workload):
    """Everything that storage can do, in an order that can occur in a server."""

    def live(self) -> None:
        assert self.open().torn is None
        self.save(HardState(1, None))
        self.save(HardState(1, 2), stretch(1, 1, b"a" * 300, b"b"))
        self.do(self.storage.prepare_next)
        self.save(None, stretch(3, 1, b"c" * 600))
        self.save(None, stretch(4, 1, b"d" * 700))
        self.save_clock(5_000_000)
        self.save(HardState(3, 3), stretch(3, 3, b"C" * 300, b"D"), stretch(5, 3, b"E"))
        self.do(self.storage.prepare_next)
        self.save(None, stretch(6, 3, b"f" * 1500))
        self.take_snapshot(5, 3)
        self.do(lambda: self.storage.compact(6))
        self.do(self.storage.close)
        assert self.open().torn is None
        self.save(HardState(4, None), stretch(7, 4, b"g" * 100))
        self.do(self.storage.prepare_next)
        self.save(None, stretch(8, 4, b"h" * 900))
        self.receive_snapshot(40, 6)
        self.reset_to(40, 6)
        self.do(self.storage.prepare_next)
        self.save(HardState(6, 1), stretch(41, 6, b"i" * 900))
        self.take_snapshot(41, 6)
        self.do(lambda: self.storage.compact(42))
        self.save(None, stretch(42, 6, b"j"))
        self.do(self.storage.close)


def count_calls() -> int:
    disk = SimulatedDisk()
    Life(disk).live()
    return disk.call_count


def check_after_crash(disk: SimulatedDisk, allowed: frozenset[State]) -> None:
    """Check that the recovered state is allowed and complete, and that the log can continue."""
    storage, recovered = open_storage(disk)
    found = state_of(recovered)
    assert found in allowed
    if recovered.snapshot is not None:
        assert list(storage.snapshots.read(recovered.snapshot))
    assert not [name for name in disk.list_directory(DIRECTORY) if name.endswith(".tmp")]
    storage.prepare_next()
    storage.save(HardState(99, 1), [stretch(recovered.last_index + 1, 99, b"after" * 300)])
    storage.save(None, [stretch(recovered.last_index + 2, 99, b"all")])
    disk.power_cut(Random(0), Survival.NOTHING)
    again = recover(disk)
    assert again.hard_state == HardState(99, 1)
    assert state_of(again)[2][: len(found[2])] == found[2]
    assert again.last_index == recovered.last_index + 2
    assert again.torn is None


@pytest.mark.parametrize("survival", ["killed", *Survival])
@pytest.mark.parametrize("big_save_bytes", [1, segmented_log.BIG_SAVE_BYTES])
def test_a_crash_in_any_call_loses_no_acknowledged_data(
    monkeypatch: pytest.MonkeyPatch, survival: Survival | str, big_save_bytes: int
) -> None:
    small_segments(monkeypatch, 1024)
    monkeypatch.setattr(segmented_log, "BIG_SAVE_BYTES", big_save_bytes)
    seeds = range(effort(1, thorough=4)) if survival is Survival.RANDOM else range(1)
    for call in range(1, count_calls() + 1):
        for seed in seeds:
            disk = SimulatedDisk()
            workload = Life(disk)
            disk.crash_at_call = call
            with pytest.raises(SimulatedCrash):
                workload.live()
            if isinstance(survival, Survival):
                disk.power_cut(Random(call * 1000 + seed), survival)
            else:
                disk.process_killed()
            check_after_crash(disk, workload.allowed())


def test_a_second_crash_during_recovery(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch, 1024)
    for call in range(5, count_calls() + 1, effort(9, thorough=3)):
        for second in range(1, 60):
            disk = SimulatedDisk()
            workload = Life(disk)
            disk.crash_at_call = call
            with pytest.raises(SimulatedCrash):
                workload.live()
            # Recovery relies on what the first crash left, so that must survive the second one.
            disk.power_cut(Random(call))
            disk.crash_at_call = disk.call_count + second
            try:
                open_storage(disk)
            except SimulatedCrash:
                disk.power_cut(Random(second))
                check_after_crash(disk, workload.allowed())
            else:
                break
        else:
            raise AssertionError("a recovery makes fewer calls than that")


def test_recovered_data_survives_a_power_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a kill during a write, recovery may have found data that was only in the page cache."""
    small_segments(monkeypatch, 1024)
    for call in range(1, count_calls() + 1):
        disk = SimulatedDisk()
        workload = Life(disk)
        disk.crash_at_call = call
        with pytest.raises(SimulatedCrash):
            workload.live()
        disk.process_killed()
        _, recovered = open_storage(disk)
        disk.power_cut(Random(call), Survival.NOTHING)
        check_after_crash(disk, frozenset({state_of(recovered)}))
