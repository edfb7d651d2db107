"""``bin/fs leader``: show which server leads, or let another one lead."""

from __future__ import annotations

import time
from typing import Final

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.admin.delegation import valid_everywhere
from fileserver.cli.fs_commands.admin.members import NO_LEADER, servers_of
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.client import BadRequestError, DeniedError, OutcomeUnknownError
from fileserver.client.operating.members import Members
from fileserver.host.process.exit_status import Exit
from fileserver.model.admin import LEADER, MoveLeader
from fileserver.model.health.status import ServerStatus

POLL_SECONDS: Final = 0.05
REPEAT_SECONDS: Final = 1.0
"""A leader abandons a handover after an election timeout, so the request is repeated."""


@click.command()
@click.option(
    "--to",
    type=click.IntRange(1),
    metavar="ID",
    help="Transfer leadership to this server, and wait until it takes over.",
)
@JSON
@click.pass_obj
def leader(cluster: ClusterAccess, to: int | None, as_json: bool) -> None:
    """Show the leader's id and address, or transfer leadership.

    Every change passes through the leader. Transfer leadership before doing maintenance on its machine. Clients notice
    at most a short pause.
    """
    if to is not None:
        cluster.act_as_admin()
    with cluster.connected(signs_in=to is not None) as client:
        status = ServerStatus.parse(client.status())
        if to is not None:
            with valid_everywhere(cluster, client) as auth, Members(cluster.client_with(auth), status) as members:
                status = _move(members, to, cluster.timeout_seconds)
        leading = servers_of(status).get(status.leader or 0)
        if leading is None:
            fail(NO_LEADER, Exit.NOT_APPLIED)
        if as_json:
            print_json(id=leading.id, client=leading.client)
        else:
            print(leading.id, leading.client)


def _move(members: Members, to: int, timeout_seconds: float) -> ServerStatus:
    """Return a status in which the server leads."""
    deadline = time.monotonic() + timeout_seconds
    ask_again_at = 0.0
    while (status := ServerStatus.parse(members.client.status())).leader != to:
        if time.monotonic() > deadline:
            why = f"server {to} doesn't lead after {timeout_seconds:g} s: it may still be catching up"
            fail(why, Exit.NOT_APPLIED)
        if time.monotonic() > ask_again_at:
            try:
                members.call(LEADER, MoveLeader(to))
            except OutcomeUnknownError:
                pass  # The leader hangs, and the next one gets the request.
            except DeniedError:
                raise
            except BadRequestError as error:
                fail(f"the leader stays: {error}", Exit.NOT_APPLIED)
            ask_again_at = time.monotonic() + REPEAT_SECONDS
        time.sleep(POLL_SECONDS)
    return status
