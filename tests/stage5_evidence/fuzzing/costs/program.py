"""``bin/fuzz costs``: run the search or one recipe, and print the findings."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import click

from tests.stage5_evidence.fuzzing.costs import real_server
from tests.stage5_evidence.fuzzing.costs.checks import Finding, check_all, longest_turn_ms
from tests.stage5_evidence.fuzzing.costs.known import reason_for
from tests.stage5_evidence.fuzzing.costs.meter import TooCostly
from tests.stage5_evidence.fuzzing.costs.recipes import Recipe
from tests.stage5_evidence.fuzzing.costs.search import Search

TARGET: Final = "costs"
_MINUTES_DEFAULT: Final = 5


def run(seed: int, states_count: int | None, minutes: float | None) -> int:
    """Search until either limit is reached, then try a real server unless there are limits. Return the exit status."""
    search, findings_count, started = Search(seed), 0, time.process_time()
    end = started + 60 * (minutes or _MINUTES_DEFAULT)
    with suppress(KeyboardInterrupt):
        for finding in search.run(lambda: search.states_count == states_count or time.process_time() > end):
            findings_count += _show([finding])
        for experiment in real_server.EXPERIMENTS if states_count is minutes is None else ():
            findings_count += _show(real_server.check(experiment, click.echo))
    if longest := search.longest_turn():
        click.echo(f"longest turn: {longest[0]:.0f} ms of CPU time\n    bin/fuzz costs --recipe '{longest[1]}'")
    for line in search.unfinished:
        click.echo(f"unfinished: {line}")
    click.echo(
        f"{search.states_count} states in {time.process_time() - started:.0f} s of CPU time:"
        f" {findings_count or 'no'} new findings, {len(search.unfinished)} unfinished"
    )
    return 1 if findings_count else 0


def _show(findings: Iterable[Finding]) -> int:
    """Print findings as they come, and return how many of them are new."""
    new_count = 0
    for finding in findings:
        reason = reason_for(finding)
        if reason is None:
            click.echo(finding)
            new_count += 1
        else:
            click.echo(f"known {finding}\n    {reason}")
    return new_count


def replay(text: str) -> int:
    """Check one recipe, and return the exit status."""
    try:
        if text.partition(";")[0].strip() in real_server.EXPERIMENTS:
            findings_count = _show(real_server.check(text, click.echo))
            click.echo(f"{findings_count or 'no'} findings")
            return 1 if findings_count else 0
        recipe = Recipe.parse(text)
    except ValueError as error:
        raise click.UsageError(f"--recipe: {error}") from error
    try:
        click.echo(f"the longest turn takes {longest_turn_ms(recipe):.0f} ms of CPU time")
        findings = check_all(recipe)
    except TooCostly as error:
        click.echo(f"unfinished: the recipe takes {error}; try a smaller N")
        return 1
    click.echo("\n".join(map(str, findings)) or "nothing wrong")
    return 1 if findings else 0
