"""Searches for states and requests that cost too much.

1. Build small states by repeating commands, and keep those with a new shape.
2. Try every request and job in each, also through S3 and HTTP, and compare its cost with that in the bare setup.
3. Where the cost sets a record, enlarge the state and repeat the request until a check fails or can't fail.

The first states repeat one command, and the next ones a pair. All later ones add a random repetition to a state that
has set a record, so only these depend on the seed.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import product
from random import Random
from typing import Final, NamedTuple

from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from fileserver.model.content.contents import pieces_of
from fileserver.model.files import attributes_bytes
from fileserver.protocol.grammar import GRAMMAR, Syntax
from tests.stage5_evidence.fuzzing.costs import checks
from tests.stage5_evidence.fuzzing.costs.checks import Finding, Work
from tests.stage5_evidence.fuzzing.costs.meter import TooCostly, experiment, weighing
from tests.stage5_evidence.fuzzing.costs.recipes import JOBS, Recipe, single
from tests.stage5_evidence.fuzzing.costs.subject import Subject
from tests.stage5_evidence.fuzzing.costs.vocabulary import (
    EACH_FILE,
    FIRST_FILE,
    SETUPS,
    WEB_REQUESTS,
    is_command,
    requests_of,
    rule_of,
)
from tests.stage5_evidence.fuzzing.costs.web import is_web

Steps = tuple[str, ...]

SMALL: Final = 30
LARGE: Final = SMALL * checks.GROWTH_FACTOR
SIZE_MAX: Final = 20_000
_MARGIN: Final = 1.15
"""How far beyond a limit to aim."""
_SUSPECT_BYTES: Final = 100_000
_FRUITLESS_MAX: Final = 2000
"""The search ends after this many states in a row without a new shape."""


class _Sample(NamedTuple):
    work: Work
    unsent_bytes: int


class _Shape(NamedTuple):
    files: int
    versions: int
    pieces: int
    uploads: int
    rules: int
    attribute_bytes: int


def _shape_of(subject: Subject) -> _Shape:
    store = subject.store
    first = store.lookup(FIRST_FILE.encode())
    pieces = len(pieces_of(first.content)) if first else 0
    rules = len(store.kept.rules.by_prefix) + len(store.kept.rules.lifecycles)
    second = store.lookup(b"d/1")
    attributes = attributes_bytes(second.attributes) if second else 0
    return _Shape(store.count(b"d/"), store.kept.versions, pieces, store.multipart.entries, rules, attributes)


def _setup_of(state: Steps) -> Steps:
    return tuple(step for step in state if not step.startswith("N"))


def _kind_of(probe: str) -> Hashable:
    return probe if probe in JOBS or is_web(probe) else rule_of(probe).kind


class Search:
    """One run. The same arguments give the same findings in the same order, unless an experiment runs out of time."""

    def __init__(
        self,
        seed: int,
        rules: Iterable[Syntax] = GRAMMAR.values(),
        setups: Sequence[Steps] = SETUPS,
        web_requests: Sequence[str] = WEB_REQUESTS,
    ) -> None:
        """``rules`` build the states and are tried in them, whereas ``web_requests`` are only tried."""
        self.states_count = 0
        self.unfinished: Final[list[str]] = []
        """The experiments that ran out of time or memory."""
        self._random, self._setups = Random(seed), setups
        self._requests = [request for rule in rules for request in requests_of(rule)]
        self._web_requests = web_requests
        self._shapes: set[Hashable] = set()
        self._records: dict[Hashable, float] = {}
        self._reported: set[Hashable] = set()
        self._usual: dict[Steps, dict[str, _Sample]] = {}
        self._kept: dict[Steps, _Shape] = {}
        self._best: list[Steps] = []
        self._largest: dict[str, tuple[int, int, Steps]] = {}
        """For each part of a shape: its highest value, and that state with the size of its snapshot."""
        self._longest: dict[Hashable, tuple[int, Recipe]] = {}
        """For each kind of request or job: the lines of its longest turn, and the recipe."""

    def longest_turn(self) -> tuple[float, Recipe] | None:
        """Time the turn with the most lines of each request and job, and return the longest, in milliseconds."""
        timed = []
        for _, recipe in self._longest.values():
            try:
                timed.append((checks.longest_turn_ms(recipe), recipe))
            except TooCostly as error:
                self.unfinished.append(f"{error} while timing {recipe}")
        return max(timed, default=None)

    def run(self, is_over: Callable[[], bool]) -> Iterator[Finding]:
        """Yield findings, one for each kind and cause."""
        fruitless = 0
        for state in self._states():
            fruitless += 1
            if is_over() or fruitless > _FRUITLESS_MAX + len(self._requests) * len(self._setups):
                return
            suspects = []
            try:
                if not self._keep_if_new(state):
                    continue
                suspects.extend(self._suspects(state))  # Keeps those from before an experiment that is cut off.
            except TooCostly as error:
                self.unfinished.append(f"{error}: {Recipe(SMALL, state)}")
            if suspects:
                self._best.append(state)
            for cause, enlarge, recipe in suspects:
                if is_over():
                    return
                try:
                    for finding in enlarge(recipe):
                        key = finding.kind, None if finding.kind == "install" else cause
                        if key not in self._reported:
                            self._reported.add(key)
                            yield finding
                except TooCostly as error:
                    self.unfinished.append(f"{error} while enlarging {recipe}")
            self.states_count += 1
            fruitless = 0

    def _states(self) -> Iterator[Steps]:
        commands = [*filter(is_command, self._requests)]
        for command, setup in product(commands, self._setups):
            yield (*setup, f"N* {command}")
        creators = {state[-1].split()[1]: state[-1] for state, it in reversed(self._kept.items()) if it.files >= SMALL}
        followers = {rule_of(each): each for each in reversed(commands) if EACH_FILE in each.split()[1:2]}
        pairs = [f"{first} & {second}" for first, second in product(creators.values(), followers.values())][::-1]
        largest = [self._largest[part][-1] for part in ("pieces", "versions") if part in self._largest]
        for state, pair in product((*largest, *self._setups[:2]), pairs):
            yield (*state, pair)
        while self._kept:
            state = self._random.choice(self._best or [*self._kept])
            yield (*state, self._random.choice([*pairs, *(each[-1] for each in self._kept)]))

    @experiment()
    def _keep_if_new(self, state: Steps) -> bool:
        tiny = Subject(2, state)
        if tiny.is_refused:
            return False
        tiny.run("snapshot")
        subject = Subject(SMALL, state)
        sent_bytes = subject.sent_bytes
        subject.run("snapshot")
        if subject.answer_bytes < tiny.answer_bytes + SMALL:
            return False
        shape = _shape_of(subject)
        outline = *(count >= SMALL // 2 for count in shape), subject.answer_bytes > SMALL * checks.SNAPSHOT_BYTES_MAX
        for part, count in shape._asdict().items():
            self._largest[part] = max(self._largest.get(part, ()), (count, subject.answer_bytes, state))
        is_special = state[:-1] in self._setups[2:]  # These add little to most shapes, so they get fewer states.
        coarse = shape.files >= SMALL, shape.uploads >= SMALL, shape.attribute_bytes >= SMALL
        features = {(state[:-1], coarse if is_special else outline)}
        if " & " not in state[-1]:  # A command may fill a table that shapes don't know, or keep versions its own way.
            features.add((state[-1].split()[1], shape.versions >= SMALL, outline[-1]))
        if outline[-1] and subject.answer_bytes > 4 * sent_bytes:
            features.add((state[:-1], "holds more than was sent"))
        if features <= self._shapes:
            return False
        self._shapes |= features
        self._kept[state] = shape
        return True

    @experiment()
    def _sample(self, state: Steps, probes: Iterable[str]) -> dict[str, _Sample]:
        """Measure many steps on one server, which is only built again after a step has removed something."""
        subject, samples = Subject(SMALL, state), {}
        shape = _shape_of(subject)
        for probe in probes:
            is_change = probe not in JOBS and is_command(probe)
            with weighing() as weigh:
                work = checks.work_in(subject, probe)
                held, peak = weigh()
            samples[probe] = _Sample(work, (held if is_change else peak) - 4 * subject.sent_bytes)
            if probe == "month" or any(now < before for now, before in zip(_shape_of(subject), shape, strict=True)):
                subject = Subject(SMALL, state)
            subject.reconnect()
        return samples

    def _probes(self, setup: Steps) -> dict[str, _Sample]:
        """Return what is worth trying after a setup, and its usual cost: one request for each path through the code."""
        if setup not in self._usual:
            usual, paths = {}, set()
            for probe in (*JOBS, *sorted((*self._requests, *self._web_requests), key=is_command)):
                if EACH_FILE in probe.split()[1:2]:
                    continue
                sample = self._sample(setup, [probe])[probe]
                path = (
                    _kind_of(probe),
                    "{now}" in probe,
                    sample.unsent_bytes > _SUSPECT_BYTES,
                    frozenset(sample.work.meter.by_function),
                )
                if path not in paths:
                    paths.add(path)
                    usual[probe] = sample
            self._usual[setup] = usual
        return self._usual[setup]

    def _suspects(self, state: Steps) -> Iterator[tuple[Hashable, Callable[[Recipe], Iterable[Finding]], Recipe]]:
        usual, shape = self._probes(_setup_of(state)), self._kept[state]
        recipe = Recipe(SMALL, (*state, "install"))
        cause = state[-1].split()[1], shape.versions >= SMALL // 2
        hints = checks.check_snapshot(recipe, checks.weights_of(recipe), _SUSPECT_BYTES)
        if hints and self._is_record((cause, *(hint.kind for hint in hints)), 1):
            yield cause, _enlarge_snapshot, recipe
        if shape.rules and state[-1].startswith("N* write") and self._is_record(("rule", _setup_of(state)), 1):
            yield "write", _enlarge_rule, recipe
        if shape.rules and self._is_record(("rest", _setup_of(state), *(count >= SMALL for count in shape)), 1):
            yield "idle", _enlarge_rest, recipe
        for probe, (work, unsent_bytes) in self._sample(state, usual).items():
            recipe, bare = Recipe(SMALL, (*state, probe)), usual[probe].work
            kind = _kind_of(probe)
            self._note_turn(recipe, work)
            if work.meter.lines - bare.meter.lines > max(bare.meter.lines / 2, 10 * SMALL):
                cause = kind, work.meter.hottest(bare.meter)
                ratio = work.meter.lines / (work.charged + 100)
                if ("stall", kind) not in self._reported and self._is_record(cause, ratio):
                    yield kind, self._enlarge_work, recipe
            elif work.charged > 2 * bare.charged and self._is_record(("charge", kind, shape.pieces > 1), 1):
                yield kind, self._enlarge_charge, recipe
            if probe in JOBS or work.traffic_bytes > checks.UNSENT_BYTES_MAX:  # Large content only passes through.
                continue
            if unsent_bytes < _SUSPECT_BYTES or ("memory", kind) in self._reported:
                continue
            is_unusual = is_command(probe) or unsent_bytes > usual[probe].unsent_bytes + _SUSPECT_BYTES
            if is_unusual and self._is_record(("memory", kind, shape.files >= SMALL), unsent_bytes):
                yield kind, _enlarge_memory, recipe

    def _is_record(self, cause: Hashable, score: float) -> bool:
        if score <= 2 * self._records.get(cause, 0):
            return False
        self._records[cause] = score
        return True

    def _enlarge_work(self, small: Recipe) -> Iterator[Finding]:
        recipe = small._replace(size=LARGE)
        work = self._work_of(recipe)
        growth, stalls = checks.check_growth(recipe, work), checks.check_turns(recipe, work)
        yield from growth + stalls
        turn = work.meter.longest_turn
        if stalls:
            return
        factor = _MARGIN * checks.TURN_LINES_MAX / turn
        attempts = [*_repetitions(recipe, int(factor) + 1)][:1] if growth else []
        # A turn that hasn't grown with the last doubling is already divided into slices.
        if (
            LARGE * factor <= SIZE_MAX
            and turn > 1.7 * self._work_of(small._replace(size=LARGE // 2)).meter.longest_turn
        ):
            attempts.append(small._replace(size=int(LARGE * factor)))
        for attempt in attempts:
            if stalls := checks.check_turns(attempt, self._work_of(attempt)):
                yield from stalls
                return

    def _enlarge_charge(self, small: Recipe) -> list[Finding]:
        recipe = small._replace(size=LARGE)
        return checks.check_growth(recipe, self._work_of(recipe))

    def _work_of(self, recipe: Recipe) -> Work:
        work = checks.work_of(recipe)
        self._note_turn(recipe, work)
        return work

    def _note_turn(self, recipe: Recipe, work: Work) -> None:
        kind = _kind_of(single(recipe.steps[-1]))
        self._longest[kind] = max(self._longest.get(kind, ()), (work.meter.longest_turn, recipe))


def _repetitions(recipe: Recipe, count: int) -> Iterator[Recipe]:
    """Yield recipes that send the last request many times at once, for one file and for many."""
    probe = recipe.steps[-1]
    if probe not in JOBS and not is_web(probe) and count <= TRANSACTION_COMMANDS_MAX:
        for each in dict.fromkeys((probe, probe.replace(FIRST_FILE, EACH_FILE, 1))):
            yield recipe.ending_in(f"{count}{'!' if is_command(probe) else '*'} {each}")


def _enlarge_memory(small: Recipe) -> list[Finding]:
    count = int(_MARGIN * checks.UNSENT_BYTES_MAX / _SUSPECT_BYTES)
    if is_command(small.steps[-1]):
        attempts = [*_repetitions(small._replace(size=count), count)]
    else:
        attempts = [small._replace(size=SMALL * count // 2)]
    return next(filter(None, map(checks.check_memory, attempts)), [])


def _enlarge_rule(small: Recipe) -> list[Finding]:
    """Write many files so often that they reach a rule's limit."""
    recipe = Recipe(LARGE, (*_setup_of(small.steps[:-1]), *["N* write d/{n} <256>"] * 5))
    return checks.check_rule(recipe, checks.work_of(recipe))


def _enlarge_rest(small: Recipe) -> list[Finding]:
    recipe = Recipe(LARGE, (*small.steps[:-1], *checks.RESTING))
    return checks.check_growth(recipe, checks.work_of(recipe))


def _enlarge_snapshot(small: Recipe) -> list[Finding]:
    # Two repetitions can multiply each other.
    is_stacked = sum(step.startswith("N") for step in small.steps) > 1
    recipe = small._replace(size=3 * SMALL if is_stacked else LARGE)
    return checks.check_snapshot(recipe, checks.weights_of(recipe))
