"""What ``bin/bench`` prints: a progress line, tables and a JSON object."""

from __future__ import annotations

import platform
import sys
import textwrap
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

from rich.console import Console
from rich.table import Table

from lab.bench.load.figures import PERCENTILES, Figures
from lab.bench.load.load import Load
from lab.bench.load.outcome import INTERVAL_US, Outcome, point_of
from lab.bench.results import TextTable
from lab.environment import usable_cores
from lab.pages import write_part

SHOW_EVERY_SECONDS = 0.5
PLAIN_EVERY_SECONDS = 5.0
RECENT_INTERVALS = 10
BUSY_MAX = 0.9
STOLEN_SHOWN_MIN = 0.01
PLAIN_WIDTH = 200
NO_BREAK = "\N{NO-BREAK SPACE}"

messages = Console(stderr=True)


class ProgressLine:
    """Shows how the last second went: on a terminal in one line, otherwise in a new line every few seconds.

    Progress bars of libraries take milliseconds to draw, which would distort the latencies.
    """

    def __init__(self, console: Console, seconds: float = float("inf")) -> None:
        """Show the progress of a measurement of this length."""
        self._is_live = console.is_terminal
        self._stream = console.file if self._is_live else sys.stderr
        self._seconds = seconds
        self._every = SHOW_EVERY_SECONDS if self._is_live else PLAIN_EVERY_SECONDS
        self._next = 0.0 if self._is_live else PLAIN_EVERY_SECONDS

    def __enter__(self) -> ProgressLine:
        """Return this line."""
        return self

    def __exit__(self, *_: object) -> None:
        """Clear the line on a terminal."""
        if self._is_live:
            self._stream.write("\r\x1b[K")
            self._stream.flush()

    def update(self, outcome: Outcome, seconds: float) -> None:
        """Show the outcome so far, ``seconds`` after the beginning of the measurement (negative in the warm-up)."""
        if seconds < 0:
            if self._is_live:
                self._write(f"warming up, {-seconds:.1f} s")
        elif seconds >= self._next:
            self._next = seconds + self._every
            self._write(self._text(outcome, seconds))

    def _text(self, outcome: Outcome, seconds: float) -> str:
        if seconds > self._seconds:
            return f"waiting for the last replies, {seconds - self._seconds:.1f} s"
        recent = outcome.intervals[-RECENT_INTERVALS - 1 : -1]  # The last one has just begun.
        of = f" of {self._seconds:g}" if self._seconds != float("inf") else ""
        if not recent:
            return f"{seconds:.1f}{of} s"
        now = point_of(0, recent, len(recent) * INTERVAL_US)
        absent = f", {outcome.absent:,} clients can't connect" if outcome.absent else ""
        return (
            f"{seconds:.1f}{of} s: {now.per_second:,.0f} op/s, p99 {now.p99_us / 1000:.2f} ms, "
            f"{outcome.errors.total():,} errors{absent}"
        )

    def _write(self, text: str) -> None:
        self._stream.write(f"\r\x1b[K{text}" if self._is_live else f"{text}\n")
        self._stream.flush()


def tell(line: str) -> None:
    """Show what the program is doing now."""
    messages.print(f"{line} ...", style="dim")


def wide_console() -> Console:
    """Return standard output; if it isn't a terminal, it is wide enough for the tables."""
    console = Console()
    return console if console.is_terminal else Console(width=PLAIN_WIDTH)


def show_tables(*text_tables: TextTable) -> None:
    """Print tables. Rows about exceeded limits are red."""
    for text_table in text_tables:
        table = Table(title=text_table.title, box=None)
        for place, name in enumerate(text_table.header):
            table.add_column(name, justify="left" if place < text_table.left else "right")
        for row in text_table.rows:
            table.add_row(*row, style="red" if row[-1].startswith("NOT") else None)
        wide_console().print(table)


def write_measured(page: Path, command: str, parts: Mapping[str, str]) -> None:
    """Write measurements into the parts of a page, each with the command, the date and the machine."""
    machine = f"Python {platform.python_version()}, {usable_cores()} cores"
    for name, text in parts.items():
        write_part(page, name, f"`{command}`, {datetime.now(tz=UTC):%Y-%m-%d}, {machine}:\n\n{text}")


def describe(load: Load) -> str:
    """Describe a load in one line."""
    parts = [
        f"{load.clients} clients",
        f"{load.in_flight} in flight each",
        f"{load.read_percent} % reads",
        f"{load.size_bytes:,} random bytes" if load.sample is None else f"{load.size_bytes:,} bytes of {load.sample}",
        f"{load.files:,} names",
        f"{load.rate:,g} requests due per second" if load.rate is not None else "closed loop",
        f"{len(load.servers)} server{'s' if len(load.servers) > 1 else ''}",
    ]
    return ", ".join(parts)


