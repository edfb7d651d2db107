"""The results of ``bin/bench suite`` as tables and JSON. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import attrs

from lab.bench.cases import CaseResult

NO_LIMIT: Final = "none"


@attrs.frozen(slots=True, kw_only=True)
class GrowthResult:
    """A measured cost and its limit."""

    name: str
    """The name that ``--only`` knows."""
    what: str
    value: str
    limit: str
    is_ok: bool
    errors: int = 0


@attrs.frozen(slots=True)
class TextTable:
    """Rows of text. The first ``left`` columns are aligned left; the others are numbers."""

    title: str
    header: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    left: int = 1

    def markdown(self) -> str:
        """Return the table in Markdown."""
        rules = ["---" if place < self.left else "---:" for place in range(len(self.header))]
        lines = [self.header, rules, *self.rows]
        return "\n".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)


def cases_table(title: str, results: Sequence[CaseResult], ceilings: Sequence[CaseResult] = ()) -> TextTable:
    """Return a row for each case, with the medians of its rounds.

    If there are ceilings, which are the results of one server alone in the same cases, two more columns compare each
    case with them.
    """
    rows = []
    alone = {ceiling.name: ceiling.median for ceiling in ceilings}
    for result in results:
        median = result.median
        row: tuple[str, ...] = (
            result.name,
            f"{median.per_second:,.0f}",
            f"{median.p50_us / 1000:.2f}",
            f"{median.p99_us / 1000:.2f}",
            f"{median.server_us:.1f}",
            f"{median.generator_us:.1f}",
            f"{median.stolen_share:.0%}",
            f"{median.errors:,}",
        )
        if ceilings:
            ceiling = alone[result.name]
            row += (f"{median.per_second / ceiling.per_second:.0%}", f"{median.server_us / ceiling.server_us:.1f}")
        rows.append((*row, f"{median.busiest_thread_us:.1f}"))
    header: tuple[str, ...] = (
        "case",
        "op/s",
        "p50 ms",
        "p99 ms",
        "server CPU us/op",
        "generator CPU us/op",
        "stolen",
        "errors",
    )
    if ceilings:
        header += ("op/s, share of one server alone", "server CPU, multiple of one server alone")
    header += ("busiest thread us/op",)
    return TextTable(title, header, tuple(rows))


def growth_table(title: str, results: Sequence[GrowthResult]) -> TextTable:
    """Return a row for each limit."""
    rows = tuple(
        (result.what, result.value, result.limit, ("ok" if result.is_ok else "NOT") + _errors(result))
        for result in results
    )
    return TextTable(title, ("what", "value", "limit", "kept"), rows, left=4)


def _errors(result: GrowthResult) -> str:
    return f", {result.errors:,} errors" if result.errors else ""


@attrs.frozen(slots=True)
class SuiteResults:
    """Everything that a suite has measured. What was left out is empty."""

    servers: int
    cases: tuple[CaseResult, ...]
    growth: tuple[GrowthResult, ...]
    other_counts: tuple[CaseResult, ...]
    ceilings: tuple[CaseResult, ...] = ()
    """The same cases with one server alone."""

    def is_good(self) -> bool:
        """Return whether there were no errors and no limit was exceeded."""
        measured = (*self.cases, *self.other_counts)
        return all(result.is_ok for result in self.growth) and not any(each.median.errors for each in measured)

    def tables(self) -> dict[str, TextTable]:
        """Return the tables that aren't empty, by the name of their part of a page."""
        every = {
            "suite: cases": cases_table(f"{self.servers} servers, medians", self.cases, self.ceilings),
            "suite: growth": growth_table("how the cost grows", self.growth),
            "suite: other counts": cases_table("other numbers of servers, medians", self.other_counts),
        }
        return {name: table for name, table in every.items() if table.rows}

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object whose keys name the units."""
        return {
            "servers": self.servers,
            "cases": [result.to_json() for result in self.cases],
            "growth": [attrs.asdict(result) for result in self.growth],
            "other_counts": [result.to_json() for result in self.other_counts],
            "ceilings": [result.to_json() for result in self.ceilings],
        }
