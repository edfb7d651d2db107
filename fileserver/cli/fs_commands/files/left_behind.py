"""Tell the user of ``bin/fs mv`` which settings stay with a folder's old name."""

from __future__ import annotations

import sys
import time
from collections.abc import Awaitable, Sequence
from typing import Final

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.terminal import is_terminal, one_line
from fileserver.client import BadRequestError, Client, ClientError
from fileserver.client.access.left_behind import LeftBehind, Move, find_left_behind
from fileserver.client.session import Reply, Session, run
from fileserver.protocol.requests import Request

_CHECK_SECONDS: Final = 5.0
_SHOWN_MAX: Final = 20


class _HurriedSession:
    """A session whose requests share one deadline."""

    def __init__(self, session: Session, seconds: float) -> None:
        self._session: Final = session
        self._deadline: Final = time.monotonic() + seconds

    def call(self, request: Request, /) -> Awaitable[Reply]:
        """See `Session.call`."""
        return self._session.call(request, max(self._deadline - time.monotonic(), 0))

    def sleep(self, seconds: float, /) -> Awaitable[None]:
        """See `Session.sleep`."""
        return self._session.sleep(seconds)


def announce_left_behind(client: Client, moves: Sequence[tuple[bytes, bytes]], *, is_dry_run: bool) -> None:
    """Name the settings that folders would leave behind. On a terminal, exit unless the user accepts that."""
    # A script that captures the output may have inherited a terminal as its input, where nobody would see the question.
    asks = is_terminal(sys.stdin) and is_terminal(sys.stderr) and not is_dry_run
    # Nobody reads a script's warning in time, so it mustn't hold up the move.
    session = client.session if asks else _HurriedSession(client.session, _CHECK_SECONDS)
    try:
        found = run(find_left_behind(session, [Move(*each) for each in moves]))
    except BadRequestError:
        return  # The server is too old to tell, or the move is about to be denied too.
    except ClientError as error:
        warn(f"warning: can't check which settings stay with the old name: {error}")
        return
    if not found.settings:
        return
    _warn(found)
    if asks and not click.confirm("Move anyway?", err=True):
        fail("nothing was moved")


def _warn(found: LeftBehind) -> None:
    lines = [one_line(setting.text, sys.stderr) for setting in found.settings[:_SHOWN_MAX]]
    if omitted := len(found.settings) - len(lines):
        lines.append(f"and {omitted:,} more")
    if not found.is_complete:
        lines.append("and possibly others that only an admin can see")
    warn("warning: settings don't move with a folder, so these won't apply under the new name:")
    for line in lines:
        click.echo(f"  {line}", err=True)
