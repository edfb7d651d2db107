"""``bin/torture``: real servers under real faults, and a check that nothing was lost."""

from __future__ import annotations

import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import click
import trio
from rich.console import Console
from rich.live import Live
from rich.table import Table

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, ProgramGroup, check_directory, explain, fail
from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import module_command
from fileserver.local_cluster.launcher import NotReady
from lab.environment import opt_in_by_default
from lab.torture.clients import Record
from lab.torture.databases import torture_databases
from lab.torture.environment import make_environment
from lab.torture.failover import Failovers, measure_failovers
from lab.torture.injection.faults import Run
from lab.torture.injection.plan import FaultKind, make_plan
from lab.torture.network import namespaces
from lab.torture.report import Report
from lab.torture.run import Options, keep, torture

PLAIN_EVERY_SECONDS = 5.0
FINDINGS_SHOWN_MAX = 40
NO_FAULTS = "none"
FAILOVER_MEDIAN_MAX_US = 700_000
FAILOVER_P99_MAX_US = 1_500_000
_PREFIX = "quintet-torture-"

messages = Console(stderr=True)


class FaultKinds(click.ParamType[tuple[FaultKind, ...]]):
    """A list of faults on the command line, like ``kill,partition``."""

    name = "kind,..."

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[FaultKind, ...]:  # called by click
        """Return the kinds, or report a usage error."""
        if isinstance(value, tuple):
            return value
        names = {kind.value: kind for kind in FaultKind}
        words = [] if value == NO_FAULTS else [word.strip() for word in str(value).split(",")]
        unknown = [word for word in words if word not in names]
        if unknown:
            self.fail(f"{unknown[0]!r} is not one of {', '.join(names)} ({NO_FAULTS}: no faults)", param, ctx)
        return tuple(names[word] for word in words)


@click.group(cls=ProgramGroup, context_settings=CONTEXT_SETTINGS, invoke_without_command=True)
@click.option("--minutes", type=FiniteRange(min=0.05), default=10.0, show_default=True, help="Length of the run.")
@click.option("--seed", type=int, help="Random seed for the faults and requests.  [default: a random number]")
@click.option(
    "--faults",
    "kinds",
    type=FaultKinds(),
    default=",".join(kind.value for kind in FaultKind),
    metavar="KIND,...",
    help=f"Which faults: {', '.join(kind.value for kind in FaultKind)}; or {NO_FAULTS}.  [default: all]",
)
@click.option("--servers", "count", type=click.IntRange(3, 9), default=5, show_default=True, help="Number of servers.")
@click.option("--clients", type=click.IntRange(1, 1000), default=10, show_default=True, help="Number of clients.")
@click.option("--rate", type=FiniteRange(min=1), default=450.0, show_default=True, help="Requests per second.")
@click.option(
    "--rate-min",
    type=FiniteRange(min=0),
    default=300.0,
    show_default=True,
    help="The run fails if fewer requests per second are answered.",
)
@click.option(
    "--stretch",
    is_flag=True,
    help="For a slow or busy machine: before each fault, wait until the clients have caught up with --rate-min, which "
    "then counts per planned second. The run may take longer than --minutes.",
)
@click.option(
    "--artifacts",
    type=click.Path(path_type=Path, file_okay=False),
    help="Keep the history, the plan and the logs in this directory. A run that fails keeps them in any case, and says "
    "where.",
)
@click.option(
    "--proxy", is_flag=True, help="Use proxies between the servers for network faults, even if namespaces are possible."
)
@click.pass_context
def main(
    context: click.Context,
    minutes: float,
    seed: int | None,
    kinds: tuple[FaultKind, ...],
    count: int,
    clients: int,
    rate: float,
    rate_min: float,
    stretch: bool,
    artifacts: Path | None,
    proxy: bool,
) -> None:
    """Run real servers under real faults, and check that nothing is lost.

    Clients read and change files through all servers; every third one uses S3 with conditions. Meanwhile, servers are
    killed, paused and restarted, the network is partitioned, disks are full or slow, clocks jump, and files are
    damaged. In the end, all servers must have the same state, and the replies must be linearizable. The exit status is
    1 if they aren't, if a planned fault had no effect, or if there was too little load.

    If the system allows it, which usually takes root, all this happens in separate network, mount and process
    namespaces, so that nothing is left behind. Otherwise there are proxies between the servers, and no full disks.
    """
    opt_in_by_default()
    if context.invoked_subcommand is not None:
        return
    if stretch and rate < rate_min:
        raise click.UsageError("--stretch can't catch up with a --rate-min above --rate: raise --rate")
    check_directory(artifacts)
    isolate()
    seed = random.randrange(1 << 32) if seed is None else seed
    ids = range(1, count + 1)
    with temporary_directory() as directory, readable_errors():
        dice = random.Random(f"network {seed}")
        is_isolated = namespaces.is_isolated()
        with make_environment(directory / "run", ids, kinds, dice, isolated=is_isolated, proxy=proxy) as environment:
            plan = make_plan(seed, round(minutes * 60e6), ids, environment.kinds)
            options = Options(plan=plan, clients=clients, rate=rate, rate_min=rate_min, stretch=stretch)
            messages.print(f"{count} servers, {clients} clients, seed {seed}; {environment.network.kind}", style="dim")
            for line in environment.skipped:
                messages.print(f"left out: {line}", style="yellow", markup=False)
            with Screen(plan.duration_us / 1e6, len(plan.faults)) as screen:
                report = trio.run(torture, options, environment, screen)
            if artifacts is None and not report.is_good:
                artifacts = Path(tempfile.mkdtemp(prefix="quintet-torture-kept-"))
            if artifacts is not None:
                keep(report, environment.servers, artifacts)
        chosen = ",".join(kind.value for kind in FaultKind if kind in environment.kinds) or NO_FAULTS
        replay = f"bin/torture --minutes {minutes:g} --seed {seed} --servers {count} --clients {clients}"
        replay += f" --rate {rate:g} --rate-min {rate_min:g} --faults {chosen}"
        replay += " --stretch" * stretch + " --proxy" * proxy
        show(report, replay, artifacts)
    sys.exit(Exit.OK if report.is_good else Exit.FAILED)


