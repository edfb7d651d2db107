"""The table of ``bin/fs status``. Servers are shown by the address that the user has given, if any."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from operator import attrgetter

from rich.console import Console
from rich.text import Text

from fileserver.cli.terminal import visible
from fileserver.cli.units import short_size
from fileserver.client.operating.survey import Row
from fileserver.host.process.programs import advice_as_typed
from fileserver.model.health.problems import CRITICAL, problems_of, roughly
from fileserver.model.health.status import COLUMNS, HIDDEN, ServerStatus

_KEPT_LONGEST = ("release", "free_disk", "free_memory", "applied", "files", "bytes", "version", "term", "leader")
"""The order in which columns stay on a narrow terminal. Those that aren't listed are left out first."""
_ALWAYS_SHOWN = ("server", "id", "role")
_TEXT_COLUMNS = frozenset({"server", "role"})
_GAP = "  "


class TableOutput(Console):
    """Standard output, with colours on a terminal."""

    def on_broken_pipe(self) -> None:
        """Let `FileClient` handle the error. Rich would end the program with status 1."""
        raise BrokenPipeError


def table(rows: Sequence[Row], width: float) -> list[Text]:
    """Format the rows with as many columns as fit into the width. The reasons of silent servers are never cut."""
    cells = [{name: name for name in ("server", *COLUMNS)}, *map(_cells, rows)]
    widths = {name: max(len(each.get(name, "")) for each in cells) for name in cells[0]}
    by_importance = [name for name in dict.fromkeys((*_KEPT_LONGEST, *COLUMNS)) if name not in _ALWAYS_SHOWN]
    for name in reversed(by_importance):
        if sum(widths.values()) + len(_GAP) * (len(widths) - 1) <= width:
            break
        del widths[name]
    header, *lines = (
        _GAP.join(
            each[name].ljust(wide) if name in _TEXT_COLUMNS else each[name].rjust(wide)
            for name, wide in widths.items()
            if name in each
        )
        for each in cells
    )
    texts = [Text(header, "bold")]
    for row, line in zip(rows, lines, strict=True):
        why = visible(advice_as_typed(str(row.status)))
        texts.append(Text(line) if row.answers else Text(f"{line}{_GAP}{why}", "red"))
    problems = dict.fromkeys(
        each for row in rows if not isinstance(row.status, str) for each in problems_of(row.status)
    )
    return [
        *texts,
        *map(Text, _summary(rows)),
        *(
            Text(visible(advice_as_typed(str(each))), "red" if each.severity == CRITICAL else "yellow")
            for each in problems
        ),
    ]


def _summary(rows: Sequence[Row]) -> Iterator[str]:
    """Yield the kept versions, the safety net, the last backup, standbys and webhooks, from the newest status."""
    statuses = [row.status for row in rows if not isinstance(row.status, str)]
    newest = max(statuses, key=lambda status: status.applied_index, default=ServerStatus())
    space = newest.space
    if versions := space.kept_versions:
        yield f"kept versions: {versions}, with {space.kept_bytes} bytes"
    if (net := newest.safety_net) and net.versions:
        yield f"versions in the safety net: {net.versions}, with {net.bytes} bytes"
    elif net and net.days and not net.since:
        yield "the safety net is paused, because a server has no disk space to spare"
    if newest.last_backup and newest.date:
        made = datetime.fromisoformat(newest.last_backup)
        age = datetime.fromisoformat(newest.date) - made  # This machine's clock may be wrong.
        yield f"last backup: {roughly(age.total_seconds())} ago, at {made:%Y-%m-%d %H:%M:%S} UTC"
    for standby in newest.standbys:
        state = "first copy incomplete"
        if standby.behind_seconds is not None:
            state = f"{roughly(standby.behind_seconds)} behind, at version {standby.version}"
        yield visible(f"standby {standby.address}: {state}")
    for webhook in newest.webhooks:
        subject = webhook.id if webhook.prefix == HIDDEN else f"{webhook.id} for {webhook.prefix}"
        yield visible(f"webhook {subject}: {roughly(webhook.behind_seconds)} behind, at version {webhook.version}")


def _cells(row: Row) -> dict[str, str]:
    """Return the texts of a row by column; only the first two if the server doesn't answer."""
    if isinstance(row.status, str):
        return {"server": str(row.address), "id": _shown(row.server_id)}
    cells = {"server": str(row.address)}
    for title, field in COLUMNS.items():
        value = attrgetter(field)(row.status)
        if value is not None and field.endswith("_bytes"):
            value = short_size(max(value, 0))
        cells[title] = _shown(value)
    return cells


def _shown(value: object) -> str:
    return "-" if value is None else visible(str(value))
