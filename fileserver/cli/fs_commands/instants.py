"""The option ``--at``: an instant of the past, typed as a version, a date or an age."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.spelling import shown
from fileserver.client import Client, FileInfo, Instant, NoSuchFileError, UnknownPastError
from fileserver.client.arguments import check_when
from fileserver.client.history.past import skipping_notes
from fileserver.model.keeping.kept import Unknown
from fileserver.model.names import text_of

_FORMS: Final = (
    "a version, a date such as '2026-05-04 09:00', 2026-05-04T07:00:00Z or @1777878000, or an age such as 90s, 2h or 7d"
)


def parse_when(text: str) -> int | datetime:
    """Return a version, or a date with its time zone. Raises ValueError, which explains the problem."""
    from fileserver.client.history.dates import parse_date  # noqa: PLC0415 - it takes time, and few need it
    from fileserver.client.history.durations import parse_age  # noqa: PLC0415

    if re.fullmatch("0|[1-9][0-9]{0,18}", text):  # No version is printed as 0900.
        return int(text)
    age = parse_age(text)
    if age is not None:
        return check_when(age)
    if text.isdigit() or (date := parse_date(text)) is None:
        raise ValueError(f"{text!r} is not {_FORMS}")
    return date


class _When(click.ParamType[int | datetime]):
    name = "when"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | datetime:
        """Return the version or date; see click."""
        try:
            when = parse_when(value.strip()) if isinstance(value, str) else check_when(value)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)
        if isinstance(when, datetime) and when - datetime.now(UTC) > timedelta(minutes=1):
            warn(f"warning: {when.isoformat(' ')} is still to come, so it means the present; check the date and zone")
        return when


WHEN: Final = _When()
AT: Final = click.option(
    "--at",
    type=WHEN,
    metavar="WHEN",
    is_eager=True,  # --skip-unknown looks at it.
    help="A point in time (see keep): a version, a date such as '2026-05-04 09:00' (local time unless it includes "
    "a time zone), or an age such as 2h.",
)


def _require_at(context: click.Context, _: click.Parameter, skips_unknown: bool) -> bool:
    if skips_unknown and not isinstance(context.params.get("at"), int | datetime):
        raise click.UsageError("--skip-unknown needs --at")
    return skips_unknown


SKIP_UNKNOWN: Final = click.option(
    "--skip-unknown",
    "skips_unknown",
    is_flag=True,
    callback=_require_at,
    help="With --at, report and skip files whose state at that time is unknown.",
)


@contextmanager
def skipped_if_unknown(skips_unknown: bool) -> Iterator[None]:
    """Under ``--skip-unknown``, end the block with a note if nothing of its file or folder is known."""
    try:
        yield
    except UnknownPastError as error:
        if not skips_unknown:
            raise
        warn(shown(f"skipped: {error}", sys.stderr))


def report_skipped(unknown: Unknown) -> None:
    """Name the files that ``--skip-unknown`` leaves alone."""
    for note in skipping_notes(unknown):
        warn(shown(note, sys.stderr))


def announce(instant: Instant) -> None:
    """Say which version and date ``--at`` stands for."""
    warn(f"as of {instant}")


def absence(name: bytes, instant: Instant, what: str = "file or folder") -> NoSuchFileError:
    """Return the error for a name that didn't exist at an instant."""
    return NoSuchFileError(f"there was no such {what} at {instant}: {text_of(name)}")


def file_at(client: Client, name: bytes, at: int | datetime) -> FileInfo:
    """Return a file as it was, and say which instant that is. Raises ClientError."""
    instant = client.instant(name, at)
    try:
        file = client.info(name, at=instant.version)
    except NoSuchFileError:
        raise absence(name, instant, "file") from None
    announce(instant)
    return file