@main.command()
@click.option("--times", type=click.IntRange(1, 10_000), default=200, show_default=True, help="Number of failovers.")
@click.option("--servers", "count", type=click.IntRange(3, 9), default=5, show_default=True, help="Number of servers.")
def failover(times: int, count: int) -> None:
    """Kill the leader under load, again and again, and measure how long no client can write.

    The time is measured from SIGKILL to the first acknowledgement, by another server, of a write that was sent after
    it. Timeouts are the default ones. The exit status is 1 if the median is above 0.7 s or the 99th percentile above
    1.5 s, or if an acknowledged write was lost.
    """
    isolate()
    ids = range(1, count + 1)
    with (
        temporary_directory() as directory,
        readable_errors(),
        make_environment(directory / "run", ids, (), random.Random(), isolated=False, settings={}) as environment,
        Counting(times) as counting,
    ):
        failovers = trio.run(measure_failovers, environment, times, counting)
    show_failovers(failovers)
    is_quick = (
        failovers.percentile_us(50) <= FAILOVER_MEDIAN_MAX_US and failovers.percentile_us(99) <= FAILOVER_P99_MAX_US
    )
    is_good = is_quick and not failovers.lost
    sys.exit(Exit.OK if is_good else Exit.FAILED)


@main.command()
@click.option("--minutes", type=FiniteRange(min=0), default=10.0, show_default=True, help="Length of the run.")
@click.option("--seed", type=int, help="Random seed for the faults.  [default: a random number]")
def sqlite(minutes: float, seed: int | None) -> None:
    """Commit to SQLite through two mounts, while servers and mounts are killed and paused.

    The mounts share a database with a rollback journal and one in WAL mode. Each also has a database of its own, whose
    writer never reconnects. All writers get signals, and every third fault stops the whole cluster for longer than a
    lease. The run fails if a writer doesn't carry on, or if a database is damaged, lacks an acknowledged commit, or has
    let two commits see the same state.
    """
    isolate()
    seed = random.randrange(1 << 32) if seed is None else seed
    messages.print(f"3 servers, 2 mounts, seed {seed}", style="dim")
    with temporary_directory() as directory, readable_errors():
        verdicts = torture_databases(directory / "run", minutes * 60, random.Random(seed), messages.print)
    for verdict in verdicts:
        print(verdict)
    sys.exit(Exit.OK if all(verdict.is_good for verdict in verdicts) else Exit.FAILED)


