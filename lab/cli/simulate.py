"""``bin/simulate``: run simulated clusters under faults, and show what happened in any run."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, ended_as_by_interrupt, fail
from fileserver.host.process.exit_status import Exit
from lab.cli.output_files import check_writable
from lab.environment import usable_cores
from lab.simulation.diagram import Recording, draw
from lab.simulation.options import FaultKind
from lab.simulation.runs import settings
from lab.simulation.runs.campaign import Totals, campaign, run_bounded
from lab.simulation.runs.run import Failure, Outcome, Trial, run
from lab.simulation.runs.settings import BadSetting, Value
from lab.simulation.runs.shrink import Search
from lab.simulation.trace import Topic, Trace

PLAIN_EVERY_SECONDS = 10.0
DEFAULT_SEEDS = 300
SEED_MAX = (1 << 63) - 1

messages = Console(stderr=True)


class Topics(click.ParamType[tuple[Topic, ...]]):
    """``faults,leaders,...`` on the command line."""

    name = "topic,..."

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[Topic, ...]:  # called by click
        """The topics, or a usage error."""
        if isinstance(value, tuple):
            return value
        try:
            return tuple(Topic(word.strip()) for word in str(value).split(","))
        except ValueError as error:
            self.fail(f"{error}: there are {', '.join(topic.value for topic in Topic)}", param, ctx)


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--seeds", type=click.IntRange(1), help=f"Number of runs.  [default: {DEFAULT_SEEDS}]")
@click.option("--first-seed", type=click.IntRange(0, SEED_MAX), help="Seed of the first.  [default: 0]")
@click.option("--seed", type=click.IntRange(0, SEED_MAX), help="Run only this seed.")
@click.option(
    "--seconds",
    type=FiniteRange(0.1, 1e6),
    default=60.0,
    show_default=True,
    help="Simulated seconds with faults. Then the cluster must recover.",
)
@click.option("--jobs", type=click.IntRange(1, 1_000), help="Processes.  [default: one for each core]")
@click.option("--servers", type=int, help="Number of servers, instead of the seed's choice.")
@click.option("--clients", type=int, help="Number of clients.")
@click.option(
    "--faults",
    metavar="KIND,...",
    help=f"None, or some of {', '.join(kind.value for kind in FaultKind)}.",
)
@click.option("--loss", type=FiniteRange(min=0), help="Fraction of messages that are lost, 0 to 1.")
@click.option(
    "--options",
    "text",
    metavar="'NAME=VALUE ...'",
    default="",
    help=f"Other settings, instead of the seed's choice: {', '.join(settings.SETTINGS)}.",
)
@click.option("--shrink", is_flag=True, help="Shrink the first failing run to a minimal example.")
@click.option("--trace", is_flag=True, help="Print what happens in the run of --seed.")
@click.option("--html", "page", type=click.Path(dir_okay=False, path_type=Path), help="Draw the run of --seed.")
@click.option("--trace-from", type=FiniteRange(0), help="Show the run from this millisecond.")
@click.option("--trace-to", type=FiniteRange(0), help="Show the run up to this millisecond.")
@click.option(
    "--only",
    type=Topics(),
    metavar="TOPIC,...",
    help=f"Print only lines about these: {', '.join(topic.value for topic in Topic)}.  [default: all]",
)
def main(
    seeds: int | None,
    first_seed: int | None,
    seed: int | None,
    seconds: float,
    jobs: int | None,
    servers: int | None,
    clients: int | None,
    faults: str | None,
    loss: float | None,
    text: str,
    shrink: bool,
    trace: bool,
    page: Path | None,
    trace_from: float | None,
    trace_to: float | None,
    only: tuple[Topic, ...] | None,
) -> None:
    """Run simulated clusters under faults, and check everything that happens.

    Servers run the real code; the network, disks, clocks and clients are simulated. Each seed decides the faults, the
    options and the load of one run. If a run fails, the command that repeats it is printed, and the exit status is 1.

    In a checkout, --bugs plants known bugs, one at a time, and checks that the simulator finds them.
    """
    tells = trace or page is not None
    if seed is not None and (seeds, first_seed, jobs) != (None, None, None):
        raise click.UsageError("--seeds, --first-seed and --jobs are for many runs, and --seed names one")
    if seed is None and tells:
        raise click.UsageError("--trace and --html are for one run: name it with --seed")
    if not tells and (trace_from, trace_to, only) != (None, None, None):
        raise click.UsageError("--trace-from, --trace-to and --only go with --trace or --html")
    if trace_to is not None and trace_to < (trace_from or 0):
        raise click.UsageError("--trace-to is before --trace-from")
    values = values_of(text, {"servers": servers, "clients": clients, "faults": faults, "loss": loss})
    first = Trial(seed=(first_seed or 0) if seed is None else seed, duration_us=round(seconds * 1e6), values=values)
    try:
        first.scenario()
    except BadSetting as error:
        raise click.UsageError(str(error)) from error
    check_writable(page)
    totals = Totals()
    try:
        with ended_as_by_interrupt():  # Else a progress bar would leave the terminal without its cursor.
            if seed is None:
                run_many(first, seeds or DEFAULT_SEEDS, jobs or usable_cores(), totals)
            elif tells:
                to_us = None if trace_to is None else round(trace_to * 1_000)
                totals.add(run_one(first, trace, page, only or tuple(Topic), round((trace_from or 0) * 1_000), to_us))
            else:
                totals.add(run_bounded(first))
            if seed is not None and totals.failed:
                show_failure(totals.failed[0])
            if shrink:
                show_smallest(totals)
    except KeyboardInterrupt:
        messages.print("interrupted")
        print(f"{totals.by_kind()}\n{totals}")
        sys.exit(Exit.INTERRUPTED)
    print(f"{totals.by_kind()}\n{totals}")
    sys.exit(Exit.FAILED if totals.failed else Exit.OK)


def values_of(text: str, shortcuts: dict[str, object]) -> dict[str, Value]:
    """Return the settings from --options and from the options of their own."""
    own = " ".join(f"{name}={value}" for name, value in shortcuts.items() if value is not None)
    try:
        return settings.parse(f"{text} {own}")
    except BadSetting as error:
        raise click.UsageError(str(error)) from error


def replay_line(trial: Trial) -> str:
    """Return the command that repeats a run."""
    return f"bin/simulate {trial}"


def show_failure(outcome: Outcome) -> None:
    """Print why a run failed, and the command that repeats it."""
    print(f"seed {outcome.trial.seed} failed {outcome.failure}")
    print(replay_line(outcome.trial), flush=True)


# ------------------------------------------------------------------------------------------ many runs


def run_many(first: Trial, seeds: int, jobs: int, totals: Totals) -> None:
    """Run consecutive seeds, and print failures as they come."""
    trials = (
        Trial(seed=seed, duration_us=first.duration_us, values=first.values)
        for seed in range(first.seed, first.seed + seeds)
    )
    with Screen(seeds) as screen:
        for outcome in campaign(trials, min(jobs, seeds)):
            totals.add(outcome)
            if outcome.failure is not None:
                with screen.aside():
                    show_failure(outcome)
            screen.progress(totals)


class Screen:
    """A progress bar, or a line every few seconds if the output isn't a terminal."""

    def __init__(self, seeds: int) -> None:
        self._seeds = seeds
        columns = (
            TextColumn("seeds"),
            BarColumn(),
            MofNCompleteColumn(),
            TextColumn("{task.fields[figures]}"),
            TimeRemainingColumn(),
        )
        self._bar = Progress(*columns, console=messages, transient=True, disable=not messages.is_terminal)
        self._task = self._bar.add_task("", total=seeds, figures="")
        self._plain_at = time.monotonic() + PLAIN_EVERY_SECONDS

    def __enter__(self) -> Screen:
        """Show the progress bar."""
        self._bar.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Remove the progress bar."""
        self._bar.stop()

    @contextmanager
    def aside(self) -> Iterator[None]:
        """Hide the progress bar while other lines are printed."""
        self._bar.stop()
        yield
        self._bar.start()

    def progress(self, totals: Totals) -> None:
        """Show the sums so far."""
        figures = (
            f"{totals.simulated_us / 3.6e9:.1f} h, {totals.faults.total():,} faults, {totals.operations:,} operations, "
            f"{totals.speed:.0f} s/s" + (f", {len(totals.failed)} FAILED" if totals.failed else "")
        )
        self._bar.update(self._task, completed=totals.seeds, figures=figures)
        if not messages.is_terminal and time.monotonic() >= self._plain_at and totals.seeds < self._seeds:
            self._plain_at = time.monotonic() + PLAIN_EVERY_SECONDS
            messages.print(f"{totals.seeds} of {self._seeds} seeds: {figures}", style="dim", highlight=False)


# ------------------------------------------------------------------------------------------ one run


def run_one(
    trial: Trial, trace: bool, page: Path | None, topics: tuple[Topic, ...], from_us: int, to_us: int | None
) -> Outcome:
    """Run one seed, and print or draw what happens."""
    scenario = trial.scenario()
    outcome: Outcome | None = None
    if trace:
        print(f"{replay_line(trial)}\n{settings.show(settings.values_of(scenario))}")
        outcome = run(trial, Trace(print, topics, from_us, to_us))
    if page is not None:
        recording = Recording(from_us, to_us)
        outcome = run(trial, recording)
        recording.finish(outcome.simulated_us)
        title = replay_line(trial) + (f": {outcome.failure}" if outcome.failure else "")
        try:
            page.write_text(draw(recording, title, scenario.options.servers, scenario.load.clients), encoding="utf-8")
        except OSError as error:
            fail(f"{page}: {error.strerror}", Exit.FAILED)
    assert outcome is not None, "either --trace or --html is given"
    return outcome


def show_smallest(totals: Totals) -> None:
    """Make the first failing run smaller, and print the command that repeats the result."""
    if not totals.failed:
        return
    outcome = min(totals.failed, key=lambda each: each.trial.seed)
    assert outcome.failure is not None, "it failed"
    with messages.status("shrinking ...") as status:

        def progress(runs: int, trial: Trial) -> None:
            values = settings.show({name: trial.values[name] for name in ("servers", "clients", "faults")})
            status.update(f"shrinking: {runs} runs; {trial.duration_us / 1e6:g} s {values}")

        search = Search(fails, progress=progress)
        trial, why = search.smallest(outcome.trial, outcome.failure)
    print(f"smallest of {search.runs} runs: {why}")
    print(replay_line(trial), flush=True)


def fails(trial: Trial) -> Failure | None:
    """Return how a run fails, or None."""
    return run_bounded(trial).failure


if __name__ == "__main__":
    main(prog_name="bin/simulate")
