"""The tables of ``bin/fs top``."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

from rich.cells import cell_len, set_cell_size

from fileserver.cli.terminal import visible
from fileserver.cli.units import short_size
from fileserver.host.monitoring.top import Fields

_Columns: TypeAlias = Mapping[str, Callable[[Fields], str]]


def _rate(rate: float) -> str:
    return f"{rate:.1f}" if 0 < rate < 10 else f"{rate:.0f}"


def _user(row: Fields) -> str:
    """Return the user, or in parentheses the name that a client has given itself."""
    return row["user"] or (f"({row['name']})" if row["name"] else "-")


_TABLES: Final[Mapping[str, _Columns]] = {
    "clients": {
        "user": _user,
        "address": lambda row: row["address"] or "-",
        "protocol": lambda row: row["protocol"] or "-",
        "requests/s": lambda row: _rate(row["requests_per_second"]),
        "bytes/s": lambda row: short_size(round(row["bytes_per_second"])),
        "refused/s": lambda row: _rate(row["refusals_per_second"]),
        "servers": lambda row: ",".join(map(str, row["servers"])),
        "watches": lambda row: str(row["watches"]),
        "mounts": lambda row: str(row["mounts"]),
        "locks": lambda row: str(row["locks"]),
    },
    "locks": {
        "user": _user,
        "address": lambda row: row["address"] or "-",
        "lock": lambda row: row["mode"],
        "wanted": lambda row: "yes" if row["is_wanted"] else "no",
        "lease": lambda row: f"{row['expires_in']:.0f} s",
        "file": lambda row: row["path"],
    },
    "folders": {
        "requests/s": lambda row: _rate(row["requests_per_second"]),
        "folder": lambda row: row["folder"] or "(top level)",
    },
}
_NUMBERS: Final = frozenset({"requests/s", "bytes/s", "refused/s", "watches", "mounts", "locks", "lease"})
_ROWS_BESIDE_CLIENTS: Final = 10


def screen_of(picture: Fields, only: str | None, size: os.terminal_size | None, notes: Sequence[str] = ()) -> list[str]:
    """Return the lines for what `combine` has returned.

    With a size they fit into it, and begin with the missing servers and the notes.
    """
    names = [only] if only else [name for name in _TABLES if name == "clients" or picture[name]]
    first_rows_max = len(picture[only or "clients"])
    other_rows_max = _ROWS_BESIDE_CLIENTS
    lines = []
    if size is not None:
        lines = [visible(f"server {each['server']} is left out: {each['why']}") for each in picture["missing"]]
        lines += notes
        free_lines = size.lines - len(lines) - 3 * len(names)  # Each table has titles, a remainder and a gap.
        other_rows_max = min(_ROWS_BESIDE_CLIENTS, max(free_lines // 4, 1))
        other_rows = sum(min(len(picture[name]), other_rows_max) for name in names[1:])
        first_rows_max = max(free_lines - other_rows, 1)
    for name in names:
        rows_max = first_rows_max if name == names[0] else other_rows_max
        lines += [*_table(_TABLES[name], picture[name], rows_max), ""]
    lines.pop()
    if size is None:
        return lines
    # A line that wraps would scroll the first ones away.
    return [set_cell_size(line, min(cell_len(line), size.columns)) for line in lines[: size.lines]]


def _table(columns: _Columns, rows: Sequence[Fields], rows_max: int) -> Iterator[str]:
    cells = [[*columns], *([visible(cell_of(row)) for cell_of in columns.values()] for row in rows[:rows_max])]
    widths = [max(map(cell_len, column)) for column in zip(*cells, strict=True)]
    for line in cells:
        gaps = [" " * (width - cell_len(cell)) for cell, width in zip(line, widths, strict=True)]
        padded = zip(columns, line, gaps, strict=True)
        yield "  ".join(gap + cell if title in _NUMBERS else cell + gap for title, cell, gap in padded).rstrip()
    if len(rows) > rows_max:
        yield f"and {len(rows) - rows_max} more"
