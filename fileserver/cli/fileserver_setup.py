"""``bin/fileserver init`` and ``join``: prepare the servers of a cluster with TLS and users.

A running server imports this module too, so each command imports what only it needs.
"""

from __future__ import annotations

import getpass
import os
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from fileserver.cli.common import PathOption, advise, ended_as_by_interrupt, explain, fail, warn
from fileserver.cli.outcome import CHANGED_JSON, Outcome, reporting
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import WholeDuration
from fileserver.client.access.authority import fingerprint
from fileserver.client.errors import BadRequestError
from fileserver.client.options import bare_secret, read_secret, variable_for
from fileserver.config import ClusterConfig, ConfigError
from fileserver.config.addresses import DEFAULT_PORT, LAST_PORT, is_host
from fileserver.config.cluster import (
    CERTIFICATE_LIFETIME_SECONDS,
    CERTIFICATE_LIFETIME_SECONDS_MAX,
    CERTIFICATE_LIFETIME_SECONDS_MIN,
)
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.registry import (
    DEFAULT_DIRECTORY_VARIABLE,
    DIRECTORY_VARIABLE,
    SERVICE_DIRECTORY,
    is_awaited,
)
from fileserver.model.access.join_tokens import JoinToken, pin_of
from fileserver.setup.directory import SetupError, prepared
from fileserver.systemd.ownership import handed_back
from raftnode.network.tls.files import CertificateError
from raftnode.storage.errors import StorageError

TOKEN_VARIABLE: Final = variable_for("join-token")
_SIGN_IN_SECONDS: Final = 5.0


def _check_listen(_context: click.Context, _option: click.Parameter, listen: str | None) -> str | None:
    if listen is not None and not is_host(listen):
        raise click.BadParameter(f"{listen!r} is not a host name or IP address")
    return listen


def _check_aliases(_context: click.Context, _option: click.Parameter, aliases: tuple[str, ...]) -> tuple[str, ...]:
    for alias in aliases:
        if "*" in alias or not is_host(alias):
            raise click.BadParameter(f"{alias!r} is not a host name or IP address")
    return aliases


