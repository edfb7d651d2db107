"""The report of a run: what was seen, and everything that is wrong."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

import attrs

from lab.linearizability.report import Report as Judgement
from lab.torture.clients import Record
from lab.torture.injection.faults import FaultResult
from lab.torture.injection.plan import Plan


@attrs.frozen(slots=True)
class Load:
    """What clients did during the faults, without reading everything back at the end."""

    seconds: float
    answered: int
    """The number of operations whose outcome is known."""
    by_server: Mapping[int, int]
    """The number of operations with a reply, refusals included, by the position of the server."""

    @property
    def rate(self) -> float:
        """Answered operations per second, over the whole run."""
        return self.answered / self.seconds


@attrs.frozen(slots=True, kw_only=True)
class Report:
    """See the module's docstring."""

    plan: Plan
    record: Record
    fault_results: tuple[FaultResult, ...]
    skipped: tuple[str, ...]
    """The faults that this machine doesn't allow, each with the reason."""
    problems: tuple[str, ...]
    """What is wrong apart from the history and the faults."""
    judgement: Judgement
    judged_in_seconds: float
    load: Load
    rate_min: float
    """With fewer operations per second, a run proves too little."""
    state_hash: str
    """The state of all servers at the end; empty if they differ."""

    @property
    def fault_counts(self) -> list[tuple[str, str, int, int]]:
        """For each planned kind and variant: how many faults were planned, and how many happened."""
        planned: Counter[tuple[str, str]] = Counter()
        happened: Counter[tuple[str, str]] = Counter()
        for fault in self.plan.faults:
            planned[fault.kind.value, fault.variant] += 1
        for result in self.fault_results:
            if result.succeeded:
                happened[result.fault.kind.value, result.fault.variant] += 1
        return [(*key, count, happened[key]) for key, count in sorted(planned.items())]

    def findings(self) -> Iterator[str]:
        """Return a line for everything that is wrong. A good run has none."""
        if not self.judgement.is_good:
            yield from self.judgement.lines()
        yield from self.problems
        done = {result.fault.number for result in self.fault_results}
        for fault in self.plan.faults:
            if fault.number not in done:
                yield f"not carried out: {fault}"
        for result in self.fault_results:
            if not result.succeeded:
                yield str(result)
        if self.load.rate < self.rate_min:
            yield f"{self.load.rate:.0f} operations per second, fewer than {self.rate_min:.0f}: this proves too little"

    @property
    def is_good(self) -> bool:
        """Whether nothing is wrong."""
        return not any(True for _ in self.findings())
