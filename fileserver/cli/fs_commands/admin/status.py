"""``bin/fs status``: show the status of each server."""

from __future__ import annotations

import json
import math
import sys

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.admin import disk_table
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import how_to_reach
from fileserver.cli.terminal import is_terminal
from fileserver.host.process.exit_status import Exit
from fileserver.model.health.status import ServerStatus


@click.command()
@click.option("--json", "as_json", is_flag=True, help="Print the whole status of one server as JSON.")
@click.option("--disk", "with_disk", is_flag=True, help="Also break down each server's disk usage.")
@click.pass_obj
def status(cluster: ClusterAccess, as_json: bool, with_disk: bool) -> None:
    """Show each server's status and problems.

    Only one server needs to be reachable, since it relays the request to the others. A narrow terminal shows fewer
    columns.

    The exit status is 0 if any server answers, and 4 if none does.
    """
    timeout = cluster.timeout_seconds
    if as_json:
        with cluster.connected(signs_in=False) as client:
            found = ServerStatus.parse(client.status())
            if with_disk:
                found = disk_table.with_directory(client, found, timeout)
            print(json.dumps(found.json, indent=1))
        return
    from fileserver.cli.fs_commands.admin import status_table  # noqa: PLC0415 - rich takes time; --json doesn't need it

    rows = cluster.find_members(cluster.servers)
    output = status_table.TableOutput()
    # Only a terminal has a width that matters.
    for line in status_table.table(rows, output.width if is_terminal(sys.stdout) else math.inf):
        output.print(line, soft_wrap=True)
    if not any(row.answers for row in rows):
        fail(f"no server answers: {how_to_reach(cluster.servers)}", Exit.NOT_APPLIED)
    if with_disk:
        print("", *disk_table.disk_table(rows, cluster.tls_for(cluster.servers), timeout), sep="\n")
