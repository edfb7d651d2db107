"""``bin/bench``: put load on a cluster, and show throughput and latencies as a table, JSON or a picture."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import click

from fileserver.cli.common import (
    CONTEXT_SETTINGS,
    AddressList,
    FiniteRange,
    Program,
    check_directory,
    ended_as_by_interrupt,
    fail,
)
from fileserver.client import ClientError
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.launcher import NotReady
from lab.bench import plot
from lab.bench.cpu import ProcessGone
from lab.bench.load import generator
from lab.bench.load.cleanup import delete_files
from lab.bench.load.clients import connect_all
from lab.bench.load.contents import EmptySample, read_sample
from lab.bench.load.load import READ_PERCENT_MIXED, Load
from lab.bench.load.outcome import Outcome
from lab.bench.local import local_servers, temporary_directory
from lab.cli.bench_disk import disk
from lab.cli.bench_distance import distance
from lab.cli.bench_large_files import large_files
from lab.cli.bench_mount import mount
from lab.cli.bench_output import ProgressLine, describe, messages, show, tell, to_json
from lab.cli.bench_recommended import recommended
from lab.cli.bench_suite import suite
from lab.cli.bench_uploads import uploads
from lab.cli.output_files import check_writable

PROGRAM = "bin/bench"
DEFAULT_NODES = 5
_OTHERS = {
    "suite": suite,
    "recommended": recommended,
    "disk": disk,
    "distance": distance,
    "large-files": large_files,
    "uploads": uploads,
    "mount": mount,
}
_READ_PERCENTS = {"write": 0, "read": 100, "mixed": READ_PERCENT_MIXED}


def main(arguments: Sequence[str] | None = None, prog_name: str | None = None) -> None:
    """Run the subcommand that the first argument names; without one, measure one load."""
    arguments = sys.argv[1:] if arguments is None else arguments
    name = prog_name or Path(sys.argv[0]).name
    with ended_as_by_interrupt(), readable_errors():  # Signals raise an exception, so our own cluster is stopped.
        if arguments and arguments[0] in _OTHERS:
            _OTHERS[arguments[0]].main(list(arguments[1:]), prog_name=f"{name} {arguments[0]}")
        else:
            measure_one.main(list(arguments), prog_name=name)


@contextmanager
def readable_errors() -> Iterator[None]:
    """Report failures outside of this program in one line, and exit."""
    try:
        yield
    except (NotReady, ProcessGone) as error:
        fail(str(error), Exit.FAILED)


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.argument("kind", type=click.Choice(list(_READ_PERCENTS)), required=False)
@click.option(
    "--read-percent",
    type=click.IntRange(0, 100),
    help=f"Percentage of reads in a mixed load.  [default: {READ_PERCENT_MIXED}]",
)
@click.option("--clients", type=click.IntRange(1, 100_000), default=64, show_default=True, help="Number of clients.")
@click.option(
    "--pipeline",
    type=click.IntRange(1, 10_000),
    default=1,
    show_default=True,
    help="Requests that each client has in flight; with --rate, at most.",
)
@click.option(
    "--rate",
    type=FiniteRange(min=0, min_open=True, max=10_000_000),
    metavar="PER_SECOND",
    help="Open loop: this many requests become due per second, whether or not earlier ones were answered. Latencies "
    "count from when a request is due.",
)
@click.option("--size", type=click.IntRange(0, 1 << 26), default=256, show_default=True, help="Bytes in each file.")
@click.option(
    "--contents",
    "sample",
    type=click.Path(path_type=Path, exists=True),
    metavar="PATH",
    help="Write pieces of this file, or of the files in this directory, instead of random bytes. Servers compress what "
    "they send each other, so use files like yours.",
)
@click.option("--files", type=click.IntRange(1, 10_000_000), default=10_000, show_default=True, help="Number of files.")
@click.option(
    "--warm",
    type=FiniteRange(min=0),
    default=1.0,
    show_default=True,
    help="Seconds under load before measuring; only errors count.",
)
@click.option("--secs", type=FiniteRange(min=0.1), default=10.0, show_default=True, help="Seconds to measure.")
@click.option(
    "--servers",
    type=AddressList(),
    metavar="HOST:PORT,...",
    help="Servers to spread the clients over.  [default: a cluster that is started on this machine]",
)
@click.option("--nodes", type=click.IntRange(1, 100), help=f"Servers of that cluster.  [default: {DEFAULT_NODES}]")
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Where that cluster keeps its data, which isn't removed. Its parent must exist. The disk makes a difference. "
    " [default: a temporary directory]",
)
@click.option(
    "--keep",
    is_flag=True,
    help="Don't delete the files from the cluster that --servers names. Several runs at once need this, because they "
    "share the files.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object instead of a table.")
@click.option("--json-file", type=click.Path(path_type=Path, dir_okay=False), help="Write the JSON object to a file.")
@click.option(
    "--plot",
    "picture",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE.svg",
    help="Draw throughput and latency over time.",
)
def measure_one(
    kind: str | None,
    read_percent: int | None,
    clients: int,
    pipeline: int,
    rate: float | None,
    size: int,
    sample: Path | None,
    files: int,
    warm: float,
    secs: float,
    servers: tuple[Address, ...] | None,
    nodes: int | None,
    directory: Path | None,
    keep: bool,
    as_json: bool,
    json_file: Path | None,
    picture: Path | None,
) -> None:
    """Measure the throughput and latencies of a cluster. KIND is write (the default), read or mixed.

    Without --rate (closed loop), each client sends its next request as soon as it gets a reply. A latency is the time
    from sending a request to having its whole reply.

    With --rate (open loop), requests become due at fixed times, and the next free client sends them. Up to --clients
    times --pipeline requests can be in flight. A latency is the time since the request was due, including the wait for
    a free client, as in wrk2. So a server that stalls is charged for every request that it delayed (no coordinated
    omission).

    A lost connection counts as an error. The client connects again, to another server if necessary.

    The files are named bench/0, bench/1 and so on. They are written first if the load has reads, and deleted at the
    end, even after ^C, unless --keep is given. The exit status is 1 if there were errors.

    You can give a command instead of KIND: "suite" measures many loads, "recommended" a cluster with TLS, a user and
    rules, "disk" the disk alone, "large-files" more content than fits in memory, "distance" latency across zones and
    regions, "uploads" S3 uploads and the lock renewals beside them, and "mount" programs that use a mount. See
    bin/bench suite --help and so on.
    """
    kind = kind or ("write" if read_percent is None else "mixed")
    if read_percent is not None and kind != "mixed":
        raise click.UsageError(f"--read-percent is for mixed loads, not for {kind}")
    if servers is not None and not servers:
        raise click.UsageError("--servers names no server")
    if servers and (nodes is not None or directory is not None):
        raise click.UsageError("--nodes and --dir are for a cluster that bin/bench starts, not for --servers")
    check_sample(sample)
    check_directory(directory, mode=0o700, parents=False)  # A mistyped path could be on another disk.
    check_writable(json_file, picture)
    load = Load(
        servers=servers or (),
        read_percent=_READ_PERCENTS[kind] if read_percent is None else read_percent,
        clients=clients,
        in_flight=pipeline,
        rate=rate,
        size_bytes=size,
        sample=sample,
        files=files,
        warm_seconds=warm,
        seconds=secs,
    )
    if servers:
        outcome = measure(load, ()) if keep else measure_and_clean(load)
    else:
        load, outcome = measure_own_cluster(load, nodes or DEFAULT_NODES, directory)
    document = json.dumps(to_json(kind, load, outcome), indent=1)
    if as_json:
        print(document)
    else:
        show(kind, load, outcome)
    if json_file is not None:
        json_file.write_text(document + "\n", encoding="utf-8")
    if picture is not None:
        picture.write_text(plot.draw(outcome.points(), f"bench {kind}", describe(load)), encoding="utf-8")
    sys.exit(Exit.FAILED if outcome.errors or not outcome.operations else Exit.OK)


def check_sample(sample: Path | None) -> None:
    """Report at once that a sample can't be used."""
    if sample is not None:
        try:
            read_sample(sample)
        except (EmptySample, OSError) as error:
            raise click.UsageError(f"--contents: {error}") from error


