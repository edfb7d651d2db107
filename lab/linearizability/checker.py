"""Decides whether a history is linearizable.

It is, if its operations can be put in an order that respects real time (an operation that returned before another was
called comes first), and in which each outcome is the one that a sequential file server would give (Herlihy & Wing
1990). Linearizability is local, so each file is searched on its own (:mod:`lab.linearizability.search`).
Versions count the changes of the whole cluster, which no single file shows, so further rules apply to all files
together (:mod:`lab.linearizability.cross_file`).

Files expire by the cluster's clock, but the history has the observer's clock. The two may differ by a limited slack.
With more slack, more histories are allowed. Histories with simulated clocks need none.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from lab.linearizability.cross_file import contradictions, shown_version
from lab.linearizability.history import Operation
from lab.linearizability.model import Model
from lab.linearizability.prepare import prepare
from lab.linearizability.report import Report, Violation, violation_of
from lab.linearizability.search import Search, Verdict

CLOCK_SLACK_US: Final = 2_000_000
"""Suits real processes on one machine."""
WORK_LIMIT: Final = 5_000_000
"""Takes some minutes."""


def check(
    operations: Sequence[Operation],
    clock_slack_us: int = CLOCK_SLACK_US,
    work_limit: int = WORK_LIMIT,
    late_slack_us: int | None = None,
) -> Report:
    """Check a history that begins without files.

    Args:
        operations: the history, in any order.
        clock_slack_us: how much earlier or later than by the observer's clock a file may expire.
        work_limit: how many configurations to try, for all files together.
        late_slack_us: how much later a file may expire, if that differs. Cluster time stands still without a majority.

    Returns:
        A report. Its verdict is ``VIOLATION`` if a file's operations have no valid order, or if a rule for all files is
        broken; otherwise ``UNDECIDED`` if the work limit was reached; otherwise ``LINEARIZABLE``.
    """
    by_file: dict[str, list[Operation]] = {}
    for operation in operations:
        by_file.setdefault(operation.file, []).append(operation)
    elsewhere = {version for operation in operations if (version := shown_version(operation)) is not None}
    broken_rules = tuple(contradictions(operations))
    violations: list[Violation] = []
    undecided = []
    configurations = 0
    for file, its_operations in by_file.items():
        model = Model(clock_slack_us, clock_slack_us if late_slack_us is None else late_slack_us)
        history = prepare(its_operations, elsewhere)
        search = Search(history, model, work_limit - configurations)
        verdict = search.run()
        configurations += search.configurations
        if verdict is Verdict.VIOLATION:
            violations.append(violation_of(file, history, search.dead_end))
        elif verdict is Verdict.UNDECIDED:
            undecided.append(file)
    verdict = Verdict.LINEARIZABLE
    if violations or broken_rules:
        verdict = Verdict.VIOLATION
    elif undecided:
        verdict = Verdict.UNDECIDED
    return Report(
        verdict, len(operations), len(by_file), configurations, tuple(violations), broken_rules, tuple(undecided)
    )