# ------------------------------------------------------------------------------------------ namespaces and files


def isolate() -> None:
    """Continue in namespaces of our own, if possible: run this program again inside, and exit when it has ended."""
    # Scripts start background jobs with SIGINT ignored. The handlers below turn other signals into SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if namespaces.is_isolated():
        try:
            namespaces.set_up_inside()
        except OSError as error:
            fail(str(error), Exit.FAILED)
        signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
        signal.signal(signal.SIGHUP, lambda *_: signal.raise_signal(signal.SIGINT))
        return
    remove_leftovers()
    if namespaces.can_isolate():
        sys.exit(namespaces.run_isolated([*module_command("lab.cli.torture"), *sys.argv[1:]]))
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))


@contextmanager
def temporary_directory() -> Iterator[Path]:
    """Make a directory for a ``with`` block. Its name has the id of the process that the user has started."""
    owner = os.environ.get(namespaces.INSIDE_VARIABLE, os.getpid())
    with tempfile.TemporaryDirectory(prefix=f"{_PREFIX}{owner}-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        _mark_of(directory).touch()
        (directory / "run").mkdir()
        yield directory


def _mark_of(directory: Path) -> Path:
    """Return the file that proves a directory to be temporary. It doesn't fit a copy that has another name."""
    return directory / f"{directory.name}.temporary"


def remove_leftovers() -> None:
    """Remove what killed runs have left in the directory for temporary files, and report it."""
    for directory in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*-*"):
        owner = directory.name.removeprefix(_PREFIX).partition("-")[0]
        if not os.path.exists(_mark_of(directory)):
            continue
        if not owner.isdigit() or Path("/proc", owner).exists() or directory.stat().st_uid != os.geteuid():
            continue
        pids = [file.read_text().strip() for file in directory.glob("run/disks/*/server-*/pid")]
        still = [pid for pid in pids if pid and Path("/proc", pid).exists()]
        if still and not namespaces.can_isolate():  # With namespaces, the kernel has ended them; the ids are reused.
            messages.print(
                f"left over by a run that was killed: {directory}, perhaps with processes {still}", markup=False
            )
            continue
        messages.print(f"left over by a run that was killed, and removed: {directory}", style="yellow", markup=False)
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def readable_errors() -> Iterator[None]:
    """Report failures outside of this program in one line, and exit; exit quietly after ^C."""
    interrupted = False
    error: BaseException | None = None
    try:
        yield
    except* KeyboardInterrupt:
        interrupted = True
    except* (NotReady, OSError) as group:
        error = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
    # An exception raised within `except*` would be wrapped in a group.
    if interrupted:
        messages.print("interrupted")
        sys.exit(Exit.INTERRUPTED)
    if error is not None:
        fail(explain(error) if isinstance(error, OSError) else str(error), Exit.FAILED)


# ------------------------------------------------------------------------------------------ output


class Display:
    """A live display on a terminal, for a ``with`` block."""

    def __init__(self) -> None:
        self._live = Live(console=messages, refresh_per_second=5, transient=True)

    def __enter__(self) -> Self:
        """Start the display."""
        if messages.is_terminal:
            self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Remove the display."""
        if messages.is_terminal:
            self._live.stop()


class Screen(Display):
    """Shows the progress of a run: on a terminal as a live table, otherwise as a line every few seconds."""

    def __init__(self, seconds: float, faults: int) -> None:
        super().__init__()
        self._seconds = seconds
        self._faults = faults
        self._plain_at = 0.0
        self._phase = ""

    def phase(self, text: str) -> None:
        """See Watcher."""
        self._phase = text
        if messages.is_terminal:
            self._live.update(text)
        else:
            messages.print(f"{text} ...", style="dim")

    def progress(self, run: Run, record: Record, leader: int | None) -> None:
        """See Watcher."""
        seconds = run.now_us() / 1e6
        done = len(run.fault_results)
        rows = [
            ("time", f"{seconds:.0f} of {self._seconds:.0f} s"),
            ("operations", f"{record.answered:,} ({record.answered / max(seconds, 0.1):,.0f}/s)"),
            ("unknown outcomes", f"{record.unknown:,}"),
            ("leader", f"server {leader}" if leader else "none"),
            ("faults", f"{done} of {self._faults} over"),
        ]
        failed = sum(not result.succeeded for result in run.fault_results)
        if failed:
            rows.append(("", f"{failed} failed"))
        if messages.is_terminal:
            rows += [("now", str(fault)) for fault in run.under_way.values()]
            table = Table(show_header=False, box=None)
            for row in rows:
                table.add_row(*row)
            self._live.update(table)
        elif time.monotonic() >= self._plain_at:
            self._plain_at = time.monotonic() + PLAIN_EVERY_SECONDS
            messages.print("; ".join(f"{name} {value}".strip() for name, value in rows), style="dim", highlight=False)


class Counting(Display):
    """Shows the number of failovers so far."""

    def __init__(self, times: int) -> None:
        super().__init__()
        self._times = times

    def __call__(self, done: int, time_us: int) -> None:
        """Show one more failover."""
        text = f"{done} of {self._times}: {time_us / 1e6:.3f} s"
        if messages.is_terminal:
            self._live.update(text)
        elif done % 20 == 0:
            messages.print(text, style="dim", highlight=False)


def show(report: Report, replay: str, artifacts: Path | None) -> None:
    """Print the report of a run."""
    console = Console()
    faults = Table("fault", "", "planned", "happened", title="faults", box=None)
    for kind, variant, planned, happened in report.fault_counts:
        faults.add_row(kind, variant, str(planned), str(happened), style="red" if happened < planned else "")
    operations = Table("operation", "outcome", "times", title="operations", box=None)
    for (kind, outcome), times in sorted(report.record.counts.items()):
        operations.add_row(kind, outcome, f"{times:,}")
    for table in (faults, operations):
        for column in table.columns[2:]:
            column.justify = "right"
        console.print(table)
    judgement = report.judgement
    load = report.load
    servers = ", ".join(f"{count:,}" for _, count in sorted(load.by_server.items()))
    for line in report.skipped:
        console.print(f"left out: {line}", markup=False)
    console.print(f"{load.answered:,} operations in {load.seconds:.0f} s: {load.rate:.0f}/s", highlight=False)
    console.print(f"answered by server: {servers}", highlight=False)
    console.print(
        f"history: {judgement.verdict.value}, {judgement.operations:,} operations on {judgement.files:,} files, "
        f"judged in {report.judged_in_seconds:.1f} s",
        highlight=False,
    )
    if report.state_hash:
        console.print(f"all servers agree: state {report.state_hash}", highlight=False)
    findings = list(report.findings())
    for finding in findings[:FINDINGS_SHOWN_MAX]:
        console.print(finding, style="red", markup=False, highlight=False)
    if len(findings) > FINDINGS_SHOWN_MAX:
        console.print(f"and {len(findings) - FINDINGS_SHOWN_MAX} lines more in findings.txt", style="red")
    if artifacts is not None:
        console.print(f"kept in {artifacts}", highlight=False, markup=False)
    console.print(f"again: {replay}", highlight=False, soft_wrap=True)
    console.print("all is well" if report.is_good else "FAILED", style="green" if report.is_good else "bold red")


def show_failovers(failovers: Failovers) -> None:
    """Print the percentiles of a measurement."""
    figures = ", ".join(f"p{percent} {failovers.percentile_us(percent) / 1e6:.3f} s" for percent in (50, 90, 99))
    print(f"{len(failovers.times_us)} fail-overs: {figures}, max {max(failovers.times_us) / 1e6:.3f} s")
    print(f"{failovers.unknown} writes of unknown outcome, {failovers.lost} acknowledged ones lost")


if __name__ == "__main__":
    main(prog_name="bin/torture")