def _machine_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that say where the new server is."""
    options: list[Callable[[Any], Any]] = [
        click.option(
            "--dir",
            "directory",
            type=PathOption(path_type=Path, file_okay=False),
            default=SERVICE_DIRECTORY,
            envvar=(DIRECTORY_VARIABLE, DEFAULT_DIRECTORY_VARIABLE),
            show_default=True,
            help="Where to keep the configuration, the certificates and the files.",
        ),
        click.option(
            "--host", help="The name or address by which others reach this machine. Default: its only address."
        ),
        click.option(
            "--port",
            type=click.IntRange(1, LAST_PORT),
            help=f"The client port. The other ports are derived from it.  [default: {DEFAULT_PORT}]",
        ),
        click.option(
            "--listen",
            metavar="HOST",
            callback=_check_listen,
            help="Where the server will listen, if --host isn't an address of this machine; '*' means everywhere.",
        ),
        click.option(
            "--encrypted-disks",
            is_flag=True,
            help="Declare that --dir is on an encrypted disk. If all servers do, S3 clients can ask for AES256. "
            "Quintet neither encrypts the disk nor verifies this.",
        ),
        click.option(
            "--service",
            "as_service",
            is_flag=True,
            help="Also install and start the server under systemd, and wait until it is healthy. This needs root.",
        ),
        CHANGED_JSON,
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.command()
@_machine_options
@click.option(
    "--alias",
    "aliases",
    multiple=True,
    metavar="HOST",
    callback=_check_aliases,
    help="An additional host name that clients use to reach any server, such as a load balancer's. It is added to "
    "http_hosts, and so to every certificate. Can be repeated.",
)
@click.option(
    "--admin-token-file", metavar="FILE", help="Read the admin's token from this file instead of generating one."
)
@click.option(
    "--certificate-lifetime",
    "lifetime_seconds",
    type=WholeDuration(CERTIFICATE_LIFETIME_SECONDS_MIN, CERTIFICATE_LIFETIME_SECONDS_MAX),
    default=CERTIFICATE_LIFETIME_SECONDS,
    help="How long the servers' certificates are valid. They are renewed automatically.  [default: 90d]",
)
def init(
    directory: Path,
    host: str | None,
    port: int | None,
    listen: str | None,
    encrypted_disks: bool,
    as_service: bool,
    as_json: bool,
    aliases: tuple[str, ...],
    admin_token_file: str | None,
    lifetime_seconds: int,
) -> None:
    """Prepare the first server of a new cluster, with TLS and the user admin.

    It prints the admin's token, which can't be shown again, and a join token, which is valid for an hour. If the
    directory is already prepared, nothing changes.

    The new cluster's members are restricted: only the operator can create further join tokens, with
    sudo quintet-fs members invite on a server's machine.
    """
    from fileserver.setup import addresses, founding, small_machines  # noqa: PLC0415

    with reporting(as_json=as_json) as outcome, _setting_up(directory, listen, outcome, as_service=as_service):
        if config := prepared(directory):
            if config.wants_vote:
                raise SetupError(f"the server in {directory} has joined a cluster: choose another --dir for a new one")
            _check_certificate_options(config, aliases, lifetime_seconds)
            if admin_token_file is not None:
                _check_admin_token(config, admin_token_file)
            _confirm_unchanged(config, host, port, encrypted_disks=encrypted_disks)
        else:
            admin_token = _admin_token(admin_token_file)
            server, listening = addresses.new_server(host, port or DEFAULT_PORT, listen)
            config, join_token = founding.found(
                directory, server, listening, admin_token, lifetime_seconds, aliases, encrypted_disks=encrypted_disks
            )
            outcome.changed = True
            if not as_json:
                print(f"admin token: {admin_token if admin_token_file is None else f'(in {admin_token_file})'}")
                print(f"join token: {join_token.text()}")
            elif admin_token_file is None:  # Otherwise the caller wants to keep secrets out of its log.
                outcome.details |= {"admin_token": admin_token, "join_token": join_token.text()}
            if notice := small_machines.describe_small_history(config.history_bytes):
                print(notice)
        outcome.details["fingerprint"] = fingerprint(_authority(config))
        login = (
            f"{config.servers[0].client} --user {founding.ADMIN_NAME} --fingerprint {fingerprint(_authority(config))}"
        )
        advise(f"on your own machine: quintet-fs login {login}")
        _print_addresses(config, founding.ADMIN_NAME)


def _print_addresses(config: ClusterConfig, admin: str) -> None:
    """Print each as ``label: value``, like all lines of ``init``, because scripts read them."""
    labels = {"http": f"web page (sign in as {admin} to create a bucket)", "s3": "S3"}
    for port, label in labels.items():
        if address := config.servers[0].addresses.get(port):
            print(f"{label}: {'https' if config.tls_of(port) else 'http'}://{address}")


@click.command()
@click.argument("token_words", nargs=-1, metavar="[TOKEN]")
@click.option(
    "--token-file",
    metavar="FILE",
    help=f"Read the token from this file; - is standard input. {TOKEN_VARIABLE} works too.",
)
@_machine_options
@click.option(
    "--replace",
    "replaces",
    type=click.IntRange(1),
    metavar="ID",
    help="Replace this server, which leaves the cluster once the new one has caught up. --dir must not "
    "contain its data.",
)
def join(
    token_words: tuple[str, ...],
    token_file: str | None,
    directory: Path,
    host: str | None,
    port: int | None,
    listen: str | None,
    encrypted_disks: bool,
    as_service: bool,
    as_json: bool,
    replaces: int | None,
) -> None:
    """Prepare an additional server, using a join token from init or quintet-fs members invite.

    It asks for the token. In a script, use --token-file, because other users of this machine can see a TOKEN argument.

    The server becomes a voter once it is running and has caught up. If the directory is already prepared, nothing
    changes, and no token is needed.

    If all running members have moved their HTTP or S3 port, for example to 443, the new server uses that port too,
    unless --port differs from theirs.
    """
    from fileserver.setup import addresses, joining  # noqa: PLC0415

    with reporting(as_json=as_json) as outcome, _setting_up(directory, listen, outcome, as_service=as_service):
        if config := prepared(directory):
            if _is_token_given(token_words, token_file):
                token = _join_token(token_words, token_file)
                if pin_of(_authority(config)) != token.pin:
                    advice = "move it away, or choose another --dir"
                    raise SetupError(f"{directory} has a server of another cluster: {advice}")
                joining.check_membership(config, token)
            if replaces is not None:
                joining.check_replacement(config, replaces)
            _confirm_unchanged(config, host, port, encrypted_disks=encrypted_disks)
        else:
            token = _join_token(token_words, token_file)
            server, listening = addresses.new_server(host, port or DEFAULT_PORT, listen)
            config = joining.join(
                directory,
                server,
                listening,
                token,
                replaces or 0,
                is_port_given=port is not None,
                warn=warn,
                encrypted_disks=encrypted_disks,
            )
            outcome.changed = True
            print(f"joined as server {config.servers[0].server_id} at {server.client}")


def _starter(directory: Path, listen: str | None, outcome: Outcome, *, as_service: bool) -> Callable[[], None]:
    """Return what starts the server, or says how. End the program now if its service couldn't run."""
    if as_service:
        from fileserver.cli import service_option  # noqa: PLC0415

        return partial(service_option.run, service_option.planned(directory, listen), outcome)
    if is_awaited(directory):
        return partial(print, "the server of this container starts by itself")
    options = ["--dir", str(directory)]
    if listen:
        options += ["--listen", listen]
    return partial(advise, f"start the server with: quintet-fileserver {shlex.join(options)}")


@contextmanager
def _setting_up(directory: Path, listen: str | None, outcome: Outcome, *, as_service: bool) -> Iterator[None]:
    """Start the server after the ``with`` block, or say how. End the program if the machine can't be prepared."""
    start = _starter(directory, listen, outcome, as_service=as_service)
    try:
        with ended_as_by_interrupt(), handed_back(directory):
            yield
    except KeyboardInterrupt:
        fail(f"interrupted while preparing {directory}: run this command again", Exit.FAILED)
    except (SetupError, ConfigError, CertificateError, StorageError) as error:
        fail(str(error))
    except PermissionError as error:
        fail(f"{explain(error)}; run this as root, or choose another --dir than {directory}")
    except OSError as error:
        fail(explain(error))
    start()


