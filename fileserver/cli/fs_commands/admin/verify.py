"""``bin/fs verify``: compare what the servers have."""

from __future__ import annotations

import secrets
import sys
import time
from collections.abc import Mapping
from typing import Final

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.admin.delegation import valid_everywhere
from fileserver.cli.fs_commands.admin.members import Servers, servers_of
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.terminal import visible
from fileserver.client import BadRequestError, Client, ClientError
from fileserver.client.operating.members import Members, is_linked
from fileserver.client.operating.verdict import majority_digest
from fileserver.host.process.exit_status import Exit
from fileserver.model.admin import Compare
from fileserver.model.health.problems import REWRITING_ADVICE, named
from fileserver.model.health.status import CheckpointStatus, ServerStatus

POLL_SECONDS: Final = 0.1
UNREADABLE_ADVICE: Final = (
    "content is damaged: start the servers that are down. If all run, and no old server directory has a copy, the "
    "content is lost: write the file again from a backup or delete it, and verify again"
)


@click.command()
@JSON
@click.pass_obj
def verify(cluster: ClusterAccess, as_json: bool) -> None:
    """Check that all servers hold identical files.

    Files and their content are compared at the same point in the log, while clients keep working. A server that differs
    from the majority stops, because it might serve incorrect content. Each server also checks its log, snapshots and
    state files on disk, and rewrites damaged ones.

    Exit status: 0 if all servers hold the same files, 1 if one differs or can't read or repair a file, and 4 if one
    can't be compared now.
    """
    cluster.act_as_admin()
    name = secrets.token_hex(8)
    with cluster.connected() as client:
        servers_of(ServerStatus.parse(client.status()))  # This refuses a server without a cluster.
        client.checkpoint(name)
        # Before the checkpoint, the server may have known only earlier members.
        status = ServerStatus.parse(client.status())
        servers = servers_of(status)
        with Members(cluster.client_with(cluster.auth(), *status.addresses.values()), status) as members:
            checkpoints = _checkpoints(members, servers, name, cluster.timeout_seconds)
            is_repaired = _report_damage(members, checkpoints, cluster.timeout_seconds)
        digests = {server: each.digest for server, each in checkpoints.items() if each.digest is not None}
        unreadable = {server: each.unreadable for server, each in checkpoints.items() if each.unreadable}
        files = max((each.files for each in checkpoints.values()), default=0)
        for server, path in sorted(unreadable.items()):
            click.echo(f"server {server} can't read {visible(path)}, and no other server has sent it", err=True)
        silent = sorted(servers.keys() - digests.keys())
        hidden = [each for each in silent if each not in unreadable and is_linked(status, each)]
        digest = majority_digest(digests, servers.values())
        if digest is None:
            votes = dict.fromkeys(each for server, each in digests.items() if servers[server].voter)
            if len(votes) > 1:
                groups = "; ".join(f"{_list(digests, each)} have {each}" for each in votes)
                fail(f"the servers differ, and there is no majority: {groups}", Exit.FAILED)
            if unreadable:
                fail(UNREADABLE_ADVICE, Exit.FAILED)
            advice = f"running, but slow or out of reach: {named(hidden)}" if hidden else f"start {named(silent)}"
            compared = f"only {named(digests)}" if digests else "no server"
            fail(f"{compared} could be compared; {advice}", Exit.NOT_APPLIED)
        different = [server for server, each in digests.items() if each != digest]
        compare = Compare(name.encode(), digest.encode())
        refusals = _stop(cluster, client, status, different, compare) if different else {}
    if as_json:
        print_json(files=files, same=sorted(digests.keys() - different), different=different, not_compared=silent)
    elif len(digests) == 1:
        print(f"{_list(digests, digest)} can read all of its files ({files}); no other server was compared")
    else:
        print(f"{_list(digests, digest)} hold the same files ({files})")
    for server in different:
        if server in refusals:
            click.echo(f"server {server} differs, but still runs ({refusals[server]}): stop it yourself", err=True)
            continue
        click.echo(
            f"server {server} differs and has stopped: move its folder server-{server} away, but keep its "
            "configuration and certificates. Then start it, so that it gets everything from the others",
            err=True,
        )
    if late := [server for server in silent if server not in unreadable]:
        click.echo(f"not compared, because of no answer in time: {named(late)}", err=True)
    if different or unreadable or not is_repaired:
        sys.exit(Exit.FAILED)
    sys.exit(Exit.NOT_APPLIED if silent else Exit.OK)


def _stop(
    cluster: ClusterAccess, client: Client, status: ServerStatus, ids: list[int], compare: Compare
) -> dict[int, str]:
    """Tell servers the digest of the majority. Return the reasons of those that refuse to stop."""
    refusals: dict[int, str] = {}
    with valid_everywhere(cluster, client) as auth, Members(cluster.client_with(auth), status) as members:
        for server in sorted(ids, key=lambda each: each == status.id):  # The server that relays stops last.
            try:
                members.call(server, compare)
            except BadRequestError as error:
                refusals[server] = str(error)
            except ClientError:
                pass  # The server may end before its reply arrives.
    return refusals


def _checkpoints(members: Members, servers: Servers, name: str, timeout_seconds: float) -> dict[int, CheckpointStatus]:
    """Wait for the digests of all servers, and return how far each has got.

    Give up on servers that make no progress within ``--timeout``.
    """
    checkpoints: dict[int, CheckpointStatus] = {}
    progress = dict.fromkeys(servers, (-1, 0, 0))
    deadlines = dict.fromkeys(servers, time.monotonic() + timeout_seconds)
    while waiting := [each for each, deadline in deadlines.items() if time.monotonic() < deadline]:
        for server in waiting:
            status = members.status_of(server)
            checkpoint = status.checkpoint if status else None
            if checkpoint is None or checkpoint.name != name:
                continue
            checkpoints[server] = checkpoint
            done = (checkpoint.files, checkpoint.large_bytes, checkpoint.scrubbed_bytes)
            if checkpoint.digest is not None:
                del deadlines[server]
            elif done != progress[server]:
                progress[server] = done
                deadlines[server] = time.monotonic() + timeout_seconds
        time.sleep(POLL_SECONDS)
    return checkpoints


def _report_damage(members: Members, checkpoints: Mapping[int, CheckpointStatus], timeout_seconds: float) -> bool:
    """Wait for the servers to repair their damaged files, and name these. Return whether all are repaired."""
    deadline = time.monotonic() + timeout_seconds
    is_repaired = True
    for server, checkpoint in sorted(checkpoints.items()):
        if not checkpoint.damaged:
            continue
        found = f"server {server} has found damaged files ({', '.join(checkpoint.damaged)})"
        if _await_repair(members, server, deadline):
            click.echo(f"{found}, and has repaired them: test its disk", err=True)
        else:
            click.echo(f"{found}, and hasn't repaired them yet. {REWRITING_ADVICE}", err=True)
            is_repaired = False
    return is_repaired


def _await_repair(members: Members, server: int, deadline: float) -> bool:
    while (status := members.status_of(server)) is None or status.damaged:
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def _list(digests: Mapping[int, str], wanted: str) -> str:
    return named([server for server, digest in digests.items() if digest == wanted])
