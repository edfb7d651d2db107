"""``bin/fs``: the client for people and scripts, a thin layer on :mod:`fileserver.client`.

Scripts get plain output: a file's bytes, a version as a number, a list as in the protocol. Tables are for terminals.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from datetime import datetime
from typing import Any, Final

import click
from click.core import ParameterSource

from fileserver import client as library
from fileserver.cli import common
from fileserver.cli.common import CONTEXT_SETTINGS, AddressList, PathOption, PlainNumber, ProgramGroup, fail, warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.content import NotText, TextOutput
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.instants import AT, SKIP_UNKNOWN, file_at, skipped_if_unknown
from fileserver.cli.fs_commands.lazy_commands import LazyCommands, short_help
from fileserver.cli.fs_commands.overview import SECTIONS
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import Duration
from fileserver.client.options import variable_for
from fileserver.client.session import run
from fileserver.client.streaming.local_file import FileWriter
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.registry import default_servers
from raftnode.network.tls.files import TlsFiles

MODULES: Final = {
    "admin.certificates": ("certificates",),
    "admin.domain": ("domain",),
    "admin.health": ("health",),
    "admin.keep": ("keep",),
    "admin.leader": ("leader",),
    "admin.members": ("members",),
    "admin.purge": ("purge",),
    "admin.quota": ("quota",),
    "admin.status": ("status",),
    "admin.stop": ("stop",),
    "admin.top": ("top",),
    "admin.users": ("users",),
    "admin.verify": ("verify",),
    "backups.backup": ("backup", "follow"),
    "job_logins": ("refresh",),
    "backups.copy": ("copy",),
    "backups.restore": ("restore",),
    "completion": ("complete", "completion"),
    "files.cp": ("cp",),
    "files.du": ("du",),
    "files.info": ("info", "stat"),
    "files.list": ("list",),
    "files.log": ("log",),
    "files.ls": ("ls",),
    "files.mkdir": ("mkdir",),
    "files.mv": ("mv",),
    "files.put_get": ("get", "put"),
    "files.revert": ("revert",),
    "files.rm": ("rm",),
    "files.share": ("share",),
    "files.undo": ("undo",),
    "files.versions": ("versions",),
    "files.write": ("append", "cas", "delete", "incr", "touch", "write"),
    "lock": ("lock",),
    "login": ("login", "logout"),
    "mount": ("mount",),
    "notify": ("notify",),
}
"""Where in :mod:`fileserver.cli.fs_commands` the commands are that this module doesn't define."""


class FileClient(ProgramGroup):
    """The group of all commands. Output that can't be written has an exit status of its own."""

    command_class = FileCommand
    exit_os_error = Exit.UNWRITABLE
    reader_may_exit = True

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands in their sections; see click."""
        width = max(map(len, self.commands))
        limit = formatter.width - width - 6
        for title, summaries in SECTIONS.items():
            rows = [(name.ljust(width), short_help(name, summary, limit)) for name, summary in summaries.items()]
            with formatter.section(title):
                formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command; see click. Only the options before it may be repeated, to override an alias."""
        name, command, words = super().resolve_command(ctx, args)
        options = [each for each in words if each.startswith("-") and each != "--"]
        if command is not None and len(options) > 1 and not ctx.resilient_parsing:
            from fileserver.cli.repeated_options import refuse_repeated_options  # noqa: PLC0415 - keeps the start fast

            refuse_repeated_options(command, words, ctx)
        return name, command, words

    def main(self, *arguments: Any, **options: Any) -> Any:
        """Run the program; see click.

        ^C ends the process by the signal, because nothing needs to be cleaned up. So a shell also ends the loop around
        the command, and the exit status can't be mistaken for one of ours.
        """
        with common.handled_signals(signal.SIG_DFL, signal.SIGINT):
            return super().main(*arguments, **options)


