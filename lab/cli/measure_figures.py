"""``tools/measure_figures``: measures the manual's figures, and writes them into the checkout's pages."""

from __future__ import annotations

import platform
import re
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import click

from fileserver import __version__
from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, ended_as_by_interrupt, fail, warn
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.launcher import NotReady
from lab.bench.cases import WRITE_64
from lab.bench.cpu import CpuMeter, ProcessGone
from lab.bench.load.noise import WrongContent
from lab.bench.local import temporary_directory
from lab.bench.published import BENCHMARKS, SERVERS, Figure, Run
from lab.bench.results import TextTable
from lab.bench.sizing import measure_sizing
from lab.cli.bench_output import tell
from lab.cli.output_files import check_writable
from lab.environment import usable_cores
from lab.pages import write_part

PAGE: Final = Path("docs/reference/performance.md")
README: Final = Path("README.md")
SIZING_PAGE: Final = Path("docs/sizing.md")
_SIZING: Final = "sizing"
_PART: Final = "figures"
_SIZES_PART: Final = "sizes"


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--fraction", type=FiniteRange(min=0.001, max=1), default=1.0, help="Rehearse at this fraction of the full sizes."
)
@click.option("--only-sizing", is_flag=True, help="Measure only the memory per file, which needs no idle machine.")
def measure_figures(fraction: float, only_sizing: bool) -> None:
    """Measure the manual's figures, and rewrite them in README.md, sizing.md and performance.md.

    This takes up to fifteen minutes on two idle cores. If a benchmark fails, the pages stay unchanged and the exit
    status is 1.
    """
    pages = [SIZING_PAGE, README] if only_sizing else [SIZING_PAGE, PAGE, README]
    check_writable(*pages)
    timed = {} if only_sizing else BENCHMARKS
    benchmarks = {**timed, _SIZING: measure_sizing}
    results = {}
    failed = []
    for number, (name, benchmark) in enumerate(benchmarks.items(), start=1):
        click.echo(f"{number} of {len(benchmarks)}: {name}")
        try:
            results[name] = _measure(benchmark, fraction)
        except (NotReady, ProcessGone, WrongContent, ClientError, OSError, sqlite3.Error) as error:
            warn(f"FAILED: {name}: {error}")
            failed.append(name)
    if failed:
        fail(f"the pages are unchanged, because these benchmarks failed: {', '.join(failed)}", Exit.FAILED)
    write_part(SIZING_PAGE, _PART, _sizing_table(results[_SIZING]))
    write_part(README, _SIZES_PART, _sizing_headlines(results[_SIZING]))
    if timed:
        figures = [figure for name in timed for figure in results[name]]
        write_part(PAGE, _PART, _full_table(figures))
        write_part(README, _PART, _headlines(figures))
    click.echo(f"updated {', '.join(map(str, pages))}")


def _measure(benchmark: Callable[[Run], Iterator[Figure]], fraction: float) -> list[Figure]:
    """Run one benchmark, and print its figures at once, so that a later failure doesn't lose them."""
    started_at = time.monotonic()
    meter = CpuMeter()
    with temporary_directory() as directory:
        figures = list(benchmark(Run(directory, SERVERS, fraction, tell)))
    for figure in figures:
        click.echo(f"  {figure.what}: {figure.result} ({figure.setup})")
    click.echo(f"  took {time.monotonic() - started_at:.0f} s, with {meter.stolen_share():.0%} of the CPU time stolen")
    return figures


def _full_table(figures: Sequence[Figure]) -> str:
    rows = tuple((each.what, each.result, each.setup) for each in figures)
    table = TextTable("", ("what", "result", "setup"), rows, left=3)
    return (
        f"The figures are for Quintet {__version__} under Python {platform.python_version()}.\n"
        f"All servers and clients share one machine with {usable_cores()} cores ({_cpu_model()}) and one disk.\n\n"
        f"{table.markdown()}"
    )


def _sizing_table(figures: Sequence[Figure]) -> str:
    rows = tuple((each.what, each.result, each.setup) for each in figures)
    table = TextTable("", ("object", "memory, including the content", "measured from"), rows, left=1)
    return (
        f"The figures are for Quintet {__version__} under Python {platform.python_version()} on {_cpu_model()}.\n\n"
        f"{table.markdown()}"
    )


def _sizing_headlines(figures: Sequence[Figure]) -> str:
    rows = tuple((each.what, each.result) for each in figures if each.is_headline)
    return TextTable("", ("S3 object", "memory on each server"), rows, left=1).markdown()


def _headlines(figures: Sequence[Figure]) -> str:
    rows = tuple((each.what, each.result) for each in figures if each.is_headline)
    table = TextTable("", ("what", "result"), rows, left=2)
    load = WRITE_64.load
    return (
        f"One machine with {usable_cores()} cores runs {SERVERS} servers and {load.clients} clients, "
        f"and each file is {load.size_bytes} bytes.\n\n{table.markdown()}"
    )


def _cpu_model() -> str:
    """Return the CPU's name, or its architecture where the kernel reports no name, as on ARM."""
    found = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return found[1] if found else platform.machine()


if __name__ == "__main__":
    with ended_as_by_interrupt():  # Signals raise an exception, so the running cluster is stopped.
        measure_figures(prog_name="tools/measure_figures")
