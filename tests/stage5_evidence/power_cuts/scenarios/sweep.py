"""Cuts the power at each step of a procedure in turn."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeVar

from tests.stage5_evidence.power_cuts.disk.daemon import Trigger
from tests.stage5_evidence.power_cuts.machines import Machines

Outcome = TypeVar("Outcome")


def sweep(
    machines: Machines,
    *,
    prepare: Callable[[], None],
    attempt: Callable[[], Outcome],
    check: Callable[[Outcome], None],
) -> Iterator[None]:
    """Repeat a procedure with a power cut, and yield after each round.

    The first round cuts the power after the procedure has succeeded, and counts its changes of the disk. The other
    rounds cut before each of these changes, in random order. ``attempt`` returns what was acknowledged until then.
    """

    def run_round(trigger: Trigger | None) -> int:
        prepare()
        machines.arm(trigger)
        outcome = attempt()
        changes = machines.power_cycle()
        check(outcome)
        return changes

    while True:
        total = run_round(None)
        yield
        for count in machines.random.sample(range(1, total + 1), total):
            run_round(Trigger(count))
            yield