def _file_option(name: str, meaning: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return an option for the path of a file, which an environment variable can give as well."""
    variable = variable_for(name)
    help_text = f"{meaning} Default: {variable}."
    return click.option(f"--{name}", type=PathOption(), envvar=variable, metavar="FILE", help=help_text)


@click.group(
    cls=FileClient,
    commands=LazyCommands(MODULES),
    context_settings=CONTEXT_SETTINGS,
    epilog="Exit status: 0 success; 1 no such file; 2 usage error, malformed request, or permission denied; 3 "
    "version mismatch, lock held by another client, or folder already exists; 4 no server executed the "
    "request, and nothing was changed; 5 outcome unknown, or only partly done; 6 the request was executed, "
    "but its output couldn't be written.",
)
@click.option(
    "--servers",
    type=AddressList(),
    envvar=variable_for("servers"),
    default=default_servers,
    metavar="HOST[:PORT],...",
    help="Servers to try, in order, separated by commas or spaces. PORT defaults to 8080. Default: the environment "
    "variable QUINTET_SERVERS, then the cluster in the directory QUINTET_DIR, then the saved login, then the cluster "
    "of a server on this machine.",
)
@click.option(
    "--timeout",
    type=Duration(min=0.1),
    metavar="TIME",
    default=library.DEFAULT_TIMEOUT_SECONDS,
    show_default=True,
    help="Give up after this long without progress, in seconds or with a unit, such as 2m.",
)
@_file_option(
    "ca",
    "Use TLS, and verify the servers against this CA certificate. Not needed on a server's own machine if you "
    "can read its files.",
)
@_file_option("cert", "Client certificate, if the servers require one.")
@_file_option("key", "Private key for --cert, if it is in a separate file.")
@click.option(
    "--user",
    envvar=variable_for("user"),
    metavar="NAME",
    help="Sign in as this user, with the token from QUINTET_TOKEN or --token-file. The user operator needs no "
    "token on a server's own machine if you can read the server's files. Default: QUINTET_USER.",
)
@_file_option("token-file", "Read the token for --user from this file; - is standard input.")
@click.pass_context
def main(
    context: click.Context,
    servers: tuple[Address, ...],
    timeout: float,
    ca: str | None,
    cert: str | None,
    key: str | None,
    user: str | None,
    token_file: str | None,
) -> None:
    """Read and write files in a cluster, and manage it."""
    is_guess = context.get_parameter_source("servers") is ParameterSource.DEFAULT
    if not servers and not is_guess:
        raise click.UsageError("--servers names no server")
    if key and not cert:
        raise click.UsageError("--key needs --cert")
    tls = TlsFiles(cert, key, ca) if ca or cert else None
    cluster = context.obj = ClusterAccess(
        servers, is_guess=is_guess, timeout_seconds=timeout, tls=tls, user=user or None, token_file=token_file
    )
    needs_login = context.invoked_subcommand not in (*MODULES["login"], *MODULES["completion"], "certificates")
    if needs_login:
        cluster.choose_cluster()
    if needs_login and token_file == "-":
        cluster.auth()  # Read the token before the command takes standard input for something else.


FORCE = click.option("--force", is_flag=True, help="Print to a terminal even if the content isn't text.")


@main.command()
@ExistingName(past=lambda options: options["version"] is not None or options["at"] is not None).argument("name")
@click.option("--version", type=PlainNumber(), help="Print the file as it was at this version (see versions).")
@AT
@SKIP_UNKNOWN
@FORCE
@click.pass_obj
def read(
    cluster: ClusterAccess,
    name: bytes,
    version: int | None,
    at: int | datetime | None,
    skips_unknown: bool,
    force: bool,
) -> None:
    """Print a file's content unchanged.

    Only text is printed to a terminal, because control characters can garble the display.
    """
    if version is not None and at is not None:
        raise click.UsageError("--version and --at can't be combined")
    with cluster.connected() as client, skipped_if_unknown(skips_unknown):
        if at is not None:
            version = file_at(client, name, at).version
        _print_file(client, name, version, force)


@main.command()
@ExistingName().argument("names", nargs=-1, required=True, metavar="NAME...")
@FORCE
@click.pass_obj
def cat(cluster: ClusterAccess, names: tuple[bytes, ...], force: bool) -> None:
    """Print the content of files, one after the other.

    Each file is printed as with read. Missing files are reported, and the rest are still printed.
    """
    from fileserver.client.streaming.read_ahead import read_ahead  # noqa: PLC0415 - only cat needs it

    exit_status = Exit.OK
    with cluster.connected() as client:
        for name, content in zip(names, read_ahead(client.session, names), strict=True):
            try:
                _print_file(client, name, None, force, content)
            except library.NoSuchFileError as error:
                warn(shown(str(error), sys.stderr))
                exit_status = Exit.NO_SUCH_FILE
    sys.exit(exit_status)


def _print_file(
    client: library.Client, name: bytes, version: int | None, force: bool, content: bytes | None = None
) -> None:
    """Print a file, which is streamed unless its ``content`` has been read already."""
    text = TextOutput(sys.stdout.buffer) if is_terminal(sys.stdout) and not force else None
    output = text or sys.stdout.buffer
    try:
        if content is None:
            client.read_into(name, output, version=version)
        else:
            run(FileWriter(client.session.driver, output).write([content]))
        if text is not None:
            text.finish()
    except NotText:
        label = shown(name.decode(), sys.stderr)
        fail(f"{label} isn't text: redirect the output with > FILE, or print it with --force", FileClient.exit_os_error)
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main(prog_name="bin/fs")
