"""``bin/fileserver``: run one server in the foreground, as part of a cluster or standalone.

Exit status: 0 after SIGINT, SIGTERM or a terminal's SIGHUP, or if a client has stopped the server; 2 if it can't be
started as requested (options, configuration, an address in use, another server's directory, a server that is already
running); 1 if its data is damaged or replaced, or its disk fails. An error is one line on standard error. Under
systemd, the status is 75 if a restart may help (:mod:`fileserver.systemd.starting`).
"""

from __future__ import annotations

import gc
import logging
import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

import attrs
import click
import trio

from fileserver import __version__
from fileserver.cli.common import (
    CONTEXT_SETTINGS,
    PathOption,
    ProgramGroup,
    config_option,
    fail,
    hangup_needs_terminal,
    warn,
)
from fileserver.cli.fileserver_check import check
from fileserver.cli.fileserver_check_config import check_configuration
from fileserver.cli.fileserver_recover import recover
from fileserver.cli.fileserver_setup import init, join
from fileserver.cli.joining import load_with_server
from fileserver.client.options import setting
from fileserver.config import Address, ClusterConfig, ConfigError, ServerConfig, load_config
from fileserver.config.addresses import is_host
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.host.durable_file import make_server_directory
from fileserver.host.logs import server_log
from fileserver.host.ports import binding
from fileserver.host.ports.perimeter import OPEN_VARIABLE
from fileserver.host.process import collector, heap, shutdown
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.local_server import LocalServer, reachable_at
from fileserver.local_cluster.registry import remember_server
from fileserver.platforms import probes
from fileserver.platforms.machine import disable_huge_pages
from fileserver.server.alone import serve_alone
from fileserver.server.directory import pidfile, restarting, stop_reason
from fileserver.server.directory.quarantine import REPLACED_NAME, Replaced
from fileserver.server.server import Provision, serve
from fileserver.setup.directory import CONFIG_NAME, UNFINISHED_NAME, SetupError, data_directory, own_server
from fileserver.store.tables.files.packed.pages import CorruptPage
from fileserver.systemd import notify
from fileserver.systemd.ownership import handed_back
from fileserver.systemd.starting import await_addresses, restarted_after_crash
from raftnode.eventloop.clock import WakingClock
from raftnode.sessions.entries import BadEntry
from raftnode.storage.errors import DirectoryInUse, LogCorrupt, StorageError, WrongDirectory
from raftnode.versions import ReleaseTooOld

ALONE_AT: Final = Address("127.0.0.1", 8080)
_POLL_SECONDS: Final = 0.25
Serve = Callable[..., Awaitable[object]]
log = logging.getLogger(__name__)


class ServerProgram(ProgramGroup):
    """Recognizes MinIO's command, which a converted Compose file may still pass."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a subcommand; see click."""
        if cmd_name in ("server", "minio") and not ctx.resilient_parsing:
            ctx.fail(f"{cmd_name} is MinIO's command: replace it and its arguments with the word standalone")
        return super().get_command(ctx, cmd_name)


