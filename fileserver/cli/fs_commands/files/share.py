"""``bin/fs share``: a link to a file that works without signing in."""

from __future__ import annotations

import shlex
import sys

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.first_run import accepts
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.spelling import is_folder, shown
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import WholeDuration
from fileserver.client import Client
from fileserver.client.access.links import make_link
from fileserver.client.arguments import DEFAULT_LINK_SECONDS
from fileserver.client.options import variable_for
from fileserver.client.session import run
from fileserver.config.addresses import Address, is_loopback
from fileserver.model.health.status import ServerStatus
from fileserver.model.names import path_of
from fileserver.model.s3.links import Endpoint


@click.command(cls=FileCommand)
@ExistingName().argument("name")
@click.option(
    "--expires",
    type=WholeDuration(),
    default=DEFAULT_LINK_SECONDS,
    metavar="TIME",
    help="How long the link works, in seconds or with a unit, such as 1h; at most 7d. Default: 1d.",
)
@click.option(
    "--endpoint",
    envvar=variable_for("endpoint"),
    metavar="URL",
    help="Where the link's recipients reach the S3 port, such as https://s3.example.com for a proxy. Default: "
    "QUINTET_ENDPOINT, or else the S3 address of a server.",
)
@JSON
@click.pass_obj
def share(cluster: ClusterAccess, name: bytes, expires: int, endpoint: str | None, as_json: bool) -> None:
    """Print a link to a file that works without signing in.

    The link serves the file's current content until it expires, your S3 key is replaced, or you lose read access to the
    file. If you have no key, one is created, provided that you are allowed to create it.
    """
    with cluster.connected() as client:
        if name.endswith(b"/") or (not client.exists(name) and is_folder(client, name)):
            fail(f"{shown(name.decode(), sys.stderr)} is a folder, and a link leads to one file: name a file")
        target = endpoint or _forwarded_endpoint(client)
        host = client.session.servers.addresses[0].host
        url = run(make_link(client.session.call, name, expires, target, host, on_new_key=_tell_of_key))
    if as_json:
        print_json(name=name, path=path_of(name), url=url, expires_in=expires)
    else:
        click.echo(url)
    if endpoint is None and is_terminal(sys.stderr):
        own = Endpoint.parse(url[: url.index("/", len("https://"))])
        if is_loopback(own.address.host):
            warn("this link works only on this machine: name an address that others can reach with --endpoint")


def _tell_of_key(user: str) -> None:
    revoke = f"quintet-fs users revoke {shlex.quote(user)} --keys"
    warn(f"this has created an S3 key with all permissions of {user}; {revoke} revokes it and its links")


def _forwarded_endpoint(client: Client) -> str | None:
    """Return the S3 port beside a forwarded client port, if the cluster's own S3 address can't be reached from here."""
    status = ServerStatus.parse(client.status())
    if any(each.expires for each in status.domains):  # Recipients use a public name, wherever this client is.
        return None
    given = client.session.servers.addresses[0]
    server = next((each for each in status.servers if each.id == status.id), None)
    if not (status.s3_url and server and server.s3) or given in status.addresses.values():
        return None
    own = Endpoint.parse(status.s3_url).seen_from(given.host)
    if accepts(own.address):
        return None
    beside = Address(given.host, given.port + Address.parse(server.s3).port - Address.parse(server.client).port)
    if 0 < beside.port < 1 << 16 and accepts(beside):
        return str(own._replace(address=beside))
    warn(f"the link leads to {own}, which can't be reached from here: name another address with --endpoint")
    return None
