"""Changes single bytes of a log, a snapshot, a hard state and a clock.

For every byte and every new value, storage has to do the following:

* In the log before the last frame: refuse it, without changing or removing anything. An earlier segment with
  only terms and votes isn't needed, since the next header has them: recover everything.
* In the last frame: recover the log up to there, and report something torn. This can't be told from a save interrupted
  by a crash (see raftnode.storage.log_recovery).
* In the zeros after it: recover everything, and report something torn. In an earlier segment, data after the log's end
  doesn't matter.
* In a snapshot's header or footer: ignore and report the snapshot if the log can replace it, and refuse it otherwise.
* In the rest of a snapshot: refuse it while reading, after returning only correct chunks. When opened again without
  that snapshot, do as above. The damaged file stays as it is.
* In the clock: return 0 or a saved reading.

One prepared disk is used for all bytes of a case: a byte is changed, storage is opened, and the byte is restored.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import attrs

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.storage.errors import LogCorrupt, SnapshotCorrupt
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.log_recovery import find_log
from raftnode.storage.snapshots import snapshot_path
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    State,
    Workload,
    open_storage,
    state_of,
    stretch,
)
from tests.stage5_evidence.crash_images.judge import Wrong
from tests.stage5_evidence.crash_images.recorder import Image, disk_of, image_of

Values = Callable[[int, int, Random], Iterator[int]]
"""Yields new values for a byte, given its offset, its value and a random generator."""


class Outcome(enum.Enum):
    """What storage did about a changed byte."""

    REFUSED = "refused"
    TORN = "torn"
    """It dropped and reported an interrupted save."""
    IGNORED = "ignored"
    """It ignored and reported a snapshot that the log, or an older snapshot, could replace."""
    HARMLESS = "harmless"
    """It found everything."""


@attrs.define
class FlipTally:
    """The outcomes of one case."""

    places: int
    """How many bytes were changed."""
    outcomes: Counter[Outcome] = attrs.Factory(Counter)

    @property
    def flips(self) -> int:
        """The number of changes. A byte may be changed several times."""
        return self.outcomes.total()


@attrs.frozen
class Case:
    """A prepared disk and its expected contents."""

    name: str
    image: Image
    files: tuple[str, ...]
    """The files whose bytes are changed."""
    state: State
    chunks: dict[tuple[int, int], tuple[bytes, ...]]
    clocks_us: frozenset[int]
    last_name: str
    """The last segment."""
    last_frame: int
    """The offset of the last frame in it."""
    ends: dict[str, int]
    """Where the log ends in each segment."""
    state_without_last: State


def all_values(offset: int, value: int, rng: Random) -> Iterator[int]:
    """Yield all other values."""
    return (other for other in range(256) if other != value)


def few_values(offset: int, value: int, rng: Random) -> Iterator[int]:
    """Change the lowest bit, all bits or random bits, or yield 0."""
    return iter(sorted({value ^ 1, value ^ 255, value ^ rng.randrange(1, 256), 0} - {value}))


def one_value(offset: int, value: int, rng: Random) -> Iterator[int]:
    """Yield one random other value."""
    yield value ^ rng.randrange(1, 256)


def _case(name: str, workload: Workload, disk: SimulatedDisk, wanted: Callable[[str], bool]) -> Case:
    """Return the disk after a kill, with everything flushed. The last step must have been a save.

    The record of the log's end is left out, so that the log's own checks have to find the damage.
    """
    disk.lose(DIRECTORY / LOG_END_NAME)
    image = image_of(disk)
    found = find_log(disk, DIRECTORY, list(image), IDENTITY)
    assert found is not None
    assert found.last_frame_offset is not None
    last = found.segments[-1]
    shorter = dict(image)
    shorter[last.path.name] = image[last.path.name][: found.last_frame_offset]
    _, without_last = open_storage(disk_of(shorter))
    return Case(
        name=name,
        image=image,
        files=tuple(sorted(filter(wanted, image))),
        state=workload.model.state(),
        chunks=workload.chunks,
        clocks_us=frozenset(workload.clocks_us),
        last_name=last.path.name,
        last_frame=found.last_frame_offset,
        ends={segment.path.name: segment.size_bytes for segment in found.segments},
        state_without_last=state_of(without_last),
    )


def log_case() -> Case:
    """Return a log of 64 KiB with frames of several sizes, hard states and truncations."""
    disk = SimulatedDisk()
    workload = Workload(disk)
    rng = Random("log to flip")
    workload.open()
    index = term = 1
    while workload.storage.log_bytes < 62 * 1024:
        if workload.storage.needs_next:
            workload.storage.prepare_next()
        hard_state = None
        if rng.random() < 0.2:
            term += 1
            hard_state = HardState(term, rng.choice((None, 1, 4)))
            index = max(index - 1, 1)
        entries = [rng.randbytes(rng.choice((20, 200, 700))) for _ in range(rng.choice((1, 1, 3)))]
        workload.save(hard_state, stretch(index, term, *entries))
        index += len(entries)
    return _case("log", workload, disk, lambda name: name.endswith(".seg"))


def hard_state_case() -> Case:
    """Return a log with only terms and votes, in segments so small that their headers contain some of them."""
    disk = SimulatedDisk()
    workload = Workload(disk)
    workload.open()
    for term in range(1, 20):
        if workload.storage.needs_next:
            workload.storage.prepare_next()
        workload.save(HardState(term, term % 6 or None))
    return _case("hard state", workload, disk, lambda name: name.endswith(".seg"))


def snapshot_case(*, log_reaches_back: bool) -> Case:
    """Return a snapshot of 64 KiB, with a log that can replace it or one that continues it."""
    disk = SimulatedDisk()
    workload = Workload(disk)
    rng = Random("snapshot to flip")
    workload.open()
    entries = [rng.randbytes(100) for _ in range(10)]
    workload.save(HardState(1, 1), stretch(1, 1, *entries))
    chunks = [rng.randbytes(size) for size in (0, 1, 6_000, 20_000, 9_000, 30_000)]
    chunks.append(rng.randbytes(64 * 1024 - sum(map(len, chunks)) - 8 * (len(chunks) + 1) - 120))
    workload.take_snapshot(8, 1, *chunks)
    if not log_reaches_back:
        workload.receive_snapshot(40, 2, *chunks)
        disk.unlink(snapshot_path(DIRECTORY, 8, 1))
        workload.reset_to(40, 2)
    workload.save(HardState(3, 3), stretch(11 if log_reaches_back else 41, 3, b"last"))
    name = "snapshot, log reaches back" if log_reaches_back else "snapshot"
    return _case(name, workload, disk, lambda name: name.endswith(".snap"))


def clock_case() -> Case:
    """Return a disk with a saved clock."""
    disk = SimulatedDisk()
    workload = Workload(disk)
    workload.open()
    workload.save_clock(1_234_567_890_123_456)
    workload.save(HardState(1, 1), stretch(1, 1, b"last"))
    return _case("clock", workload, disk, lambda name: name == "clock")


def judge_flips(case: Case, values: Values, *, stride: int = 1, start: int = 0) -> FlipTally:
    """Change every byte, or every ``stride``th from ``start``, to the given values. Raises Wrong."""
    tally = FlipTally(sum(len(range(start, len(case.image[name]), stride)) for name in case.files))
    rng = Random(f"flips {case.name}")
    disk = disk_of(case.image)
    for name in case.files:
        content = case.image[name]
        for offset in range(start, len(content), stride):
            for value in values(offset, content[offset], rng):
                changed = disk.content(DIRECTORY / name)
                changed[offset] = value
                try:
                    outcome = _judge_flip(case, disk, name, offset)
                except Wrong as error:
                    raise Wrong(f"{name} with {value} at {offset} in place of {content[offset]}: {error}") from error
                tally.outcomes[outcome] += 1
                changed[offset] = content[offset]
                disk.process_killed()
                disk.lose(DIRECTORY / LOG_END_NAME)
                if not _is_as_before(case, disk):
                    disk = disk_of(case.image)
    return tally


def _is_as_before(case: Case, disk: SimulatedDisk) -> bool:
    """Return whether the disk can be used for the next byte."""
    names = disk.list_directory(DIRECTORY)
    return len(names) == len(case.image) and all(
        name in case.image and disk.content(DIRECTORY / name) == case.image[name] for name in names
    )


def _judge_flip(case: Case, disk: SimulatedDisk, name: str, offset: int) -> Outcome:
    """Open storage and check the outcome. Raises Wrong."""
    before = bytes(disk.content(DIRECTORY / name))
    try:
        storage, recovered = open_storage(disk)
    except (LogCorrupt, SnapshotCorrupt) as error:
        if error.path.name != name:
            raise Wrong(f"the error names {error.path.name}") from error
        if not _must_refuse(case, name, offset):
            raise Wrong(f"it was refused: {error}") from error
        _check_untouched(case, disk, name, before)
        return Outcome.REFUSED
    # Only a damaged clock may be ignored.
    clocks_us = case.clocks_us if name == "clock" else {max(case.clocks_us)}
    if recovered.clock_us not in clocks_us:
        raise Wrong(f"the clock is {recovered.clock_us}")
    state = state_of(recovered)
    if recovered.damaged_snapshots:
        _check_replacement(case, state)
        _check_file(disk, name, before)
        return Outcome.IGNORED
    if name.endswith(".seg"):
        return _judge_last(case, state, name, offset, is_torn=recovered.torn is not None)
    if state != case.state:
        raise Wrong(f"found {state}")
    if recovered.snapshot is not None and name.endswith(".snap"):
        return _judge_body(case, disk, storage, recovered.snapshot.path, before)
    return Outcome.HARMLESS


def _must_refuse(case: Case, name: str, offset: int) -> bool:
    """Return whether storage has to refuse damage at this offset."""
    if name.endswith(".seg"):
        has_entries = bool(case.state[2])
        if name != case.last_name and not has_entries:
            return False
        return offset < (case.last_frame if name == case.last_name else case.ends[name])
    return name.endswith(".snap") and case.state[1] is not None and case.state[1][0] == 40


def _judge_last(case: Case, state: State, name: str, offset: int, *, is_torn: bool) -> Outcome:
    """Check a log that was opened: at most its last frame may be missing."""
    if _must_refuse(case, name, offset):
        raise Wrong("it was not refused")
    in_last_frame = name == case.last_name and offset < case.ends[name]
    if is_torn != (name == case.last_name):
        raise Wrong("it was not reported, or wrongly")
    if state != (case.state_without_last if in_last_frame else case.state):
        raise Wrong(f"found {state}")
    return Outcome.TORN if in_last_frame else Outcome.HARMLESS


def _judge_body(case: Case, disk: SimulatedDisk, storage: Storage, path: Path, before: bytes) -> Outcome:
    """Read a snapshot with a good header and footer, and then open storage again without it."""
    snapshot = storage.snapshots.latest
    assert snapshot is not None
    chunks: list[bytes] = []
    try:
        chunks.extend(storage.snapshots.read(snapshot))
    except SnapshotCorrupt as error:
        if error.path != path:
            raise Wrong(f"the error names {error.path}") from error
    else:
        raise Wrong("it was read to its end")
    finally:
        if tuple(chunks) != case.chunks[snapshot.index, snapshot.term][: len(chunks)]:
            raise Wrong("it returned wrong chunks")
    disk.process_killed()
    _check_file(disk, path.name, before)
    try:
        _, recovered = Storage.open(DIRECTORY, IDENTITY, disk, distrusted={path})
    except SnapshotCorrupt as error:
        if not _must_refuse(case, path.name, 0):
            raise Wrong(f"it was refused: {error}") from error
        return Outcome.REFUSED
    _check_replacement(case, state_of(recovered))
    _check_file(disk, path.name, before)
    return Outcome.IGNORED


def _check_replacement(case: Case, state: State) -> None:
    """Check that the log has everything that the ignored snapshot covers."""
    hard_state, snapshot, entries = state
    _, whole_snapshot, whole_entries = case.state
    if (hard_state, snapshot) != (case.state[0], None) or whole_snapshot is None:
        raise Wrong(f"found {state}")
    if [entry[0] for entry in entries] != list(range(1, whole_entries[-1][0] + 1)):
        raise Wrong("entries are missing")
    if entries[whole_snapshot[0] :] != whole_entries:
        raise Wrong("the entries are not those behind the snapshot")


def _check_file(disk: SimulatedDisk, name: str, before: bytes) -> None:
    if name not in disk.list_directory(DIRECTORY) or disk.content(DIRECTORY / name) != before:
        raise Wrong("the damaged file was changed or removed")


def _check_untouched(case: Case, disk: SimulatedDisk, name: str, before: bytes) -> None:
    """Check that nothing was changed."""
    names = disk.list_directory(DIRECTORY)
    if sorted(names) != sorted(case.image):
        raise Wrong(f"files have come or gone: {names}")
    for each in names:
        if disk.content(DIRECTORY / each) != (before if each == name else case.image[each]):
            raise Wrong(f"{each} was changed")
