"""Makes random examples, runs them, and shortens one that fails.

Hypothesis isn't used, because its shrinker needs hundreds of runs, and one run takes seconds here.
"""

import math
import time
import traceback
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import takewhile
from random import Random
from typing import NamedTuple

from tests.product.catalogue import STEPS
from tests.product.clusters import PATIENCE_SECONDS
from tests.product.known_failures import explanation_of
from tests.product.model import LOOKALIKES, NAMES, Broken
from tests.product.steps import Call, Step
from tests.product.world import Skipped, World
from tests.support.mounts import time_limit

SUBJECTS = {each.subject for each in STEPS.values()}
_STEPS_PER_EXAMPLE = 30
_COSTLY_SHARE = 0.2


class Failure(NamedTuple):
    calls: Sequence[Call]
    """The calls that have done something. The last one has failed."""
    complaint: str
    script: str

    def __str__(self) -> str:
        return (
            f"{self.complaint}\n\nTo repeat it, paste this into a shell:\n\n"
            f".venv/bin/python -m tests.product.replay <<'END'\n{self.script}END\n\n"
            f"The steps were:\n{''.join(f'    {each},{chr(10)}' for each in self.calls)}"
        )


# Making examples


def _draw(random: Random, step: str, names: Sequence[str], **fixed: object) -> Call:
    """Draw a step's arguments, with only some of the names."""
    arguments = {
        key: random.choice([each for each in values if each not in NAMES or each in names])
        for key, values in STEPS[step].choices.items()
    }
    return Call(step, arguments | fixed)


def _opening(random: Random, chosen: dict[str, Step], names: Sequence[str]) -> list[Call]:
    """Return some files, and the scene for each subject, in any order."""
    calls = [_draw(random, "write", [name], way="client") for name in names if random.random() < 0.8]
    for name in (name for name, step in chosen.items() if step.opens and random.random() < 0.7):
        calls.insert(random.randint(len(calls) // 2, len(calls)), _draw(random, name, names))
    return calls


def random_example(random: Random, focus: Collection[str] = ()) -> list[Call]:
    """Return an example with a few subjects and names. A few meet more often than many.

    ``focus`` fixes the subjects. Costly steps are then included only with the word ``costly``.
    """
    is_costly = "costly" in focus if focus else random.random() < _COSTLY_SHARE
    affordable = {
        name: step for name, step in sorted(STEPS.items()) if step.weight and (is_costly or not step.is_costly)
    }
    subjects = focus or random.sample(sorted({step.subject for step in affordable.values()} - {"files"}), 3)
    chosen = {name: step for name, step in affordable.items() if step.subject in {"files", *subjects}}
    names = random.sample(NAMES, random.randint(2, 5))
    if not {*names}.isdisjoint(LOOKALIKES):
        names = [*dict.fromkeys([*names, *LOOKALIKES])]
    totals = Counter()
    for step in chosen.values():
        totals[step.subject] += step.weight
    weights = [step.weight / totals[step.subject] * (1.5 if step.subject == "files" else 1) for step in chosen.values()]
    body = [_draw(random, name, names) for name in random.choices([*chosen], weights, k=_STEPS_PER_EXAMPLE)]
    return _opening(random, chosen, names) + body


# Running them


class Search:
    def __init__(self, world: World) -> None:
        self.world = world
        self.examples = 0
        self.done: list[Call] = []
        self.started_at = time.monotonic()
        self.known: dict[str, list[int]] = {}
        """The seconds at which each known failure has ended an example."""

    def run(self, example: Iterable[Call], deadline: float = math.inf) -> Failure | None:
        """Run an example up to its first failure, or until the time is up."""
        world, done = self.world, []
        self.examples += 1
        world.begin()
        try:
            for each in takewhile(lambda _: time.monotonic() < deadline, example):
                done.append(each)
                lines_before = len(world.lines)
                try:
                    with time_limit(4 * PATIENCE_SECONDS):
                        each.run(world)
                    self.done.append(each)
                except Skipped:
                    if len(world.lines) == lines_before:  # Otherwise a shorter example may need its first half.
                        done.pop()
                        continue
                world.check_rest(reads_content=STEPS[each.step].is_costly)
            world.check_rest(reads_content=True)
            world.end()
        except Exception as error:  # noqa: BLE001 - a traceback of a program is a finding too
            complaint = str(error) if isinstance(error, Broken) else traceback.format_exc()
            said = f"\nThe last command ended with status {world.last.status}: {world.last.errors[-1000:]}"
            world.note("fs", world.here.name, "admin", "ls", "-lR", world.top, before='echo "exit status $?";')
            failure = Failure(done, f"{done[-1].step if done else 'start'}: {complaint}{said}", world.script())
            try:
                world.end()
            except Exception:  # noqa: BLE001 - new clusters are the remedy for anything
                world.main.is_spoilt = world.other.is_spoilt = True
            return failure
        return None

    def new_failure(self, example: Iterable[Call], deadline: float = math.inf) -> Failure | None:
        """Run an example. Count a known failure instead of returning it."""
        failure = self.run(example, deadline)
        if failure and (name := explanation_of(failure.complaint, [each.step for each in failure.calls])):
            self.known.setdefault(name, []).append(round(time.monotonic() - self.started_at))
            self.done.append(failure.calls[-1])
            return None
        return failure

    def explore(
        self, seed: int, focus: Collection[str] = (), *, seconds: float = math.inf, count: float = math.inf
    ) -> Failure | None:
        """Run random examples until one fails, the time is up, or there have been ``count`` of them."""
        assert {*focus} <= {*SUBJECTS, "costly"}, f"the subjects are {sorted(SUBJECTS)}"
        random, deadline = Random(seed), time.monotonic() + seconds
        while time.monotonic() < deadline and self.examples < count:
            if failure := self.new_failure(random_example(random, focus), deadline):
                return failure
        return None

    def shorten(self, failure: Failure, seconds: float) -> Failure:
        """Take out ever smaller parts of an example, as long as the same step still fails."""
        deadline, size = time.monotonic() + seconds, len(failure.calls) // 2
        while size:
            end = len(failure.calls) - 1
            while end > 0 and time.monotonic() < deadline:
                start = max(0, end - size)
                shorter = self.new_failure([*failure.calls[:start], *failure.calls[end:]], deadline)
                if shorter and shorter.calls[-1] == failure.calls[-1]:
                    failure = shorter
                end = min(start, len(failure.calls) - 1)
            size //= 2
        return failure