@click.group(
    cls=ServerProgram,
    commands=[init, join, check, recover],
    context_settings=CONTEXT_SETTINGS,
    invoke_without_command=True,
    subcommand_metavar="[COMMAND ...]",
)
@config_option(help="cluster.json, or a list of servers.")
@click.option("--id", "server_id", type=int, metavar="N", help="Id of the server to run.")
@click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path, file_okay=False, readable=False),
    help="The directory prepared by init or join. With --config, keep the server's files in DIR/server-N, or in "
    "DIR if that is its name. Default: next to the configuration.",
)
@click.option(
    "--listen",
    metavar="HOST",
    help="Listen on this host, on the configured ports; '*' means all IPv4 and IPv6 addresses, which suits "
    "containers. Default: the server's configured hosts.",
)
@click.option(
    "--wait",
    is_flag=True,
    help="For containers: wait instead of exiting while the server is removed or replaced. Without --config, also "
    "wait until init or join has prepared DIR.",
)
@click.option("--log-to-stderr", is_flag=True, help="Log to standard error too, even if that isn't a terminal.")
@click.option("--check-config", is_flag=True, help="Only check the configuration, certificates, file access and ports.")
@click.option("--alone", is_flag=True, help="Run a single server that keeps its files in memory only.")
@click.option(
    "--open", "is_open", is_flag=True, help="Serve other machines even without users, and don't warn about missing TLS."
)
@click.option("--host", help=f"With --alone: address to listen on.  [default: {ALONE_AT.host}]")
@click.option("--port", type=click.IntRange(1, 65535), help=f"With --alone: client port.  [default: {ALONE_AT.port}]")
@click.pass_context
def main(
    context: click.Context,
    config_file: Path | None,
    server_id: int | None,
    directory: Path | None,
    listen: str | None,
    wait: bool,
    log_to_stderr: bool,
    check_config: bool,
    alone: bool,
    host: str | None,
    port: int | None,
    is_open: bool,
) -> None:
    """Run one file server in the foreground.

    With only --dir, run the server that init or join prepared there. With --config and --id, run a server of a manually
    configured cluster. Both log to server.log in the server's directory, and also to standard error if that is a
    terminal. With --alone, run a single in-memory server, which has no HTTP port, logs to standard error, and loses its
    files on exit.

    The check and recover commands work on the data of a stopped server.
    """
    require_readable(directory)
    if (command := context.invoked_subcommand) is not None:
        if command in (init.name, join.name) and any(context.params.values()):
            raise click.UsageError(f"put the options after the word {command}")
        return
    if not has_other_mode(context) and secret_selects_standalone(config_file, directory):
        context.invoke(standalone)
        return
    prepare_process(is_open=is_open)
    if wait and directory is None:
        raise click.UsageError("--wait requires --dir")
    if alone:
        if config_file is not None or server_id is not None or directory is not None or listen is not None:
            raise click.UsageError("--alone can't be combined with --config, --id, --dir or --listen")
        if check_config:
            raise click.UsageError("--alone has no configuration to check")
        run_alone(ALONE_AT.host if host is None else host, ALONE_AT.port if port is None else port)
        return
    if config_file is None and server_id is None and directory is not None:
        config_file, server_id = prepared_server(directory, wait=wait)
    if check_config and config_file is not None:
        own = None if server_id is None else server_directory(config_file, directory, server_id)
        check_configuration(config_file, server_id, own, listen)
    elif config_file is None or server_id is None:
        raise click.UsageError(
            "--config and --id are required, or --dir after init or join, or --alone; "
            "for a standalone container, set QUINTET_ADMIN_SECRET"
        )
    elif listen is not None and not is_host(listen):
        raise click.UsageError(
            f"--listen: {listen!r} is not a host name or IP address; the configuration has the ports"
        )
    elif host is not None or port is not None:
        raise click.UsageError("--host and --port require --alone; a cluster's addresses are in its configuration")
    else:
        place = server_directory(config_file, directory, server_id)
        if wait:
            await_permission(place)
        with hangup_needs_terminal(), handed_back(place), restarted_after_crash():
            config = load_or_fail(config_file, server_id, place)
            refuse_standalone(config, config_file)
            server = config.server(server_id)
            if listen is not None:
                server = binding.with_host(server, listen)
            run_member(config, server, place, log_to_stderr=log_to_stderr or sys.stderr.isatty())


