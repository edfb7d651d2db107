"""``bin/fs login`` and ``logout``.

No token is sent until the user has named the cluster's authority, or has confirmed its fingerprint.
"""

from __future__ import annotations

import re
import ssl
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import click
from click.core import ParameterSource

from fileserver.cli.common import AddressList, PathOption, fail, warn
from fileserver.cli.fs_commands.confirmation import agrees, confirm
from fileserver.cli.fs_commands.connection import OPERATOR_NAME, ask_for_token
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.terminal import is_terminal
from fileserver.client import Client, NotAppliedError
from fileserver.client.access.authority import fetch_chain, fingerprint
from fileserver.config import Address
from fileserver.config.addresses import is_loopback
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.model.health.status import ServerStatus
from raftnode.network.tls.files import TlsFiles

_FETCH_SECONDS: Final = 5.0


def _parse_fingerprint(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    if text is None:
        return None
    digits = text.lower().removeprefix("sha256:").replace(":", "")  # OpenSSL prints colons.
    if not re.fullmatch("[0-9a-f]{64}", digits):
        raise click.BadParameter(f"{text!r} isn't sha256: followed by 64 hexadecimal digits")
    return f"sha256:{digits}"


@click.command()
@click.argument("addresses", nargs=-1, type=AddressList(), metavar="[HOST[:PORT]]...")
@click.option("--servers", type=AddressList(), hidden=True)
@click.option("--user", metavar="NAME", help="Sign in as this user. Default: QUINTET_USER.")
@click.option(
    "--token-file",
    type=PathOption(),
    metavar="FILE",
    help="Read the token from this file; - is standard input. Default: QUINTET_TOKEN, or a prompt.",
)
@click.option(
    "--fingerprint",
    "expected",
    callback=_parse_fingerprint,
    metavar="sha256:HEX",
    help="Trust the servers' CA if it matches this fingerprint, as printed by quintet-fileserver init.",
)
@click.option("--ca", type=PathOption(), metavar="FILE", help="Trust this CA certificate, and save a copy.")
@click.option("--cert", type=PathOption(), metavar="FILE", help="Client certificate. Only its path is saved.")
@click.option("--key", type=PathOption(), metavar="FILE", help="Private key for --cert, if it is in a separate file.")
@click.pass_context
def login(context: click.Context, /, addresses: Sequence[Sequence[Address]], expected: str | None, **own: Any) -> None:
    """Save the connection settings for later commands.

    This verifies the servers, CA, user and token, and saves them in ~/.config/quintet, or under XDG_CONFIG_HOME. One
    server is enough, since the others are discovered through it. Options and environment variables override the login,
    and commands that specify other servers ignore it.

    Without --fingerprint or --ca, you are asked to confirm the CA's fingerprint.
    """
    program = context.find_root()
    options = program.params | {name: value for name, value in own.items() if value}
    named = tuple(dict.fromkeys(each for group in addresses for each in group)) or options["servers"]
    if not (addresses or own["servers"]) and program.get_parameter_source("servers") is ParameterSource.DEFAULT:
        raise click.UsageError("name a server of the cluster, such as 10.0.0.1:8080")
    user = options["user"] or None
    timeout = options["timeout"]
    if user == OPERATOR_NAME:
        fail("the operator's token changes with each start of its server: log in as a user")
    if options["key"] and not options["cert"]:
        raise click.UsageError("--key needs --cert")
    with explained_errors(), TemporaryDirectory() as directory:
        tls = None
        if options["ca"] and not expected:
            tls = TlsFiles(options["cert"], options["key"], options["ca"])
            authority: str | None = tls.read().ca
        elif authority := _confirmed_authority(named, expected, min(timeout, _FETCH_SECONDS)):
            tls = TlsFiles(options["cert"], options["key"], Path(directory, "ca.pem"))
            Path(directory, "ca.pem").write_text(authority, encoding="ascii")
        elif options["cert"]:
            fail("--cert needs TLS, which these servers don't use")
        new = _checked(Login(named, tls=tls, user=user), options["token_file"], timeout)
    _confirm_replacement(new)
    try:
        login_file.save(new, authority)
    except OSError as error:
        fail(f"{login_path()}: {error.strerror}", Exit.UNWRITABLE)
    print(f"logged in to {', '.join(map(str, new.servers))}{f' as {user}' if user else ''}")


def _confirm_replacement(new: Login) -> None:
    """Warn, and on a terminal ask, before later commands go to another cluster."""
    try:
        old = login_file.load()
    except ValueError:
        return
    if old is None or (old.cluster_id and old.cluster_id == new.cluster_id):
        return
    if not {*old.servers}.isdisjoint(new.named):  # The old login leads to the same place.
        return
    warn(
        f"warning: this replaces your login to another cluster, at {old.servers[0]}, so later commands go to "
        f"{new.servers[0]}; to keep both, give each its own XDG_CONFIG_HOME"
    )
    confirm("Replace it?")


def _confirmed_authority(servers: Sequence[Address], expected: str | None, seconds: float) -> str | None:
    """Return the certificate of the servers' authority, in PEM; None if they don't use TLS."""
    server, chain = _first_chain(servers, seconds)
    if not chain:
        if expected:
            fail(f"{server} doesn't use TLS, so it has no fingerprint: check that this is the cluster's client port")
        if _stored_authorities(server):  # Anybody in the network can answer without TLS, and would get the token.
            advice = "if you have switched it off, run quintet-fs logout first"
            fail(f"{server} answers without TLS, but used it at the last login: {advice}")
        return None
    if len(chain) == 1:
        fail(f"{server} doesn't send the certificate of its authority: name that file with --ca")
    found = fingerprint(chain[-1])
    text = ssl.DER_cert_to_PEM_cert(chain[-1])
    if expected and found != expected:
        fail(f"the authority of {server} has the fingerprint {found}, not {expected}: this is another cluster")
    if not expected and text not in _stored_authorities(server):
        unknown = f"the authority of {server} is unknown, and has the fingerprint {found}"
        if not is_terminal(sys.stdin):
            fail(f"{unknown}: if that is your cluster's, pass it with --fingerprint, or name the authority with --ca")
        click.echo(unknown, err=True)
        if not agrees("Is that the fingerprint of your cluster's ca.pem?"):
            fail("nothing was stored")
    return text


def _first_chain(servers: Sequence[Address], seconds: float) -> tuple[Address, list[bytes]]:
    """Return the first server that answers, with its certificates; none if it answers without TLS."""
    failures = []
    for server in servers:
        try:
            return server, fetch_chain(server.host, server.port, seconds)
        except OSError as error:
            if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
                return server, []
            failures.append(f"{server}: {error.strerror or error}")
    raise NotAppliedError(f"no server can be reached ({'; '.join(failures)})")


def _stored_authorities(server: Address) -> str:
    """Return the authorities that the stored login trusts for this server, in PEM; empty if there are none."""
    with suppress(ValueError):
        if (old := login_file.load()) and old.tls and server in old.servers:
            return old.tls.read().ca
    return ""


def _checked(new: Login, token_file: str | None, timeout: float) -> Login:
    """Sign in, and return the login with its token and the members. Raises ClientError."""
    with Client(new.named, timeout_seconds=timeout, tls=new.tls) as client:
        # Nobody should type a token for a server that can't be verified.
        has_users = ServerStatus.parse(client.status()).users
    auth = None
    if new.user:
        if new.tls is None and not all(is_loopback(each.host) for each in new.named):
            warn("warning: these servers don't use TLS, so others in the network can read the token")
        auth = new.user, ask_for_token(new.user, token_file)
    elif has_users and not (new.tls and new.tls.cert):
        fail("this cluster has users: name yours with --user")
    with Client(new.named, timeout_seconds=timeout, tls=new.tls, auth=auth) as client:
        status = ServerStatus.parse(client.status())
    if auth and status.users == 0:
        warn("warning: this cluster has no users yet, so it accepts any token")
    new = new._replace(token=auth[1] if auth else None, cluster_id=status.cluster_id)
    return new.with_members(status.addresses.values())


@click.command()
def logout() -> None:
    """Delete the saved login. The token itself stays valid."""
    try:
        print("logged out" if login_file.remove() else "there is no stored login")
    except OSError as error:
        fail(f"{login_path()}: {error.strerror}", Exit.UNWRITABLE)
