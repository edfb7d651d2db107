"""Runs a target with inputs, and checks what each raises, how long it takes and how much memory it needs.

Our own loop and atheris choose inputs in different ways, but both check them here.
"""

from __future__ import annotations

import time
from collections.abc import Hashable
from typing import Final

import attrs

from tests.stage5_evidence.fuzzing.findings import Finding, FindingKind, finding_of_exception, place_of
from tests.stage5_evidence.fuzzing.measuring import (
    TIME_LIMIT_US,
    Hang,
    Watchdog,
    least_cpu_us,
    memory_limit_bytes,
    peak_bytes,
)
from tests.stage5_evidence.fuzzing.target import Target

WEIGHED_EVERY: Final = 200
FINDINGS_COUNT_MAX: Final = 20
"""The number of findings to keep for each target, all at different places."""
_HANG: Final = "hang"
_TIME_LIMIT_NS: Final = TIME_LIMIT_US * 1000


@attrs.define
class Summary:
    """What was run, and what was found."""

    target: str
    inputs_count: int = 0
    weighed_count: int = 0
    """The number of inputs whose memory was measured."""
    corpus_count: int = 0
    """The number of inputs that reached something new, and are kept to make others of them."""
    lines_count: int = 0
    """The number of lines reached in the target's modules; 0 if they weren't counted."""
    seconds: float = 0.0
    slowest_us: int = 0
    """The longest time that an input took, by the wall clock."""
    findings: list[Finding] = attrs.Factory(list)


@attrs.define(eq=False)
class Judge:
    """Checks the inputs of one target. Use it within the target's environment."""

    target: Target
    summary: Summary = attrs.field(init=False)
    watchdog: Watchdog = attrs.Factory(Watchdog)
    _places: set[tuple[FindingKind, str]] = attrs.Factory(set)

    def __attrs_post_init__(self) -> None:
        """Begin with an empty summary."""
        self.summary = Summary(self.target.name)

    def judge(self, data: bytes) -> Hashable:
        """Run and check an input; return its trail."""
        summary = self.summary
        summary.inputs_count += 1
        started_ns = time.perf_counter_ns()
        trail = self.run(data)
        taken_ns = time.perf_counter_ns() - started_ns
        if taken_ns > summary.slowest_us * 1000:
            summary.slowest_us = taken_ns // 1000
        if trail == _HANG:
            return trail
        if taken_ns > _TIME_LIMIT_NS:
            self._check_time(data)
        if summary.inputs_count % WEIGHED_EVERY == 0:
            self.weigh(data)
        return trail

    def run(self, data: bytes) -> Hashable:
        """Run an input without counting it. Any exception that isn't declared becomes a finding."""
        self.watchdog.count += 1
        try:
            return self.target.run(data)
        except self.target.declared as error:
            return place_of(error)
        except KeyboardInterrupt:
            raise
        except Hang as error:
            self._add(Finding(self.target.name, FindingKind.SLOW, f"hang: {place_of(error)}", str(error), data))
            return _HANG
        except BaseException as error:  # noqa: BLE001 - every exception that isn't declared is a finding
            self._add(finding_of_exception(self.target.name, data, error))
            return place_of(error)

    def weigh(self, data: bytes) -> None:
        """Run an input again, and check how much memory it needs."""
        self.summary.weighed_count += 1
        limit = memory_limit_bytes(data)
        peak = peak_bytes(lambda: self.run(data))
        if peak > limit:
            # Once in millions of runs, one of the interpreter's own tables grows.
            peak = min(peak, peak_bytes(lambda: self.run(data)))
        if peak > limit:
            text = f"{peak} bytes of memory for {len(data)}, the limit is {limit}"
            self._add(Finding(self.target.name, FindingKind.MEMORY, "memory", text, data))

    def _check_time(self, data: bytes) -> None:
        cpu_us = least_cpu_us(lambda: self.run(data))
        if cpu_us > TIME_LIMIT_US:
            text = f"{cpu_us / 1000:.1f} ms of CPU for {len(data)} bytes, the limit is {TIME_LIMIT_US / 1000:g}"
            self._add(Finding(self.target.name, FindingKind.SLOW, "slow", text, data))

    def _add(self, finding: Finding) -> None:
        key = (finding.kind, finding.place)
        if key not in self._places and len(self._places) < FINDINGS_COUNT_MAX:
            self._places.add(key)
            self.summary.findings.append(finding)


def replay(target: Target, data: bytes) -> list[Finding]:
    """Run one input and check everything; return the findings."""
    judge = Judge(target)
    with target.environment(), judge.watchdog.watching():
        if judge.judge(data) != _HANG:
            judge.weigh(data)
    return judge.summary.findings