@main.command()
@click.pass_context
def standalone(context: click.Context) -> None:
    """Run one server without TLS, for development and CI.

    QUINTET_ADMIN_USER and QUINTET_ADMIN_SECRET (or QUINTET_ADMIN_SECRET_FILE) define an admin whose token and S3 key
    are that secret. QUINTET_BUCKETS and QUINTET_HOSTS are comma-separated lists of buckets to create and of host names
    to accept. Everybody can read a bucket that is listed as NAME:download. QUINTET_ENCRYPTED_DISKS=true declares that
    the disk is encrypted. Every start applies the current values.

    With a secret, the container image needs no arguments. Elsewhere, put --dir before the command, and --listen to
    change the address from 127.0.0.1. The ports are 8080, 8180 for HTTP, and 8380 for S3.
    """
    from fileserver.setup.standalone import environment, provisioning, volume  # noqa: PLC0415 - they take memory

    options = context.find_root().params  # The image always passes --config, so that is ignored.
    directory = options["directory"]
    listen = options["listen"] or ALONE_AT.host
    if directory is None:
        raise click.UsageError("put --dir DIR before the word standalone")
    if has_other_mode(context):
        raise click.UsageError(
            "standalone can't be combined with --id, --wait, --check-config, --alone, --host or --port"
        )
    if not is_host(listen):
        raise click.UsageError(f"--listen: {listen!r} is not a host name or IP address")
    prepare_process(is_open=options["is_open"])
    try:
        settings = environment.read_environment()
        config = volume.open_volume(directory, settings, partial(print, file=sys.stderr))
    except (ConfigError, SetupError, StorageError) as error:
        fail(str(error))
    except PermissionError:
        fail(permission_denied(directory))
    except OSError as error:
        fail(f"{directory}: {error.strerror or error}: mount a volume that user {os.getuid()} can write to")
    configured = config.servers[0]
    # Without TLS, the peer port authenticates nobody, so it stays on loopback.
    server = attrs.evolve(binding.with_host(configured, listen), peer=configured.peer)
    provision = partial(provisioning.provision, settings)
    with hangup_needs_terminal():
        run_member(config, server, data_directory(config), log_to_stderr=True, provision=provision)


def has_other_mode(context: click.Context) -> bool:
    """Return whether any option was given that ``standalone`` doesn't take."""
    options = context.find_root().params
    has_flag = any(options[name] for name in ("wait", "check_config", "alone"))
    has_value = any(options[name] is not None for name in ("server_id", "host", "port"))
    return has_flag or has_value


def secret_selects_standalone(config_file: Path | None, directory: Path | None) -> bool:
    """Return whether the admin's secret is set, unless a lone ``--dir`` names a server of another cluster."""
    has_secret = setting("admin-secret") or setting("admin-secret-file")
    if not has_secret or directory is None:
        return False
    if config_file is not None or not os.path.exists(directory / CONFIG_NAME):
        return True
    try:
        return load_config(directory / CONFIG_NAME).cluster == STANDALONE_CLUSTER_NAME
    except ConfigError as error:
        fail(str(error))


def refuse_standalone(config: ClusterConfig, config_file: Path) -> None:
    """Exit if the volume of ``standalone`` is about to be served like that of a cluster's member."""
    if config.cluster == STANDALONE_CLUSTER_NAME:
        # Here it would listen on all interfaces without TLS, and ignore its variables.
        command = f"quintet-fileserver --dir {shlex.quote(str(config_file.parent))} standalone"
        fail(f"{config_file} belongs to a standalone server: start it with {command}")


def require_readable(directory: Path | None) -> None:
    """Exit if ``--dir`` exists but can't be read."""
    if directory is not None and os.path.exists(directory) and not os.access(directory, os.R_OK):
        fail(permission_denied(directory))


def permission_denied(directory: Path) -> str:
    """Explain that the server can't use its directory, in words that also apply to a container's volume."""
    user = os.getuid()
    why = f"{directory}: Permission denied: user {user} must own this directory and its files, and be able to write"
    with suppress(OSError):
        owner = directory.stat().st_uid
        if owner != user:
            return f"{why}; change the owner, or run the server as user {owner}"
    return why


def prepare_process(*, is_open: bool) -> None:
    """Apply the process-wide settings of a server."""
    disable_huge_pages()  # The gateway inherits this.
    heap.use_one_arena()
    heap.reuse_buffers()
    gc.freeze()  # Searching the modules for garbage would pause the server for tens of milliseconds each time.
    if is_open:
        os.environ[OPEN_VARIABLE] = "1"


def await_permission(place: Path) -> None:
    """Wait while a server is marked as replaced or removed. Nobody can enter a container that keeps restarting."""
    removed = (
        f"this server was removed from its cluster: remove its container, or move {place} away (after init or join, "
        f"all files in {place.parent}) and add the server again"
    )
    for name, why in ((REPLACED_NAME, str(Replaced(place))), (stop_reason.StopReason.LEFT_CLUSTER, removed)):
        if os.path.exists(place / name):
            warn(why)
        while os.path.exists(place / name):
            time.sleep(_POLL_SECONDS)


