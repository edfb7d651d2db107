"""``bin/fs top``: show who uses the cluster, and how much."""

from __future__ import annotations

import shutil
import sys
import time
from contextlib import ExitStack, suppress
from typing import Final

import click

from fileserver.cli.common import ended_as_by_interrupt, warn
from fileserver.cli.fs_commands.admin.top_table import screen_of
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.terminal import is_terminal, visible
from fileserver.cli.units import Duration
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.operating.members import Members
from fileserver.client.session import expect, run
from fileserver.host.monitoring.top import Fields, combine, is_active
from fileserver.model.admin import Top
from fileserver.model.answers import Status
from fileserver.model.health.status import ServerStatus

ANSWER_SECONDS: Final = 3.0
MANY_CONNECTIONS: Final = 100
"""A client with this many is pointed out even if it is idle, since it may be leaking them."""
_HOME: Final = "\x1b[H\x1b[J"


@click.command()
@click.option("--once", is_flag=True, help="Print once and exit. This is the default if the output isn't a terminal.")
@click.option(
    "--interval",
    type=Duration(min=0.1),
    metavar="TIME",
    help="Refresh this often, even if the output isn't a terminal.  [default: 2 s]",
)
@click.option("--all", "with_idle", is_flag=True, help="Also show idle clients.")
@click.option(
    "--only",
    type=click.Choice(["clients", "folders", "locks"]),
    help="Show only this table. With --json, the default is clients.",
)
@JSON
@click.pass_obj
def top(
    cluster: ClusterAccess, once: bool, interval: float | None, with_idle: bool, only: str | None, as_json: bool
) -> None:
    """Show the busiest clients and folders, and who holds locks.

    The figures cover all servers and protocols. Rates are averaged over the last ten seconds. You must be an admin of
    all files.
    """
    is_live = is_terminal(sys.stdout) and not (once or as_json)
    repeats = not once and (is_live or interval is not None)
    cluster.follow_rotations()
    cluster.act_as_admin()
    with suppress(KeyboardInterrupt), ended_as_by_interrupt(), cluster.connected() as client, ExitStack() as stack:
        members = _members(cluster, client, stack)
        while True:
            picture = _ask(members)
            notes = _notes(picture)
            if not with_idle:
                picture["clients"] = [*filter(is_active, picture["clients"])]
            if is_live:
                size = shutil.get_terminal_size()
                print(_HOME + "\n".join(screen_of(picture, only, size, notes)), end="")
            else:
                for each in picture["missing"]:
                    warn(f"server {each['server']} is left out: {each['why']}")
                for note in notes:
                    warn(note)
                if as_json:
                    for line in picture[only or "clients"]:
                        print_json(**line)
                else:
                    print("\n".join(screen_of(picture, only, None)))
            sys.stdout.flush()
            if not repeats:
                return
            time.sleep(interval or 2)


def _notes(picture: Fields) -> list[str]:
    """Name the client that holds the most connections, if they are suspiciously many."""
    client = max(picture["clients"], key=lambda each: each["connections"], default=None)
    if client is None or client["connections"] < MANY_CONNECTIONS:
        return []
    who = client["user"] or client["name"] or "a client"
    return [visible(f"{who} at {client['address']} holds {client['connections']:,} {client['protocol']} connections")]


def _members(cluster: ClusterAccess, client: Client, stack: ExitStack) -> Members:
    """Return connections that stay open, so that each refresh needn't sign in again."""
    status = ServerStatus.parse(client.status())
    asker = cluster.client_with(cluster.auth(), *status.addresses.values())
    for each in (client, asker):
        with suppress(ClientError):  # Servers hide connections that have asked for top.
            run(each.session.call(Top(), ANSWER_SECONDS))
    return stack.enter_context(Members(asker, status))


def _ask(members: Members) -> Fields:
    """Return the combined answers. Raises DeniedError if no server answers and one denies access."""
    with suppress(ClientError):
        members.status = ServerStatus.parse(members.client.status())
    answers: dict[int, Fields | str] = {}
    denial = None
    for server in members.status.servers:
        try:
            answers[server.id] = dict(expect(Status, members.call(server.id, Top())).values)
        except ClientError as error:
            answers[server.id] = str(error)
            if isinstance(error, DeniedError):
                denial = error
    if denial and all(isinstance(each, str) for each in answers.values()):
        raise denial
    return combine(answers)
