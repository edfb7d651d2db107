"""Connects the commands of ``bin/fs`` to the servers that the command line names."""

from __future__ import annotations

import getpass
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import click
from click.core import ParameterSource

from fileserver.cli.common import fail
from fileserver.cli.fs_commands import first_run
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.terminal import is_terminal
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.options import Options, read_token, setting
from fileserver.client.session import Auth
from fileserver.config import Address
from fileserver.local_cluster.registry import DIRECTORY_VARIABLE, default_servers, operator_token_of, tls_of
from fileserver.model.users import OPERATOR, USER_BYTES_MAX
from raftnode.network.tls.files import TlsFiles

OPERATOR_NAME = OPERATOR.decode()
_STATUS_SECONDS = 2.0


@contextmanager
def connected(context: click.Context) -> Iterator[Client]:
    """Connect to the servers from the command line; end the program with one line and an exit status on an error."""
    options = client_options(context)
    with explained_errors(), Client(**options._asdict()) as client:
        try:
            yield client
        finally:
            if "login" in context.obj:
                from fileserver.cli.fs_commands.stored_login import note_members  # noqa: PLC0415 - it takes time

                note_members(context, client.session.servers.members)


def client_options(context: click.Context) -> Options:
    """Return the options of a client that follow from the command line."""
    auth = auth_for(context)
    servers = context.obj["servers"]
    if os.environ.pop("QUINTET_JUST_INSTALLED", None):
        is_default = context.find_root().get_parameter_source("servers") is ParameterSource.DEFAULT
        servers = first_run.wait_for_cluster(default_servers if is_default else lambda: servers)
    with explained_errors():
        return Options.checked(servers, context.obj["timeout"], _author(), tls_for(context, servers), auth, retry=True)


def tls_for(context: click.Context, servers: Sequence[Address]) -> TlsFiles | None:
    """Return the certificate files from the command line, or else those of a cluster that runs on this machine."""
    tls: TlsFiles | None = context.obj["tls"]
    return tls or tls_of(servers)


def auth_for(context: click.Context) -> Auth | None:
    """Return the user from the command line with the token, if any.

    Each server has an operator's token of its own. So for the operator, servers on other machines are dropped from
    those that the command uses.
    """
    user = context.obj["user"]
    if user is None:
        return _as_operator_if_local if context.obj.get("may_be_operator") else None
    if user == OPERATOR_NAME and not (setting("token") or context.obj["token_file"]):
        context.obj["servers"] = _local(context.obj["servers"]) or context.obj["servers"]
        return _as_operator
    if "token" not in context.obj:
        context.obj["token"] = ask_for_token(user, context.obj["token_file"])
    return user, context.obj["token"]


def administrator(context: click.Context) -> Auth | None:
    """Return how a command that needs an admin signs in: by default as the operator, on the machine of a server."""
    servers = context.obj["servers"]
    if context.obj["user"] is None and (local := _local(servers)):
        if local == servers or status_of(context, local).get("users"):
            context.obj["servers"] = local
        else:  # Without users any server will do, so the command can still fail over.
            context.obj["servers"] = (*local, *(each for each in servers if each not in local))
        context.obj["may_be_operator"] = True
    return auth_for(context)


def _local(servers: Sequence[Address]) -> tuple[Address, ...]:
    """Return the servers whose operator's token can be read."""
    return tuple(filter(operator_token_of, servers))


def status_of(context: click.Context, servers: Sequence[Address], seconds: float = _STATUS_SECONDS) -> dict[str, Any]:
    """Return the status of one of the cluster's servers; nothing if none of these answers."""
    tls = tls_for(context, context.obj["servers"])
    with explained_errors(), suppress(ClientError), Client(servers, timeout_seconds=seconds, tls=tls) as client:
        return client.status()
    return {}


def _as_operator_if_local(server: Address) -> tuple[str, str] | None:
    token = operator_token_of(server)
    return None if token is None else (OPERATOR_NAME, token)


def _as_operator(server: Address) -> tuple[str, str]:
    credentials = _as_operator_if_local(server)
    if credentials is None:
        where = f"the operator-token in the directory of the server at {server}"
        raise DeniedError(
            f"can't read {where}: pass it with --token-file, name that directory in {DIRECTORY_VARIABLE}, or sign in "
            "as another user"
        )
    return credentials


def ask_for_token(user: str, file: str | None) -> str:
    """Return the token from a file, the environment or the terminal. The command line would show it to everybody."""
    try:
        if (token := read_token(file)) is not None:
            return token
    except ValueError as error:
        fail(f"--token-file: {error}")
    if not is_terminal(sys.stdin):
        fail(f"the token of {user} is missing: set QUINTET_TOKEN, or use --token-file")
    return getpass.getpass(f"Token of {user}: ").strip()


def bulk_client(
    context: click.Context, servers: Sequence[Address] | None = None, tls: TlsFiles | None = None
) -> Client:
    """Return a client without a name for backups and copies, by default for the servers from the command line.

    A token is only for the cluster that it belongs to. Other servers have a user and a token of their own.
    """
    if servers is None:
        auth = auth_for(context)
        servers = context.obj["servers"]
    else:
        user, token = setting("to-user"), setting("to-token")
        auth = (user, token) if user and token else None
    return Client(servers, timeout_seconds=context.obj["timeout"], tls=tls or tls_for(context, servers), auth=auth)


def _author() -> bytes:
    """Return the client's name in the history: the user's, unless QUINTET_CLIENT has another one."""
    name = os.environ.get("QUINTET_CLIENT")
    if name is None:
        try:
            user = getpass.getuser()
        except (OSError, KeyError):  # The user has an id, but no name.
            user = str(os.getuid())
        name = "".join(each for each in f"{user}@{socket.gethostname()}" if "!" <= each <= "~")[:USER_BYTES_MAX]
    return os.fsencode(name)
