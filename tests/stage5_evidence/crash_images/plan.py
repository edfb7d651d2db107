"""The parts of a run. Each is a task of its own that returns a row of counts, so that several can run in parallel."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from zlib import crc32

import attrs
import pytest

from tests.stage3_raftnode.storage.storage_tools import small_segments
from tests.stage5_evidence.crash_images import blobs, flips
from tests.stage5_evidence.crash_images.flips import Case, FlipTally, Outcome, Values, judge_flips
from tests.stage5_evidence.crash_images.judge import Judge
from tests.stage5_evidence.crash_images.life import Life, small_pieces
from tests.stage5_evidence.crash_images.random_lives import RandomLife
from tests.stage5_evidence.crash_images.scenarios import SCENARIOS


@attrs.frozen
class Effort:
    """How much to check."""

    images_per_boundary: int
    recovery_every: int
    """Every how many images one is crashed again at each operation of its recovery."""
    lives: int
    """The number of random lives."""
    images_per_boundary_of_lives: int
    values: Values
    """The new values for each byte."""
    log_stride: int
    snapshot_stride: int
    """The distance between the bytes to change."""
    small_values: Values
    """The new values for the hard state, of which every byte is changed."""
    seed: int = 1


SAMPLE = Effort(
    images_per_boundary=10,
    recovery_every=15,
    lives=5,
    images_per_boundary_of_lives=6,
    values=flips.one_value,
    log_stride=31,
    snapshot_stride=101,
    small_values=flips.few_values,
)
"""What the test suite checks."""
FULL = Effort(
    images_per_boundary=300,
    recovery_every=5,
    lives=200,
    images_per_boundary_of_lives=12,
    values=flips.few_values,
    log_stride=1,
    snapshot_stride=1,
    small_values=flips.all_values,
)


@attrs.frozen
class Row:
    """The result of one task."""

    name: str
    boundaries: int
    images: int
    recovered: int
    torn: int
    """How many of the recovered ones had an interrupted save, which was dropped."""
    in_recovery: int
    """How many of the images were left by a crash during a recovery."""
    refused: int
    """How many were refused, rightly."""
    digests: frozenset[bytes]
    """The digests of the crash images."""


def run_scenario(name: str, effort: Effort) -> Row:
    """Record a scenario and check its images. Raises Wrong."""
    with small_pieces():
        life = Life(crc32(name.encode()))
        SCENARIOS[name](life)
        return _judged(name, life, effort, effort.images_per_boundary)


def run_life(seed: int, effort: Effort) -> Row:
    """Record a random life and check its images. Raises Wrong."""
    with small_pieces():
        life = Life(seed)
        RandomLife(life, seed).live()
        return _judged(f"life {seed}", life, effort, effort.images_per_boundary_of_lives)


def run_lives(seeds: range, effort: Effort) -> Row:
    """Run several lives for one row."""
    rows = [run_life(seed, effort) for seed in seeds]
    return added(f"lives {seeds[0]} to {seeds[-1]}", rows)


def _judged(name: str, life: Life, effort: Effort, images_per_boundary: int) -> Row:
    judge = Judge(life.chunks, f"seed {effort.seed}, {name}", recovery_every=effort.recovery_every)
    judge.judge_recording({}, life.recorder.operations, images_per_boundary)
    tally = judge.tally
    return Row(name, tally.boundaries, tally.images, tally.recovered, tally.torn, tally.in_recovery, 0, judge.digests)


def run_blob_crashes(effort: Effort) -> Row:
    """Record changes to the files of blobs, and check their images. Raises Wrong."""
    operations = blobs.record()
    digests = blobs.judge_crashes(operations, effort.seed, effort.images_per_boundary)
    return Row("blobs", len(operations), len(digests), len(digests), 0, 0, 0, digests)


def run_blob_flips(effort: Effort) -> Row:
    """Change the bytes of a blob's file. Raises Wrong."""
    count = blobs.judge_changed_bytes(effort.snapshot_stride)
    return Row("blob, flipped", count, count, 0, 0, 0, count, frozenset())


CASES: dict[str, tuple[int, Callable[[], Case]]] = {
    "log": (16 * 1024, flips.log_case),
    "hard state": (512, flips.hard_state_case),
    "clock": (4096, flips.clock_case),
    "snapshot": (4096, partial(flips.snapshot_case, log_reaches_back=False)),
    "snapshot and whole log": (4096, partial(flips.snapshot_case, log_reaches_back=True)),
}
"""The segment size and a function that prepares the disk."""


def run_flips(name: str, effort: Effort, *, part: int = 0, parts: int = 1) -> Row:
    """Change the bytes of one case, or of a part of it. Raises Wrong."""
    segment_bytes, prepare = CASES[name]
    stride, values = 1, effort.small_values
    if name == "log":
        stride, values = effort.log_stride, effort.values
    elif name.startswith("snapshot"):
        stride, values = effort.snapshot_stride, effort.values
    elif name == "clock":
        values = flips.all_values
    with pytest.MonkeyPatch.context() as monkeypatch:
        small_segments(monkeypatch, segment_bytes)
        tally = judge_flips(prepare(), values, stride=stride * parts, start=stride * part)
    return _row_of_flips(f"{name}, flipped", tally)


def _row_of_flips(name: str, tally: FlipTally) -> Row:
    refused = tally.outcomes[Outcome.REFUSED]
    torn = tally.outcomes[Outcome.TORN]
    return Row(name, tally.places, tally.flips, tally.flips - refused, torn, 0, refused, frozenset())


def added(name: str, rows: list[Row]) -> Row:
    """Add up rows. Images that occur in several rows count once."""
    digests = frozenset().union(*(row.digests for row in rows))
    repeated = sum(len(row.digests) for row in rows) - len(digests)
    return Row(
        name,
        sum(row.boundaries for row in rows),
        sum(row.images for row in rows) - repeated,
        sum(row.recovered for row in rows) - repeated,
        sum(row.torn for row in rows),
        sum(row.in_recovery for row in rows),
        sum(row.refused for row in rows),
        digests,
    )
