"""What counts as a finding. Each check runs a recipe on a new server, so the recipe alone reproduces its result."""

from __future__ import annotations

import time
import tracemalloc
from collections.abc import Callable
from typing import Final, NamedTuple

from fileserver.server.service.scheduler import WorkClock
from fileserver.store.invariants.check import check_invariants
from tests.stage5_evidence.fuzzing.costs.meter import Meter, experiment, weighing
from tests.stage5_evidence.fuzzing.costs.recipes import JOBS, Recipe, single
from tests.stage5_evidence.fuzzing.costs.subject import Subject

MIB: Final = 1 << 20
TURN_LINES_MAX: Final = 1_000_000
"""Roughly 50 to 100 ms."""
UNSENT_BYTES_MAX: Final = 32 * MIB
"""The memory that a step may take beyond four times its own size."""
SNAPSHOT_BYTES_MAX: Final = 8192
"""For each repetition. Larger content belongs in blobs, which can leave memory and are written only once."""
LOADED_RATIO_MAX: Final = 2
INSTALL_RATIO_MAX: Final = 1.25
GROWTH_FACTOR: Final = 20
GROWTH_RATIO_MAX: Final = 4
"""How much more the same answer may cost in a state that is `GROWTH_FACTOR` times as large."""
RESTING: Final = ("idle",) * 3
"""Steps of which the last has nothing left to do."""
RULE_RATIO_MAX: Final = 3


class Finding(NamedTuple):
    """A cost beyond its limit."""

    kind: str
    text: str
    recipe: Recipe | str

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}\n    bin/fuzz costs --recipe '{self.recipe}'"


class Work(NamedTuple):
    """What a step has cost, and what it has achieved."""

    meter: Meter
    charged: int
    traffic_bytes: int
    """The requests and their answers."""
    changes: int


class Weights(NamedTuple):
    """The bytes of a state."""

    running: int
    snapshot: int
    installing: int
    loaded: int


def work_in(subject: Subject, step: str) -> Work:
    """Run a step and count its lines."""
    meter, version = Meter(), subject.store.version
    subject.take_turn, subject.work_us = meter.run, meter.work_us
    subject.run(step)
    return Work(meter, subject.charged, subject.sent_bytes + subject.answer_bytes, subject.store.version - version)


def _prepared(recipe: Recipe) -> Subject:
    return Subject(recipe.size, recipe.steps[:-1])


@experiment()
def work_of(recipe: Recipe) -> Work:
    """Count the lines of the last step."""
    Subject(1, [single(step) for step in recipe.steps])  # The first use of some code fills caches.
    subject = _prepared(recipe)
    work = work_in(subject, recipe.steps[-1])
    check_invariants(subject.store)
    return work


@experiment()
def longest_turn_ms(recipe: Recipe) -> float:
    """Return the processor time of the last step's longest turn. It varies, so no finding depends on it."""
    subject, seconds = _prepared(recipe), [0.0]

    def timed(turn: Callable[[], object]) -> None:
        started = time.thread_time()
        turn()
        seconds.append(time.thread_time() - started)

    subject.take_turn, subject.work_us = timed, WorkClock().read_us
    subject.run(recipe.steps[-1])
    return 1000 * max(seconds)


@experiment()
def weights_of(recipe: Recipe) -> Weights:
    """Weigh the state before the last step, and install its snapshot over it."""
    with weighing() as weigh:
        subject = _prepared(recipe)
        running = weigh()[0]
        chunks = [*subject.store.snapshot()]
        chunks_bytes = sum(map(len, chunks))
        tracemalloc.reset_peak()
        subject.install(chunks)
        loaded, installing = weigh()
    return Weights(running, chunks_bytes, installing - chunks_bytes, loaded - chunks_bytes)


def check_turns(recipe: Recipe, work: Work) -> list[Finding]:
    """Find a turn that is too long."""
    if work.meter.longest_turn <= TURN_LINES_MAX:
        return []
    text = f"a turn of {work.meter.longest_turn:,} lines, charged {work.charged:,}, in {work.meter.hottest()}"
    return [Finding("stall", text, recipe)]


def check_growth(recipe: Recipe, work: Work) -> list[Finding]:
    """Find a request whose work follows the state, although its answer and its changes don't."""
    if (recipe.steps[-1] in JOBS and recipe.steps[-len(RESTING) :] != RESTING) or recipe.size < GROWTH_FACTOR:
        return []
    small = work_of(recipe._replace(size=recipe.size // GROWTH_FACTOR))
    is_same = (
        work.changes == small.changes and small.traffic_bytes // 2 <= work.traffic_bytes <= 2 * small.traffic_bytes
    )
    has_more_lines = work.meter.lines > GROWTH_RATIO_MAX * small.meter.lines + work.traffic_bytes // 4
    has_higher_charge = work.charged > GROWTH_RATIO_MAX * small.charged  # The only sign of a loop in C.
    if not is_same or not (has_more_lines or has_higher_charge):
        return []
    text = (
        f"from {small.meter.lines:,} to {work.meter.lines:,} lines for the same answer,"
        f" charged {small.charged:,} and {work.charged:,}"
    )
    if has_more_lines:
        text += f", in {work.meter.hottest(small.meter)}"
    return [Finding("growth", text, recipe)]


def check_rule(recipe: Recipe, work: Work) -> list[Finding]:
    """Find writes that a rule makes far more costly."""
    others = tuple(step for step in recipe.steps if not step.startswith("keep "))
    if others == recipe.steps or not recipe.steps[-1].startswith("N* write "):
        return []
    free = work_of(recipe._replace(steps=others)).meter
    if (ratio := work.meter.lines / free.lines) <= RULE_RATIO_MAX:
        return []
    return [Finding("rule", f"{ratio:.1f} times the lines without a rule, in {work.meter.hottest(free)}", recipe)]


@experiment()
def check_memory(recipe: Recipe) -> list[Finding]:
    """Find requests that take far more memory than their size."""
    subject = _prepared(recipe)
    with weighing() as weigh:
        subject.run(recipe.steps[-1])
        peak = weigh()[1]
    if peak <= UNSENT_BYTES_MAX + 4 * subject.sent_bytes:
        return []
    return [Finding("memory", f"{subject.sent_bytes:,} bytes of requests take {peak // MIB} MiB", recipe)]


def check_snapshot(recipe: Recipe, weights: Weights, slack_bytes: int = 4 * MIB) -> list[Finding]:
    """Find a state that keeps content in memory, or needs more memory to come back than to run."""
    limits = (
        ("resident", weights.snapshot, SNAPSHOT_BYTES_MAX * recipe.size, "in every snapshot"),
        ("swelling", weights.loaded, LOADED_RATIO_MAX * weights.running, "after loading its snapshot"),
        ("install", weights.installing, INSTALL_RATIO_MAX * weights.running, "while installing its snapshot"),
    )
    return [
        Finding(kind, f"a state of {weights.running / MIB:.1f} MiB takes {size / MIB:.1f} MiB {when}", recipe)
        for kind, size, limit, when in limits
        if size > limit + slack_bytes
    ]


def check_all(recipe: Recipe) -> list[Finding]:
    """Run every check that applies to a recipe. Raises TooCostly."""
    work = work_of(recipe)
    memory = check_snapshot(recipe, weights_of(recipe)) if recipe.steps[-1] == "install" else check_memory(recipe)
    return check_turns(recipe, work) + check_growth(recipe, work) + check_rule(recipe, work) + memory