def await_preparation(directory: Path) -> None:
    """Wait while a directory has no server that may start, or is being prepared. Raises OSError."""
    for place in [*directory.glob("server-*")]:
        await_permission(place)

    def has_server() -> bool:
        has_files = probes.exists(directory / CONFIG_NAME) or any(directory.glob("server-*"))
        return has_files and not probes.exists(directory / UNFINISHED_NAME)  # The mark is written before the files.

    if not has_server():
        warn(f"waiting for init or join to prepare {directory}; if it had a server before, use join")
    while not has_server():
        time.sleep(_POLL_SECONDS)


def prepared_server(directory: Path, *, wait: bool) -> tuple[Path, int]:
    """Return the configuration file and the id of the server that init or join has prepared, or end the program."""
    config_file = directory / CONFIG_NAME
    try:
        if wait:
            await_preparation(directory)
        if probes.exists(directory / UNFINISHED_NAME):
            fail(f"init or join hasn't finished preparing {directory}: run that command again")
        if not probes.exists(config_file):
            fail(f"{directory} has no {CONFIG_NAME}: prepare it with init or join, or add --config and --id")
        config = load_config(config_file)
        server = own_server(config)
    except ConfigError as error:
        fail(str(error))
    except OSError as error:
        fail(f"{directory}: {error.strerror or error}")
    if server is None:
        other_way = "; or let it name only this machine's server" if config.authority_key else ""
        raise click.UsageError(f"--config and --id are required, since {config_file} names several servers{other_way}")
    return config_file, server.server_id


def load_or_fail(config_file: Path, server_id: int, directory: Path) -> ClusterConfig:
    """Return what `load_with_server` does. If that fails, say why in the server's log too, and end the program."""
    try:
        return load_with_server(config_file, server_id, directory)
    except (ConfigError, OSError) as error:
        if probes.is_dir(directory):
            with (
                suppress(OSError),
                server_log.configure(
                    directory / server_log.LOG_NAME, to_stderr=False, context={"server": server_id}, bytes_max=0
                ),
            ):
                log.error("can't serve", extra={"why": str(error)})
        fail(str(error))


def server_directory(config_file: Path, directory: Path | None, server_id: int) -> Path:
    """Return where the server keeps its files. End the program if ``--dir`` is the directory of another server."""
    name = f"server-{server_id}"
    if directory is None:
        return config_file.absolute().parent / name
    given = directory.absolute()
    if given.name == name:
        return directory
    if re.fullmatch(r"server-[0-9]+", given.name):
        fail(f"--dir: {directory} belongs to another server; use {given.parent / name} for server {server_id}")
    return directory / name


def run_alone(host: str, port: int) -> None:
    """Run an in-memory server until a signal stops it."""
    with server_log.configure(None, to_stderr=True, context={}):
        try:
            binding.check_free([("client port", Address(host, port))])
        except binding.AddressUnusable as error:
            fail(str(error))
        with hangup_needs_terminal(), shutdown.handled_signals() as stopped:
            trio.run(until_stopped, stopped, serve_alone, host, port, clock=WakingClock())


def run_member(
    config: ClusterConfig,
    server: ServerConfig,
    directory: Path,
    *,
    log_to_stderr: bool,
    provision: Provision | None = None,
) -> None:
    """Run a server of a cluster, on the addresses of ``server``, until a signal stops it."""
    server_id = server.server_id
    if missing := await_addresses(binding.addresses_of(server)):
        fail(missing, Exit.TRY_AGAIN)
    notify.status("reading the data")
    try:
        make_server_directory(directory)
        with (
            pidfile.held(directory / "pid"),
            server_log.configure(
                directory / server_log.LOG_NAME,
                to_stderr=log_to_stderr,
                context={"server": server_id},
                bytes_max=config.log_file_bytes,
            ),
            shutdown.handled_signals() as stopped,
        ):
            stop_reason.clear(directory)
            try:
                binding.check_free(binding.addresses_of(server))
            except binding.AddressUnusable as error:
                _refuse(str(error))
            if why := binding.unreachable_from(server, config.servers):
                log.warning("other machines can't reach this server: see /etc/hosts", extra={"why": why})
            configured = config.server(server_id).client
            ports = tuple(address.port for address in server.addresses.values())
            http = reachable_at(server.http)
            http_has_tls = config.tls_of("http") is not None
            tls = client_files(config, server_id)
            local = LocalServer(directory, configured, server.client, tls, ports, http, http_has_tls)
            opened = partial(remember_server, local)
            run = partial(serve, config, server_id, directory, server, opened=opened, provision=provision)
            damage = trio.run(until_stopped, stopped, run, clock=WakingClock())
        if damage is not None:
            restarting.restart(damage)
    except pidfile.AlreadyRunning as error:
        fail(f"server {server_id} is already running: {error}")
    except PermissionError:
        fail(permission_denied(directory))
    except OSError as error:
        fail(f"{directory}: {error.strerror or error}")


