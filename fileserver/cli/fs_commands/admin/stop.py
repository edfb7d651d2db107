"""``bin/fs stop``: shut down a whole cluster."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands import first_run
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors, hidden_cluster
from fileserver.client import Client, ClientError, DeniedError, NotAppliedError, UnreachableError
from fileserver.client.operating.members import Members
from fileserver.client.operating.survey import Row
from fileserver.client.session import Auth, run
from fileserver.config import Address
from fileserver.local_cluster.registry import operator_token_of, running_servers
from fileserver.model.admin import Stop
from fileserver.model.health.status import ServerStatus

_REPLY_SECONDS: Final = 5.0
_STOP_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.05


@click.command()
@click.pass_obj
def stop(cluster: ClusterAccess) -> None:
    """Shut down all servers of the cluster.

    The command returns once they have saved everything. Only one server needs to be reachable, since it relays the
    request to the others. This works for clusters created by quintet-start-cluster, and for others with "allow_stop":
    true in their configuration.
    """
    servers = cluster.servers
    if cluster.is_guess and not running_servers():  # Other people may have a cluster at the usual addresses.
        missing = "no cluster was started with quintet-start-cluster here; name the servers to stop with --servers"
        fail(hidden_cluster() or missing)
    rows = cluster.find_members(servers)
    auth = cluster.act_as_admin()
    running = [row for row in rows if row.answers and (row.is_named or row.server_id)]
    with explained_errors():
        if not running:
            raise UnreachableError(servers, str(rows[0].status))
        _check_operator(cluster, running)
        direct = [row for row in running if not row.via or (row.via == row.address and operator_token_of(row.via))]
        forwarded = [row for row in running if row.via and all(row.server_id != it.server_id for it in direct)]
        hidden = [row for row in rows if row.is_out_of_reach]
        outcomes: list[ClientError | None] = [NotAppliedError(f"{it.address} {it.status}") for it in hidden]
        if forwarded:
            outcomes += _stop_forwarded(cluster, forwarded, auth)
        with ThreadPoolExecutor(len(running)) as threads:
            outcomes += threads.map(partial(_stop, cluster, auth=auth), direct)
        if failures := {str(each): each for each in outcomes if each is not None}:
            *others, last = failures.values()
            for other in others:
                click.echo(str(other), err=True)
            raise last
        # A tunnel or a load balancer goes on accepting connections.
        entries = [*{row.via for row in forwarded if row.via}]
        if entries and _lasts(lambda: cluster.status_of(entries, 1.0) is not None):
            raise NotAppliedError(f"{entries[0]} still answers after {_STOP_SECONDS:.0f} s")


def _check_operator(cluster: ClusterAccess, running: Sequence[Row]) -> None:
    """Refuse to stop only a part of the cluster, which is all that the operator of one machine can do."""
    has_users = any(isinstance(row.status, ServerStatus) and row.status.users for row in running)
    remote = [str(row.address) for row in running if not operator_token_of(row.address)]
    if has_users and remote and callable(cluster.auth()):
        why = f"the operator of this machine can't stop {', '.join(remote)}"
        raise DeniedError(f"{why}, so no server was stopped: sign in as an admin, with --user")


def _client(cluster: ClusterAccess, addresses: Iterable[Address], auth: Auth | None) -> Client:
    """Return a client for members that the survey has identified. A given server can't vouch for them once it stops."""
    tls = cluster.tls_for(cluster.servers)
    return Client([*dict.fromkeys(addresses)], timeout_seconds=_REPLY_SECONDS, tls=tls, auth=auth, retry=False)


def _stop_forwarded(cluster: ClusterAccess, rows: Sequence[Row], auth: Auth | None) -> Iterator[ClientError]:
    """Stop servers over one connection, since a load balancer may lead the next one elsewhere. Yield the failures."""
    client = _client(cluster, (row.via for row in rows if row.via), auth)
    with Members(client, ServerStatus.parse(client.status())) as members:
        server_ids = {row.server_id or 0 for row in rows}
        # The server that relays the requests stops last.
        for server_id in sorted(server_ids, key=lambda each: each == members.status.id):
            try:
                members.call(server_id, Stop())
            except ClientError as error:
                yield error


def _stop(cluster: ClusterAccess, row: Row, auth: Auth | None) -> ClientError | None:
    """Stop a server and wait until it has. If that fails, return why."""
    try:
        with _client(cluster, [row.address], auth) as client:
            run(client.session.call(Stop()))
    except UnreachableError as error:
        return NotAppliedError(error.why)
    except ClientError as error:
        return error
    if _lasts(lambda: any(map(first_run.accepts, _ports(row)))):
        return NotAppliedError(f"{row.address} hasn't stopped within {_STOP_SECONDS:.0f} s")
    return None


def _lasts(is_running: Callable[[], bool]) -> bool:
    """Wait while something runs; return whether it still does after the time for stopping."""
    deadline = time.monotonic() + _STOP_SECONDS
    while is_running():
        if time.monotonic() >= deadline:
            return True
        time.sleep(_POLL_SECONDS)
    return False


def _ports(row: Row) -> list[Address]:
    """Return the addresses that a server listens on until it ends. It closes the HTTP port last."""
    assert not isinstance(row.status, str), "the server has answered"
    http_ports = [Address.parse(each.http).port for each in row.status.servers if each.id == row.status.id]
    return [row.address, *(Address(row.address.host, port) for port in http_ports)]
