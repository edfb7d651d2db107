"""The default run: every step meets every situation, with the ways in and the options that matter there.

Chance can't provide that. A held lock and a ``put --delete`` of its folder coincide once in thousands of random steps,
and any new step changes what a seed draws. So the plan lists the meetings, prepares each of them, and reports those
that didn't happen. The seed only chooses their order and quantities such as sizes.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from random import Random
from typing import NamedTuple

from tests.product.catalogue import STEPS
from tests.product.preludes import Prelude, preludes_for
from tests.product.search import Failure, Search
from tests.product.situations import ELSEWHERE, NEIGHBOURS, SITUATIONS, Situation, write
from tests.product.steps import Call, call

QUANTITIES = {"size", "offset", "number", "by", "count", "place", "delay_ms", "free_bytes", "keep", "rule"}
"""Arguments whose values take turns. If a step is varied, each value of any other argument gets a meeting."""
_ROUTES = ("way", "command", "how", "action")
"""Arguments that choose between different code. Each of their values has to be reached."""
_CHOICES_MAX = {"age": 2, "period": 2}
"""Older instants lie before the prelude, so only random examples use them."""
_MEETINGS_PER_EXAMPLE = 25


class Meeting(NamedTuple):
    call: Call
    prelude: Prelude

    @property
    def words(self) -> tuple[str, ...]:
        """The step and its route."""
        return self.call.step, *(self.call.arguments[key] for key in _ROUTES if key in self.call.arguments)

    @property
    def goal(self) -> str:
        """What has been reached once this meeting, or one with other options, has happened."""
        return " ".join([*self.words, self.prelude.title]).strip()

    @property
    def names(self) -> set[str]:
        """What a situation can call this meeting in order to declare it impossible."""
        return {*self.words, " ".join(self.words), self.goal}

    def simplified(self) -> "Meeting":
        """Return the meeting with the first choice for each quantity."""
        arguments = {key: value for key, value in self.call.arguments.items() if key not in QUANTITIES}
        return self._replace(call=Call(self.call.step, arguments))


# Listing the meetings


def _folder_of(name: str) -> str:
    return name[: name.rfind("/") + 1]


def _aims(step: str, name: str) -> Iterator[dict[str, object]]:
    """Yield the step's paths, so that each one in turn is the file or its folder, while the others lie elsewhere."""
    choices, paths = STEPS[step].choices, STEPS[step].paths
    if not paths:
        yield {}
    elif {*paths} == {"name", "folder"}:  # Neither is the target of the other.
        yield {"name": name, "folder": _folder_of(name)}
    else:
        for key in paths:
            for near, far in ((name, ELSEWHERE), (_folder_of(name), _folder_of(ELSEWHERE))):
                if near in choices[key]:
                    yield dict.fromkeys(paths, far) | {key: near}


def _options(step: str, *, is_varied: bool) -> Iterator[dict[str, object]]:
    """Yield the first choice for each option, and then each other choice, one at a time."""
    fixed = {*QUANTITIES, *STEPS[step].paths}
    choices = {key: [*dict.fromkeys(values)] for key, values in STEPS[step].choices.items() if key not in fixed}
    usual = {key: values[0] for key, values in choices.items()}
    yield usual
    if not is_varied:
        return
    for key, values in choices.items():
        for value in values[1 : _CHOICES_MAX.get(key)]:
            yield usual | {key: value}


def _quantities(step: str, turn: int) -> dict[str, object]:
    choices = {key: [*dict.fromkeys(values)] for key, values in STEPS[step].choices.items() if key in QUANTITIES}
    return {key: values[turn % len(values)] for key, values in choices.items()}


def meetings_in(title: str, seed: int) -> list[Meeting]:
    """Return the meetings of a situation, in the order of the seed."""
    situation, meetings = SITUATIONS[title], []
    first_turn = seed + [*SITUATIONS].index(title)
    for step in sorted(situation.steps):
        options = [*_options(step, is_varied=step in situation.varied)]
        variants = [aim | each for aim in _aims(step, situation.name) for each in options]
        for turn, arguments in enumerate(variants, first_turn):
            each = Call(step, arguments | _quantities(step, turn))
            meetings += [Meeting(each, prelude) for prelude in preludes_for(situation.name)[step]]
    Random(f"{seed} {title}").shuffle(meetings)
    return meetings


def is_possible(meeting: Meeting, situation: Situation) -> bool:
    return meeting.names.isdisjoint(situation.impossible)


# Holding them


class Visit:
    """Holds the meetings of one situation, and records which have happened."""

    def __init__(self, search: Search, situation: Situation, meetings: Sequence[Meeting]) -> None:
        self._search, self._world = search, search.world
        self._situation, self._meetings = situation, meetings
        self._reached: set[str] = set()
        self._postponed: list[Meeting] = []

    def run(self) -> Failure | None:
        """Hold the meetings up to the first failure.

        Many share an example, so each finds what the earlier ones have left. If that keeps a meeting from happening,
        it gets an example of its own.
        """
        self._world.commands_run.clear()
        waiting = deque(self._meetings)
        while waiting:
            if failure := self._search.new_failure(self._example(waiting)):
                return failure
        for meeting in [*self._postponed]:
            if failure := self._search.new_failure(self._example(deque([meeting.simplified()]))):
                return failure
        return None

    def missed(self) -> list[str]:
        """Return the goals, and the commands of ``bin/fs``, that should have been reached but weren't."""
        required = [each for each in self._meetings if is_possible(each, self._situation)]
        goals = {each.goal for each in required} - self._reached
        partly_exempt = {each.call.step for each in self._meetings if not is_possible(each, self._situation)}
        steps = {each.call.step for each in required}.intersection(self._situation.varied) - partly_exempt
        commands = {command for step in steps for command in STEPS[step].runs} - self._world.commands_run
        return sorted(goals) + sorted(f"bin/fs {command}" for command in commands)

    def _example(self, waiting: deque[Meeting]) -> Iterator[Call]:
        """Yield the calls of an example. Each has run by the time that the next one is chosen."""
        for number in range(_MEETINGS_PER_EXAMPLE):
            if not waiting:
                return
            meeting = waiting.popleft()
            is_prepared = yield from self._prepare(meeting.prelude)
            if not is_prepared:
                if number == 0:
                    self._postpone(meeting)
                else:
                    waiting.appendleft(meeting)
                return
            yield from self._hold(meeting)

    def _prepare(self, prelude: Prelude):
        """Yield the calls that bring about the situation, unless it still holds. Return whether they have worked."""
        world, situation = self._world, self._situation
        if prelude.before or self._lost_neighbours() or not situation.holds(world):
            yield call("work_as_admin")
            yield from situation.exit
            yield from map(write, self._lost_neighbours())
            yield from prelude.before
            yield from situation.entry
            yield from situation.circumstances
            if not situation.holds(world):
                return False
        yield from prelude.after
        return prelude.holds(world)

    def _lost_neighbours(self) -> list[str]:
        return [name for name in NEIGHBOURS if name not in self._world.model.tree.data_under("")]

    def _hold(self, meeting: Meeting) -> Iterator[Call]:
        done, excuses_before = self._search.done, self._world.excuses
        count_before = len(done)
        yield meeting.call
        was_excused = self._world.excuses > excuses_before and not self._situation.expects_refusals
        if len(done) == count_before or was_excused:
            self._postpone(meeting)
        else:
            self._reached.add(meeting.goal)
        yield from self._situation.checks

    def _postpone(self, meeting: Meeting) -> None:
        if is_possible(meeting, self._situation):
            self._postponed.append(meeting)
