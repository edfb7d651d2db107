"""Parts of ``bin/torture`` without a cluster: reserved servers, findings of a report, and damaged files."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from random import Random

import attrs
import pytest
import trio
import trio.testing

from lab.linearizability.checker import check
from lab.linearizability.history import (
    NotFound,
    Operation,
    Read,
    Write,
    Written,
    found,
)
from lab.torture.clients import Record
from lab.torture.failover import Failovers
from lab.torture.injection.disk_faults import damage
from lab.torture.injection.faults import FaultFailed, FaultResult, Reservations
from lab.torture.injection.plan import FaultKind, Plan, Target, make_plan
from lab.torture.report import Load, Report

MINUTE_US = 60_000_000
SERVERS = range(1, 6)


def plan_of(seed: int, minutes: float = 1.0, kinds: Iterable[FaultKind] = FaultKind) -> Plan:
    return make_plan(seed, round(minutes * MINUTE_US), SERVERS, list(kinds))


async def test_faults_of_one_group_wait_for_each_others_servers(nursery: trio.Nursery) -> None:
    reservations = Reservations((1, 2, 3))
    taken: list[tuple[int, ...]] = []

    async def order() -> tuple[int, ...]:
        await trio.lowlevel.checkpoint()
        return (3, 2, 1)

    async def take(count: int) -> None:
        taken.append(await reservations.take(order, count))

    assert await reservations.take(order, 2) == (3, 2)
    nursery.start_soon(take, 3)
    await trio.testing.wait_all_tasks_blocked()
    nursery.start_soon(take, 1)  # One server is free, but the first in the queue comes first.
    await trio.testing.wait_all_tasks_blocked()
    assert taken == []
    reservations.give_back((3,))
    await trio.testing.wait_all_tasks_blocked()
    assert taken == []
    reservations.give_back((2,))
    await trio.testing.wait_all_tasks_blocked()
    assert taken == [(3, 2, 1)]
    reservations.give_back((2,))
    await trio.testing.wait_all_tasks_blocked()
    assert taken == [(3, 2, 1), (2,)]


def report_of(operations: list[Operation], *fault_results: FaultResult, plan: Plan | None = None) -> Report:
    """Return the report of a run of one second with these operations."""
    record = Record()
    for operation in operations:
        record.add(operation)
    return Report(
        plan=plan or plan_of(1, kinds=[]),
        record=record,
        fault_results=fault_results,
        skipped=(),
        problems=(),
        judgement=check(operations),
        judged_in_seconds=0.0,
        load=Load(1.0, record.answered, {}),
        rate_min=1.0,
        state_hash="",
    )


GOOD = [
    Operation(1, "f", Write(b"one"), 0, 10, Written(1)),
    Operation(2, "f", Read(), 20, 30, found(1, b"one")),
]


def test_a_run_without_faults_that_lost_nothing_is_good() -> None:
    assert report_of(GOOD).is_good


def test_a_lost_change_is_a_finding() -> None:
    report = report_of([*GOOD, Operation(1, "f", Read(), 40, 50, NotFound())])
    assert not report.is_good
    assert any("no such file" in finding for finding in report.findings())


def test_an_undecided_history_is_a_finding() -> None:
    report = attrs.evolve(report_of(GOOD), judgement=check(GOOD, work_limit=0))
    assert not report.is_good


def test_too_few_operations_are_a_finding() -> None:
    report = attrs.evolve(report_of(GOOD), rate_min=3.0)
    assert list(report.findings()) == ["2 operations per second, fewer than 3: this proves too little"]


def test_a_failed_fault_is_a_finding() -> None:
    plan = plan_of(1)
    fault_results = [FaultResult(fault, 0, 1, "seen", succeeded=True) for fault in plan.faults]
    assert report_of(GOOD, *fault_results, plan=plan).is_good
    fault_results[0] = attrs.evolve(fault_results[0], succeeded=False, evidence="nothing was dropped")
    (finding,) = report_of(GOOD, *fault_results, plan=plan).findings()
    assert "FAILED: nothing was dropped" in finding
    (finding,) = report_of(GOOD, *fault_results[1:], plan=plan).findings()
    assert finding == f"not carried out: {plan.faults[0]}"
    counts = report_of(GOOD, *fault_results, plan=plan).fault_counts
    assert sum(planned for *_, planned, _ in counts) == len(plan.faults)
    assert sum(happened for *_, happened in counts) == len(plan.faults) - 1


def test_percentiles_of_failovers() -> None:
    failovers = Failovers(times_us=[300, 100, 200, 400], unknown=0, lost=0)
    assert [failovers.percentile_us(percent) for percent in (25, 50, 99)] == [100, 200, 400]


# ------------------------------------------------------------------------------------------------ damage


def test_bits_are_flipped_in_the_middle_of_what_was_written(tmp_path: Path) -> None:
    """Intact frames must follow the damage, so the last segment isn't damaged."""
    (tmp_path / "log-1.seg").write_bytes(b"a" * 8000)
    (tmp_path / "log-2.seg").write_bytes(b"b" * 10_000 + bytes(90_000))
    (tmp_path / "log-3.seg").write_bytes(b"c" * 5_000 + bytes(90_000))
    (tmp_path / "log-4.seg").write_bytes(b"d" * 100 + bytes(90_000))
    path, offset = damage(tmp_path, Target.LOG, Random(1))
    assert path.name == "log-2.seg"
    assert 2500 <= offset < 7500
    data = path.read_bytes()
    assert len(data) == 100_000
    assert [position for position in range(10_000) if data[position] != ord("b")] == list(range(offset, offset + 8))


def test_damage_done_twice_does_not_undo_itself(tmp_path: Path) -> None:
    (tmp_path / "snapshot-1.snap").write_bytes(bytes(100))
    for number in range(2):
        damage(tmp_path, Target.SNAPSHOT, Random(number))
        assert any((tmp_path / "snapshot-1.snap").read_bytes())


def test_the_newest_snapshot_is_damaged(tmp_path: Path) -> None:
    for name in ("snapshot-1.snap", "snapshot-2.snap", "snapshot-3.tmp"):
        (tmp_path / name).write_bytes(bytes(100))
    path, offset = damage(tmp_path, Target.SNAPSHOT, Random(1))
    assert path == tmp_path / "snapshot-2.snap"
    assert 25 <= offset < 75


def test_missing_files_cannot_be_damaged(tmp_path: Path) -> None:
    for target in Target:
        with pytest.raises(FaultFailed):
            damage(tmp_path, target, Random(1))