async def until_stopped(stopped: Callable[[], None], serve_it: Serve, *arguments: object) -> str | None:
    """Serve until a signal or a client asks to stop, and stop cleanly. A later signal ends the process at once.

    If the server fails, end the program. If a restart may repair its log, return the damage instead.

    Args:
        stopped: called when the server has stopped (:func:`fileserver.host.process.shutdown.handled_signals`).
        serve_it: the task to run, which reports when it serves.
        arguments: its arguments.

    """
    end = "stopped"
    why = None
    status = Exit.UNUSABLE
    os_error_status = Exit.UNUSABLE
    is_log_damaged = False
    signalled = trio.Event()
    try:
        async with trio.open_nursery() as watching:
            watching.start_soon(collector.Collector().run)
            async with trio.open_nursery() as nursery:
                watching.start_soon(_cancel_at_signal, nursery.cancel_scope, signalled)
                is_by_client = await nursery.start(serve_it, *arguments)
                log.info("serving", extra={"pid": os.getpid()})
                notify.status("")
                notify.ready()
                if notify.is_service():  # From now on, an error of the system isn't due to the configuration.
                    os_error_status = Exit.TRY_AGAIN
            if not nursery.cancel_scope.cancel_called:
                end = "stopped by a client" if is_by_client() else "stopped after leaving the cluster"
            stopped()
            watching.cancel_scope.cancel()
    except* StorageError as group:
        error = _first(group)
        is_log_damaged = isinstance(error, LogCorrupt)
        is_misused = isinstance(error, DirectoryInUse | WrongDirectory)
        why = str(error)
        status = Exit.UNUSABLE if is_misused else Exit.FAILED
    except* BadEntry as group:
        advice = f"if other servers run a later release than {__version__}, upgrade this one to that release"
        why = f"stopped at an entry of the log, because {_first(group)}; {advice}"
        status = Exit.FAILED
    except* CorruptPage:
        why = "files were corrupted in memory: start the server again, and test this machine's memory"
        status = Exit.TRY_AGAIN if notify.is_service() else Exit.FAILED
    except* (ConfigError, ReleaseTooOld) as group:
        why = str(_first(group))
    except* OSError as group:
        error = _first(group)
        where = f"{error.filename}: " if isinstance(error, OSError) and error.filename else ""
        if not why:  # Several handlers can run, and the status of an earlier one takes precedence.
            status = os_error_status
        why = f"{where}{getattr(error, 'strerror', None) or error}"
    if why is not None:
        if is_log_damaged and not signalled.is_set() and restarting.may_repair(why):
            log.error("restarting to repair the log", extra={"why": why})
            return why
        _refuse(why, status)
    log.info(end)
    return None


def _refuse(why: str, status: Exit = Exit.UNUSABLE) -> NoReturn:
    log.error("can't serve", extra={"why": why})
    fail(why, status)


async def _cancel_at_signal(scope: trio.CancelScope, signalled: trio.Event) -> None:
    """Cancel the server at the first signal. After its repeats, signals have their default effect again."""
    with trio.open_signal_receiver(*shutdown.stop_signals()) as signals:
        number = await anext(signals)
        log.info("stopping", extra={"signal": signal.Signals(number).name})
        signalled.set()
        scope.cancel()
        await shutdown.skip_repeats(signals)


def _first(error: BaseException) -> BaseException:
    """Return the first error of a group, or of the groups within it."""
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


if __name__ == "__main__":
    main(prog_name="bin/fileserver")
