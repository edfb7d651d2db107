"""``bin/power_cuts``: cuts the power of unmodified programs on real file systems."""

from __future__ import annotations

import os
import signal
import sys
import time
import traceback
from typing import Final

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program
from lab.torture.network import namespaces
from tests.stage5_evidence.power_cuts.disk.file_system import Sabotage
from tests.stage5_evidence.power_cuts.file_systems import FILE_SYSTEMS, STRICT, obstacle
from tests.stage5_evidence.power_cuts.run import SCENARIOS, Result, Run
from tests.support.clusters import program_environment

_VIOLATED: Final = 1
_UNUSABLE: Final = 2


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--only", multiple=True, type=click.Choice(list(SCENARIOS)), help="Run this scenario. May be repeated.")
@click.option(
    "--file-system",
    "file_systems",
    multiple=True,
    type=click.Choice(FILE_SYSTEMS),
    default=[STRICT, "ext4"],
    show_default=True,
    help="Use this file system. May be repeated.",
)
@click.option("--rounds", type=click.IntRange(1), default=10, show_default=True, help="Rounds of each scenario.")
@click.option("--seed", type=int, default=1, show_default=True, help="Chooses the cuts; the timing varies anyway.")
@click.option(
    "--sabotage",
    type=click.Choice([each.value for each in Sabotage]),
    help="Let the disk ignore these flushes, so that the run must fail.",
)
@click.option("--lines", type=click.IntRange(1), default=40, show_default=True, help="Output to show after a failure.")
def main(
    only: tuple[str, ...], file_systems: tuple[str, ...], rounds: int, seed: int, sabotage: str | None, lines: int
) -> None:
    """Cut the power of all machines at once, again and again, while servers and commands are writing.

    Servers must start by themselves, report no damage, and have every acknowledged change. A command that succeeded
    must be complete, and any other must work when it is run again. This needs root.

    Exit status: 0 if all of that holds, 1 if it doesn't, and 2 if it couldn't be tested.
    """
    if not namespaces.is_isolated():
        sys.exit(_restart_isolated(file_systems))
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: os._exit(128 + received))  # The kernel cleans up.
    run = Run(seed)
    status = 0
    for file_system in file_systems:
        run.control(file_system)
        click.echo(f"control on {file_system}: unflushed changes were lost, and flushed ones kept")
        for name in only or SCENARIOS:
            started = time.monotonic()
            result = run.scenario(name, file_system, rounds, Sabotage(sabotage) if sabotage else None)
            _report(f"{name} on {file_system}", result, time.monotonic() - started, lines)
            if result.violation:
                status = _VIOLATED
    sys.exit(status)


def _restart_isolated(file_systems: tuple[str, ...]) -> int:
    for file_system in file_systems:
        if reason := obstacle(file_system):
            click.echo(reason, err=True)
            return _UNUSABLE
    os.environ.update(program_environment())
    return namespaces.run_isolated([sys.executable, "-P", "-m", __package__, *sys.argv[1:]])


def _report(title: str, result: Result, seconds: float, lines: int) -> None:
    verdict = f"FAILED: {result.violation}" if result.violation else "ok"
    click.echo(f"{title}: {len(result.cuts)} cuts in {seconds:.0f} s, {verdict}")
    if result.violation:
        for line in [*result.cuts[-2:], *result.output.splitlines()[-lines:]]:
            click.echo(f"  | {line}")


if __name__ == "__main__":
    try:
        main(prog_name="bin/power_cuts")
    except Exception:  # noqa: BLE001 - Python's own exit status would claim a violation
        traceback.print_exc()
        sys.exit(_UNUSABLE)
