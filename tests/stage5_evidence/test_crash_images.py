"""Storage recovers from whatever a crash may leave on disk, and detects single bytes that have changed.

This is a sample that is the same in every run: at most 10 images for each operation of all scenarios (about 4,000 in
all), 5 random lives, every 31st byte of the log and every 101st of the snapshots changed once, every byte of the hard
state four times, and every byte of the clock to all values. ``bin/crash_images`` runs everything.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import attrs
import pytest
from click.testing import CliRunner

from raftnode.storage import findings, log_format, recovery, segmented_log
from raftnode.storage.errors import LogCorrupt
from raftnode.storage.log_format import SegmentHeader
from raftnode.storage.segmented_log import SegmentedLog
from raftnode.storage.segments import SpareSegments
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import small_segments, stretch
from tests.stage5_evidence.crash_images import __main__ as program
from tests.stage5_evidence.crash_images import blobs, flips
from tests.stage5_evidence.crash_images.flips import judge_flips
from tests.stage5_evidence.crash_images.images import Disk, digest
from tests.stage5_evidence.crash_images.judge import Judge, Wrong
from tests.stage5_evidence.crash_images.life import Life, small_pieces
from tests.stage5_evidence.crash_images.plan import (
    CASES,
    SAMPLE,
    run_blob_crashes,
    run_blob_flips,
    run_flips,
    run_life,
    run_scenario,
)
from tests.stage5_evidence.crash_images.recorder import Kind, Operation, Promise, Recorder, image_of
from tests.stage5_evidence.crash_images.scenarios import SCENARIOS

pytestmark = pytest.mark.computing


@pytest.mark.parametrize("name", SCENARIOS)
def test_every_crash_image_recovers_with_all_acknowledged_data(name: str) -> None:
    row = run_scenario(name, SAMPLE)
    assert row.recovered == row.images > row.boundaries


@pytest.mark.parametrize("seed", range(SAMPLE.lives))
def test_every_crash_image_of_a_random_life_recovers(seed: int) -> None:
    row = run_life(seed, SAMPLE)
    assert row.recovered == row.images > row.boundaries / 2


@pytest.mark.parametrize("name", CASES)
def test_a_changed_byte_is_detected_or_harmless(name: str) -> None:
    row = run_flips(name, SAMPLE)
    assert (row.refused > 0) == (name in {"log", "hard state", "snapshot"})


def test_every_crash_leaves_the_flushed_blobs_and_no_torn_ones() -> None:
    row = run_blob_crashes(SAMPLE)
    assert row.recovered == row.images > row.boundaries


@pytest.mark.parametrize(
    ("change", "why"),
    [
        pytest.param(lambda it: attrs.evolve(it, flushed=False), "can't be read", id="of files"),
        pytest.param(
            lambda it: attrs.evolve(it, kind=Kind.RETURNED) if it.kind is Kind.FLUSH_DIRECTORY else it,
            "it is missing",
            id="of the directory",
        ),
    ],
)
def test_blobs_without_the_flushes_are_found(change: Callable[[Operation], Operation], why: str) -> None:
    with pytest.raises(Wrong, match=why):
        blobs.judge_crashes([*map(change, blobs.record())], 1, 5)


def test_a_changed_byte_of_a_blob_is_detected() -> None:
    assert run_blob_flips(SAMPLE).refused > 1_000


class TestImages:
    """The images derived from small recordings."""

    @staticmethod
    def contents(*operations: Operation, count: int = 500) -> set[bytes | None]:
        """Return the possible contents of ``x`` if the last of these operations is interrupted."""
        disk = Disk({"x": b"old!"})
        for operation in operations[:-1]:
            disk.begin(operation)
            disk.end(operation)
        disk.begin(operations[-1])
        return {image.get("x") for _, image in disk.images(Random(1), count)}

    @staticmethod
    def operation(kind: Kind, **fields: Any) -> Operation:
        return Operation(kind, Promise(frozenset(), frozenset()), 1, "x", **fields)

    def test_an_interrupted_write(self) -> None:
        contents = self.contents(self.operation(Kind.WRITE, offset=4, data=b"abc", flushed=True))
        assert {b"old!", b"old!a", b"old!ab", b"old!abc", b"old!\0bc", b"old!\0\0c", b"old!\0\0\0"} <= contents
        assert all(content is not None and content[:4] == b"old!" and len(content) <= 7 for content in contents)
        assert len(contents) > 10

    def test_flushed_data_stays(self) -> None:
        write = self.operation(Kind.WRITE, offset=0, data=b"new", flushed=True)
        assert self.contents(write, self.operation(Kind.FLUSH)) == {b"new!"}

    def test_two_writes_survive_in_any_combination(self) -> None:
        first = self.operation(Kind.WRITE, offset=0, data=b"AA")
        second = self.operation(Kind.WRITE, offset=1, data=b"BB")
        assert {b"old!", b"AAd!", b"oBB!", b"ABB!", b"AAB!"} <= self.contents(first, second)

    def test_writing_the_same_data_again_does_no_harm(self) -> None:
        assert self.contents(self.operation(Kind.WRITE, offset=0, data=b"old!")) == {b"old!"}

    def test_a_truncation_may_be_half_done(self) -> None:
        assert self.contents(self.operation(Kind.TRUNCATE, offset=1)) == {b"old!", b"old", b"ol", b"o"}

    def test_names_are_lost_from_the_end(self) -> None:
        rename = self.operation(Kind.RENAME, target="y")
        back = attrs.evolve(self.operation(Kind.RENAME, target="x"), name="y")
        unlink = self.operation(Kind.UNLINK)
        assert self.contents(rename) == {b"old!", None}
        assert self.contents(rename, back, unlink) == {b"old!", None}
        assert self.contents(rename, attrs.evolve(rename, kind=Kind.FLUSH_DIRECTORY), back) == {b"old!", None}

    def test_images_with_the_same_bytes_under_other_names_differ(self) -> None:
        assert len({digest(image) for image in ({"a": b"xy"}, {"b": b"xy"}, {"a": b"x", "b": b"y"}, {})}) == 4


def judge_scenario(name: str, change: Callable[[Operation], Operation] = lambda operation: operation) -> None:
    """Check a few images of a scenario after changing its record."""
    with small_pieces():
        life = Life()
        SCENARIOS[name](life)
        Judge(life.chunks, name).judge_recording({}, list(map(change, life.recorder.operations)), 20)


class TestTheJudgeSees:
    """The checks above fail if the disk or storage misbehaves."""

    @pytest.mark.parametrize(
        ("kind", "name_part", "scenario"),
        [
            (Kind.WRITE, ".seg", "append"),
            (Kind.WRITE, "log-next", "rotation"),
            (Kind.FLUSH_DIRECTORY, "", "rotation"),
            (Kind.FLUSH_DIRECTORY, "", "append"),
            (Kind.FLUSH_DIRECTORY, "", "install"),
            (Kind.FLUSH, "snapshot", "install"),
        ],
    )
    def test_a_flush_that_does_nothing(self, kind: Kind, name_part: str, scenario: str) -> None:
        def unflushed(operation: Operation) -> Operation:
            if operation.kind is not kind or name_part not in operation.name:
                return operation
            if kind is Kind.WRITE:
                return attrs.evolve(operation, flushed=False)
            return attrs.evolve(operation, kind=Kind.RETURNED)

        judge_scenario(scenario)
        with pytest.raises(Wrong):
            judge_scenario(scenario, unflushed)

    def test_a_hard_state_saved_separately_from_its_entries(self, monkeypatch: pytest.MonkeyPatch) -> None:
        save = SegmentedLog.save

        def in_two_parts(log: SegmentedLog, hard_state: HardState | None, runs: Any, reset: Any = None) -> None:
            if hard_state is not None and runs:
                save(log, hard_state, ())
                hard_state = None
            save(log, hard_state, runs, reset)

        monkeypatch.setattr(SegmentedLog, "save", in_two_parts)
        with pytest.raises(Wrong, match="promised"):
            judge_scenario("hard state")

    def test_torn_saves_mistaken_for_damage(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(
            "raftnode.storage.log_recovery.Torn", lambda path, offset, _size: LogCorrupt(path, offset, "it is torn")
        )
        with pytest.raises(Wrong, match="refused"):
            judge_scenario("append")

    def test_leftover_files(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(recovery, "_is_temporary", lambda name: False)
        with pytest.raises(Wrong, match=r"left over|it exists"):
            judge_scenario("rotation")

    def test_a_stale_log_that_is_not_reset(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(recovery, "_reset_stale", lambda log, snapshot: None)
        with pytest.raises(Wrong, match="can't continue"):
            judge_scenario("install")

    def test_a_hard_state_removed_with_old_segments(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def without_hard_state(*fields: Any, **named: Any) -> SegmentHeader:
            return attrs.evolve(SegmentHeader(*fields, **named), hard_state=HardState(0, None))

        monkeypatch.setattr(segmented_log, "SegmentHeader", without_hard_state)
        with pytest.raises((Wrong, AssertionError)):
            judge_scenario("compaction")

    def test_a_segment_recycled_while_its_old_name_may_come_back(self, monkeypatch: pytest.MonkeyPatch) -> None:
        take = SpareSegments.take

        def unflushed(spares: SpareSegments, size_bytes: int) -> Any:
            with monkeypatch.context() as patch:
                patch.setattr(Recorder, "flush_directory", lambda recorder, path: None)
                return take(spares, size_bytes)

        monkeypatch.setattr(SpareSegments, "take", unflushed)
        with pytest.raises(Wrong, match="refused"):
            judge_scenario("reused")

    def test_old_frames_in_a_recycled_segment_mistaken_for_damage(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """This needs two segments with the same salt, which is rare."""
        monkeypatch.setattr(
            segmented_log,
            "SegmentHeader",
            lambda *fields, **named: attrs.evolve(SegmentHeader(*fields, **named), salt=7),
        )
        judge_scenario("reused")
        find_frame = log_format.find_frame
        monkeypatch.setattr(log_format, "find_frame", lambda data, start, salt, *_: find_frame(data, start, salt))
        with pytest.raises(Wrong, match="refused"):
            judge_scenario("reused")

    def test_damage_mistaken_for_a_torn_save(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 16 * 1024)
        case = flips.log_case()
        monkeypatch.setattr(log_format, "find_frame", lambda data, start, salt, sequence_min, checksum: None)
        with pytest.raises(Wrong, match="not refused"):
            judge_flips(case, flips.one_value, stride=501)

    def test_a_refusal_that_deletes(self, monkeypatch: pytest.MonkeyPatch) -> None:
        small_segments(monkeypatch, 16 * 1024)
        case = flips.log_case()
        examine = findings.examine

        def deleting(filesystem: Any, directory: Path, *others: Any) -> Any:
            found = examine(filesystem, directory, *others)
            if found.repair is not None:
                filesystem.unlink(found.repair.damage.path)
            return found

        monkeypatch.setattr("raftnode.storage.recovery.examine", deleting)
        with pytest.raises(Wrong, match="come or gone"):
            judge_flips(case, flips.one_value, stride=501)


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_record_alone_leads_to_what_the_recorded_disk_holds(name: str) -> None:
    """Two models of a disk that know nothing of each other agree on what would be there without a crash."""
    with small_pieces():
        life = Life()
        SCENARIOS[name](life)
    disk = Disk()
    for operation in life.recorder.operations:
        disk.begin(operation)
        disk.end(operation)
    assert next(disk.images(Random(0), 1))[1] == image_of(life.disk)


def test_recordings_repeat() -> None:
    """Equal seeds make equal images, or a failure could not be looked at again."""
    rows = [run_scenario("prepare between", attrs.evolve(SAMPLE, images_per_boundary=5)) for _ in range(2)]
    assert rows[0] == rows[1]
    assert rows[0] != run_scenario("prepare between", attrs.evolve(SAMPLE, images_per_boundary=5, seed=2))


def test_a_save_while_a_snapshot_gets_its_name_is_recorded_in_between() -> None:
    with small_pieces():
        life = Life()
        life.open()
        life.save(None, stretch(1, 1, b"a"))
        begin = len(life.recorder.operations)
        life.recorder.interrupt(Kind.RENAME, "snapshot", lambda: life.save(None, stretch(2, 1, b"b")))
        life.take_snapshot(1, 1)
        kinds = [operation.kind for operation in life.recorder.operations[begin:]]
    assert kinds == [
        Kind.CREATE,
        Kind.WRITE,
        Kind.FLUSH,
        Kind.RENAME,
        Kind.WRITE,
        Kind.RETURNED,
        Kind.FLUSH_DIRECTORY,
        Kind.RETURNED,
    ]


def test_a_row_that_is_not_there_is_no_success() -> None:
    result = CliRunner().invoke(program.main, ["--sample", "--only", "nosuchrow"])
    assert result.exit_code == 2
    assert result.output.splitlines()[-1] == "Error: --only: no row has 'nosuchrow' in its name"
