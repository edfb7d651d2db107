"""``bin/simulate --bugs``: plant each bug, and print which run of the simulator found it."""

from __future__ import annotations

import statistics
import sys
from pathlib import Path

import click
from rich.console import Console
from rich.table import Table

from fileserver.cli.common import CONTEXT_SETTINGS, Program
from lab.cli.output_files import check_writable
from lab.pages import write_part
from lab.simulation.runs.run import Failure
from lab.workers import workers
from tests.stage5_evidence.planted.buggy_server import SEEDS_MAX, Finding, find, meaning_of, run_with
from tests.stage5_evidence.planted.catalogue import BUGS

PART = "planted bugs"
"""The part of a page that holds the table."""
SHOWN_MAX = 90
messages = Console(stderr=True)


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--only", multiple=True, metavar="TEXT", help="Only bugs with this text in their name; may be repeated.")
@click.option("--seeds", type=click.IntRange(1), default=SEEDS_MAX, show_default=True, help="Most runs for each bug.")
@click.option("--jobs", type=click.IntRange(1), default=2, show_default=True, help="Processes.")
@click.option("--write", "page", type=click.Path(dir_okay=False, path_type=Path), help="Put the table into this page.")
@click.option("--record", is_flag=True, help="Ignored, for compatibility: findings are no longer recorded.")
@click.option("--none", "plants_nothing", is_flag=True, help="Plant nothing: anything found is a bug in the product.")
def main(only: tuple[str, ...], seeds: int, jobs: int, page: Path | None, record: bool, plants_nothing: bool) -> None:
    """Plant bugs in simulated servers, one at a time, and print what the simulator finds.

    This needs a checkout, since the bugs belong to the tests. Exit status 1 if a bug isn't found; with --none, if
    anything is.
    """
    names = [name for name in BUGS if not only or any(text in name for text in only)]
    if not names:
        raise click.UsageError(f"--only: no bug has {' or '.join(map(repr, only))} in its name")
    if plants_nothing:
        if page is not None or record:
            raise click.UsageError("--none can't be combined with --write or --record")
        sys.exit(run_sound(names, seeds, jobs))
    if record:
        messages.print("--record is ignored: findings are no longer recorded")
    check_writable(page)
    findings = look_for(names, seeds, jobs)
    runs = [finding.runs for finding in findings.values() if finding is not None]
    summary = (
        f"{len(names)} planted bugs, {len(runs)} found. "
        f"Runs needed: median {statistics.median(runs) if runs else 0:g}, at most {max(runs, default=0)}."
    )
    show(findings)
    click.echo(summary)
    if page is not None:
        write_part(page, PART, f"{summary}\n\n{as_markdown(findings)}")
    sys.exit(len(runs) < len(names))


def look_for(names: list[str], seeds: int, jobs: int) -> dict[str, Finding | None]:
    """Look for each of these bugs."""
    findings = {}
    with workers(jobs) as pool:
        for name, finding in zip(names, pool.map(_find, names, [seeds] * len(names)), strict=True):
            messages.print(f"{name}: {_short(finding)}", highlight=False, soft_wrap=True)
            findings[name] = finding
    return findings


def _find(name: str, seeds: int) -> Finding | None:
    return find(BUGS[name], seeds)


def run_sound(names: list[str], seeds: int, jobs: int) -> int:
    """Run the product without any bug, under the conditions of each; return the exit status."""
    tasks = [(name, seed) for seed in range(1, seeds + 1) for name in names]
    failures = 0
    with workers(jobs) as pool:
        for (name, seed), failure in zip(tasks, pool.map(_run_sound, *zip(*tasks, strict=True)), strict=True):
            if failure is not None:
                failures += 1
                messages.print(f"{name}, seed {seed}: {failure}", highlight=False, soft_wrap=True)
    click.echo(f"{len(tasks)} runs under the conditions of {len(names)} bugs, none planted: {failures} failures")
    return 1 if failures else 0


def _run_sound(name: str, seed: int) -> Failure | None:
    return run_with(BUGS[name], seed, is_planted=False)


def show(findings: dict[str, Finding | None]) -> None:
    """Print a table."""
    table = Table("bug", "known from", "runs", "found by", box=None, padding=(0, 1, 0, 0))
    for name, finding in findings.items():
        runs = str(finding.runs) if finding is not None else ""
        table.add_row(name, BUGS[name].known_from, runs, _short(finding), style=None if finding is not None else "red")
    Console().print(table)


def as_markdown(findings: dict[str, Finding | None]) -> str:
    """Return the table for a page."""
    lines = ["| bug | what it means for users | known from | runs | found by |", "|---|---|---|---|---|"]
    for name, finding in findings.items():
        bug = BUGS[name]
        runs = str(finding.runs) if finding is not None else ""
        cells = (name, meaning_of(bug), bug.known_from, runs, f"`{_short(finding)}`")
        lines.append("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |")
    return "\n".join(lines)


def _short(finding: Finding | None) -> str:
    if finding is None:
        return "not found"
    text = f"{finding.failure.kind.split(' ')[0]}: {finding.failure.message}"
    return text if len(text) <= SHOWN_MAX else text[: SHOWN_MAX - 3] + "..."