def in_lines(text: str, width: int) -> str:
    """Break a text after commas into lines of this width, if possible."""
    phrases = text.replace(" ", NO_BREAK).replace(f",{NO_BREAK}", ", ")
    return textwrap.fill(phrases, width, break_long_words=False, break_on_hyphens=False).replace(NO_BREAK, " ")


def to_json(kind: str, load: Load, outcome: Outcome) -> dict[str, object]:
    """Return everything that was measured, and the load, as a JSON object."""
    server_us = outcome.server_us_per_operation()
    busiest_us = outcome.busiest_thread_us_per_operation()
    return {
        "kind": kind,
        "read_percent": load.read_percent,
        "clients": load.clients,
        "pipeline": load.in_flight,
        "rate": load.rate,
        "size_bytes": load.size_bytes,
        "contents": None if load.sample is None else str(load.sample),
        "files": load.files,
        "servers": [str(address) for address in load.servers],
        "warm_seconds": load.warm_seconds,
        "seconds": round(outcome.seconds, 3),
        "errors": dict(outcome.errors),
        "absent": outcome.absent,
        "unsent": outcome.unsent,
        "longest_gap_us": outcome.longest_gap_us,
        "server_cpu_us_per_operation": None if server_us is None else round(server_us, 2),
        "busiest_thread_cpu_us_per_operation": None if busiest_us is None else round(busiest_us, 2),
        "generator_cpu_us_per_operation": round(outcome.generator_us_per_operation(), 2),
        "stolen_share": round(outcome.stolen_share, 4),
        "total": outcome.figures().to_json(),
        "results": {name: figures.to_json() for name, figures in outcome.figures_by_kind().items()},
        "series": [point.to_json() for point in outcome.points()],
    }


def show(kind: str, load: Load, outcome: Outcome) -> None:
    """Print a table with a row for each kind of operation, then remarks and errors."""
    console = wide_console()
    names = [f"p{percent:g} ms" for percent in PERCENTILES]
    table = Table("", "operations", "per second", *names, "max ms", box=None)
    for column in table.columns[1:]:
        column.justify = "right"
    rows = outcome.figures_by_kind()
    if len(rows) > 1:
        rows["all"] = outcome.figures()
    for name, figures in rows.items():
        table.add_row(name, *cells(figures))
    table.title = in_lines(f"{kind}: {describe(load)}", console.measure(table).maximum)
    console.print(table)
    for line in remarks(load, outcome):
        console.print(line, highlight=False, markup=False)
    for what, count in outcome.errors.items():
        console.print(f"{count:,} x {what}", style="red", markup=False)


def cells(figures: Figures) -> list[str]:
    """Return a row of the table, with latencies in milliseconds."""
    latencies = [f"{value / 1000:.2f}" for value in (*figures.percentiles_us.values(), figures.max_us)]
    return [f"{figures.operations:,}", f"{figures.per_second:,.0f}", *latencies]


def remarks(load: Load, outcome: Outcome) -> list[str]:
    """Return what doesn't fit into the table."""
    lines = []
    if outcome.absent == load.clients:
        lines.append("NO server could be reached at the end")
    elif outcome.absent:
        lines.append(f"NOT all clients were connected at the end: {outcome.absent:,} found no server")
    server_us = outcome.server_us_per_operation()
    if server_us is not None:
        lines.append(f"CPU time of all servers: {server_us:.1f} us per operation")
    busiest_us = outcome.busiest_thread_us_per_operation()
    if busiest_us is not None:
        share = busiest_us * outcome.operations / 1e6 / outcome.seconds
        lines.append(f"CPU time of their busiest thread: {busiest_us:.1f} us per operation, {share:.0%} of a core")
    if not outcome.operations:
        return [*lines, "no request was successful"]
    own_us = outcome.generator_us_per_operation()
    busy = outcome.generator_cpu_us / 1e6 / outcome.seconds
    lines.append(f"CPU time of this program: {own_us:.1f} us per operation, {busy:.0%} of a core")
    if busy > BUSY_MAX:
        lines.append("this program may limit the throughput: run several of them at once, with --keep, to find out")
    if outcome.stolen_share >= STOLEN_SHOWN_MIN:
        lines.append(f"other virtual machines took {outcome.stolen_share:.0%} of this machine's CPU time (steal)")
    if load.rate is not None:
        reached = outcome.figures().per_second
        lines.append(f"rate: {load.rate:,g} requests per second were due, {reached:,.0f} were answered")
        if outcome.unsent:
            lines.append(f"rate NOT reached: {outcome.unsent:,} requests were due but not sent, as no client was free")
    return lines