def measure_own_cluster(load: Load, nodes: int, directory: Path | None) -> tuple[Load, Outcome]:
    """Measure a cluster that runs only for this; return the load with its addresses, and the outcome."""
    with ExitStack() as stack:
        if directory is None:
            directory = stack.enter_context(temporary_directory()) / "data"
        tell(f"starting {nodes} servers")
        with local_servers(nodes, directory) as cluster:
            load = load.at(cluster.addresses)
            return load, measure(load, cluster.pids)


def measure_and_clean(load: Load) -> Outcome:
    """Measure a running cluster, and delete the load's files from it."""
    for client in connect_all(load.servers, len(load.servers)):  # If this fails, there is nothing to delete.
        client.socket.close()
    try:
        return measure(load, ())
    finally:
        with suppress(OSError):  # Delete the files even if the terminal was closed.
            tell("deleting the files")
        try:
            if left := delete_files(load):
                messages.print(f"{left:,} files in {load.folder}/ couldn't be deleted", style="red")
        except ClientError as error:
            messages.print(f"files may be left in {load.folder}/: {error}", style="red", markup=False)


def measure(load: Load, pids: Sequence[int]) -> Outcome:
    """Write the files if the load has reads, then measure, and show the progress."""
    if load.read_percent:
        tell(f"writing {load.files:,} files")
        with ProgressLine(messages) as line:
            filled = generator.fill(load, line.update)
        if filled.errors:
            what, count = filled.errors.most_common(1)[0]
            fail(f"the files couldn't be written: {count:,} x {what}", Exit.FAILED)
    with ProgressLine(messages, load.seconds) as line:
        return generator.run(load, line.update, pids)


if __name__ == "__main__":
    main(prog_name=PROGRAM)
