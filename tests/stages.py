"""The plugin for pytest that names the stages as they begin, and sums them up at the end."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from tests import tiers


class Stage(NamedTuple):
    folder: str
    title: str


STAGES = {
    "stage1": Stage("tests/stage1_fileserver", "stage 1, a file server without Raft"),
    "stage2": Stage("tests/stage2_statemachine", "stage 2, Raft as a state machine"),
    "stage3": Stage("tests/stage3_raftnode", "stage 3, the Raft node"),
    "stage4": Stage("tests/stage4_cluster", "stage 4, clusters of real servers"),
    "product": Stage("tests/product", "the whole product"),
    "stage5": Stage("tests/stage5_evidence", "stage 5, simulation and other evidence"),
    "stage6": Stage("tests/stage6_speed", "stage 6, the cost of requests"),
    "project": Stage("tests/project", "the checkout and its documents"),
}
"""In the order in which they run. The product test takes a minute, so it mustn't come last."""
_SLOW_FILE_SECONDS = 20
"""The summary lists the slowest of the files that take this long."""
_SLOW_FILES_MAX = 15
_COMMANDS = {
    tiers.QUICK: "bin/test         the most valuable tests of every stage, in three minutes",
    tiers.FULL: "bin/test full    lint, types and all tests but the slowest, in about 15 minutes",
    tiers.EVIDENCE: "bin/test all     also the slowest tests, coverage and all the evidence; before a release",
}


def what_else(tier: int) -> list[str]:
    """Return lines that name the commands which run more than the tiers up to this one."""
    commands = [f"  {text}" for limit, text in _COMMANDS.items() if limit > tier]
    return ["There is more:", *commands, "  bin/test --help  single stages and files"] if commands else []


def _number_of(nodeid: str) -> int:
    """Return the position of a test's stage. Tests outside the stages come last."""
    return next((at for at, stage in enumerate(STAGES.values()) if nodeid.startswith(f"{stage.folder}/")), len(STAGES))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not tiers.names_paths(config):
        items.sort(key=lambda item: _number_of(item.nodeid))


def pytest_configure(config: pytest.Config) -> None:
    if not tiers.names_paths(config) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Report(config))


class _Report:
    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._titles = [*(stage.title for stage in STAGES.values()), "other tests"]
        self._outcomes: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self._seconds_by_file: defaultdict[str, float] = defaultdict(float)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self, nodeid: str) -> None:
        stage = _number_of(nodeid)
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        if stage not in self._outcomes and terminal is not None:
            terminal.write(f"\n{self._titles[stage]}\n", bold=True, flush=True)
        self._outcomes.setdefault(stage, Counter())

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        outcome, _, _ = self._config.hook.pytest_report_teststatus(report=report, config=self._config)
        self._outcomes[_number_of(report.nodeid)][outcome] += bool(outcome)  # A setup or teardown that passes has none.
        self._seconds_by_file[report.nodeid.partition("::")[0]] += report.duration

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> Iterator[None]:
        """Write the summary after pytest's own details."""
        result = yield
        slow_files = [(it, path) for path, it in self._seconds_by_file.items() if it >= _SLOW_FILE_SECONDS]
        if slow_files:
            terminalreporter.section("slowest files")
            for seconds, path in sorted(slow_files, reverse=True)[:_SLOW_FILES_MAX]:
                terminalreporter.line(f"{seconds:5.0f} s  {path}")
        if self._outcomes:
            terminalreporter.section("stages")
            for stage, outcomes in sorted(self._outcomes.items()):
                counts = ", ".join(f"{outcome}: {count}" for outcome, count in outcomes.most_common() if count)
                seconds = sum(it for path, it in self._seconds_by_file.items() if _number_of(path) == stage)
                terminalreporter.line(f"{self._titles[stage]:<42}{seconds:5.0f} s  {counts}")
            if (limit := tiers.limit_of(self._config)) <= tiers.QUICK:  # After longer runs, bin/test says it.
                terminalreporter.line("\n".join(["", *what_else(limit)]))
        return result