def _confirm_unchanged(config: ClusterConfig, host: str | None, port: int | None, *, encrypted_disks: bool) -> None:
    """Say that a directory is prepared already, unless the command line asks for other settings."""
    (server,) = config.servers
    if host not in (None, server.client.host) or port not in (None, server.client.port):
        raise SetupError(
            f"{config.directory} has server {server.server_id} at {server.client}: "
            "choose another --dir, or change the addresses in its cluster.json to move that server"
        )
    if encrypted_disks and not config.encrypted_disks:
        raise SetupError(
            f"{config.directory} was prepared without --encrypted-disks: if its disk is encrypted, "
            'add "encrypted_disks": true to its cluster.json and restart the server'
        )
    print(f"{config.directory} is prepared already, for server {server.server_id} at {server.client}")


def _check_certificate_options(config: ClusterConfig, aliases: tuple[str, ...], lifetime_seconds: int) -> None:
    """Refuse options of a repeated ``init`` that the prepared directory doesn't satisfy."""
    where = "in cluster.json on each machine, and restart the servers"
    hosts = {each.lower() for each in config.http_hosts}
    for alias in aliases:
        if alias.lower() not in hosts:
            raise SetupError(f'{config.directory} was prepared without --alias {alias}: add it to "http_hosts" {where}')
    is_given = click.get_current_context().get_parameter_source("lifetime_seconds") is not ParameterSource.DEFAULT
    if is_given and lifetime_seconds != config.certificate_lifetime_seconds:
        raise SetupError(
            f'{config.directory} was prepared with another --certificate-lifetime: set "certificate_lifetime" {where}'
        )


def _check_admin_token(config: ClusterConfig, file: str) -> None:
    """Refuse a token that a repeated ``init`` wouldn't set. Only a running cluster knows the current one."""
    from fileserver.client import Client, ClientError, DeniedError  # noqa: PLC0415
    from fileserver.setup.founding import ADMIN_NAME  # noqa: PLC0415

    (server,) = config.servers
    auth = ADMIN_NAME, _admin_token(file)
    tls = config.tls_files("client", server.server_id)
    command = f"quintet-fs --user operator users token {ADMIN_NAME} --from {shlex.quote(file)}"
    ignored = f"--admin-token-file sets the token only in a new cluster; to change it, run {command}"
    try:
        with Client([server.client], timeout_seconds=_SIGN_IN_SECONDS, tls=tls, auth=auth) as client:
            client.status()
    except DeniedError:
        raise SetupError(f"the admin has another token: {ignored}") from None
    except ClientError:
        warn(f"warning: the cluster doesn't answer, so the token wasn't checked: {ignored}")


def _authority(config: ClusterConfig) -> bytes:
    from fileserver.server.certificates.authority import Authority  # noqa: PLC0415

    return Authority.of(config, config.servers[0].server_id).der


def _admin_token(file: str | None) -> str:
    from fileserver.client.access.chosen_secrets import check_secret  # noqa: PLC0415
    from fileserver.client.access.users import random_token  # noqa: PLC0415

    try:
        if file is None:
            return random_token()
        token = read_secret(file)
        if not token:
            raise SetupError(f"--admin-token-file: {file} is empty")
        return check_secret(token, is_key=False)
    except (ValueError, BadRequestError) as error:
        raise SetupError(f"--admin-token-file: {error}") from error


def _is_token_given(words: tuple[str, ...], file: str | None) -> bool:
    return bool(words or file is not None or os.environ.get(TOKEN_VARIABLE))


def _join_token(words: tuple[str, ...], file: str | None) -> JoinToken:
    """Return the token from the command line, a file, the environment or the terminal. Errors never quote it."""
    if words and file is not None:
        raise click.UsageError("pass either TOKEN or --token-file")
    if file not in (None, "-") and not os.path.lexists(file):  # The argument may be the token itself.
        raise SetupError("--token-file: there is no such file; leave out the option to be asked for the token")
    try:
        if _is_token_given(words, file):
            text = bare_secret("".join(words)) or read_secret(file, "join-token")
        else:
            text = _ask_for_join_token()
        if not text:
            raise ValueError("the join token is empty")
        return JoinToken.parse(text)
    except ValueError as error:
        advice = "copy the one that init printed, or get a new one with quintet-fs members invite"
        raise SetupError(f"{error}; {advice}") from error


def _ask_for_join_token() -> str:
    if not is_terminal(sys.stdin):
        raise SetupError(
            "the join token is missing, and there is no terminal to ask on: use --token-file FILE, "
            f"--token-file - for a pipe, or {TOKEN_VARIABLE}"
        )
    try:
        return bare_secret(getpass.getpass("Join token: "))
    except EOFError:
        return ""
