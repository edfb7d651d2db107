"""``bin/fs mount``: show a folder as a directory."""

from __future__ import annotations

import asyncio
import logging
import os
import resource
import signal
import sys
import tempfile
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, Final

import click

from fileserver.cli.common import PathOption, check_directory, discard_output, fail, hangup_needs_terminal, warn
from fileserver.cli.fs_commands.arguments import Folder, Operands
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.instants import AT, SKIP_UNKNOWN
from fileserver.cli.outcome import SERVICE_JSON
from fileserver.cli.terminal import one_line
from fileserver.client.options import ClientOptions
from fileserver.client.plain_asyncio import asyncio_session
from fileserver.host.process.exit_status import Exit
from fileserver.model.names import name_of, path_of
from fileserver.mount.fuse.mounting import (
    LostWritesError,
    MountBrokeError,
    MountError,
    check_system,
    checked_directory,
    hidden_files_warning,
)
from fileserver.mount.options import MountOptions
from fileserver.platforms.machine import disable_huge_pages
from fileserver.protocol.fields import NOBODY
from fileserver.protocol.requests import MOUNT_MARK, Introduce
from fileserver.systemd import notify

_DISK_TEMPORARY: Final = "/var/tmp"
"""Unlike /tmp, this is hardly ever in memory."""


_FOLDER: Final = Folder(
    changes=lambda options: not options["read_only"] and options["at"] is None,
    past=lambda options: options["at"] is not None,
)


@click.command()
@Operands(_FOLDER, lambda count: slice(1 if count == 2 else 0)).argument("paths", nargs=-1, metavar="[FOLDER] DIR")
@click.option("--read-only", is_flag=True, help="Refuse all changes.")
@click.option("--allow-other", is_flag=True, help="Allow access by other local users, subject to file permissions.")
@click.option("--cached", is_flag=True, help="Read faster, but see other machines' changes a few milliseconds later.")
@AT
@SKIP_UNKNOWN
@click.option(
    "--spool",
    type=PathOption(path_type=Path),
    metavar="DIR",
    help=f"Directory that buffers large writes until they are saved. Default: TMPDIR, or else {_DISK_TEMPORARY}.",
)
@click.option(
    "--service", is_flag=True, help="Mount now and at boot, under systemd. Implies --allow-other; needs root."
)
@SERVICE_JSON
@click.pass_obj
def mount(
    cluster: ClusterAccess,
    paths: tuple[Any, ...],
    read_only: bool,
    allow_other: bool,
    cached: bool,
    at: int | datetime | None,
    skips_unknown: bool,
    spool: Path | None,
    service: bool,
    as_json: bool,
) -> None:
    """Mount a folder as a local directory.

    Any number of machines can mount a folder at once, and file locks apply across all of them. Without FOLDER, the
    whole cluster is mounted. With --at, the mount is a read-only view of that point in time. Requires Linux and
    fusermount3.

    The command stays in the foreground. ^C, SIGTERM or fusermount3 -u DIR flushes pending writes and unmounts. The exit
    status is 5 if writes couldn't be saved.
    """
    if as_json and not service:
        raise click.UsageError("--json needs --service")
    if len(paths) not in {1, 2} or not paths[-1]:
        raise click.UsageError("name a directory, or a folder and a directory, such as: shop/ /mnt/shop")
    folder: bytes = paths[0] if paths[1:] else b""
    read_only = read_only or at is not None
    given = click.get_current_context().find_root().params
    credential_files = [
        str(given[name]) for name in ("ca", "cert", "key", "token_file") if given[name] not in {None, "", "-"}
    ]
    try:
        check_system()
        if service:
            from fileserver.cli.fs_commands import jobs  # noqa: PLC0415 - it takes time, and few need it

            level = "read" if read_only else "write"
            jobs.install_mount(cluster, folder, Path(paths[-1]).resolve(), spool, level, as_json=as_json)
            return
        spool = (spool or _default_spool()).absolute()
        directory = checked_directory(paths[-1], [str(spool), *credential_files])
        check_directory(spool, 0o700)
        options = MountOptions(
            folder=path_of(folder),
            is_read_only=read_only,
            is_cached=cached,
            at=at,
            skips_unknown=skips_unknown,
            uid=os.getuid(),
            gid=os.getgid(),
            allows_others=allow_other,
            spool_directory=str(spool),
            report=warn,
        )
        _allow_many_files()
        disable_huge_pages()
        logging.basicConfig(format="%(message)s")
        cluster.follow_rotations(waits=True)
        client = cluster.client_options()
        import uvloop  # noqa: PLC0415 - the help needn't wait for this

        with hangup_needs_terminal(), explained_errors():
            uvloop.run(_serve(cluster, client, options, directory))
    except LostWritesError as error:
        fail(str(error), Exit.PARTLY_DONE)
    except MountBrokeError as error:
        fail(str(error), Exit.TRY_AGAIN if notify.is_service() else Exit.UNUSABLE)
    except MountError as error:
        fail(str(error))


async def _serve(cluster: ClusterAccess, client: ClientOptions, options: MountOptions, directory: Path) -> None:
    from fileserver.cli.fs_commands.rotation import RotatingToken  # noqa: PLC0415 - few commands need it
    from fileserver.cli.fs_commands.watchdog import watching_access  # noqa: PLC0415 - few commands need it
    from fileserver.mount.fuse.serving import Mount  # noqa: PLC0415 - the help needn't wait for this

    warning = hidden_files_warning(directory)
    if warning is not None:
        warn(warning)
    session = asyncio_session(client)
    session.servers.greeting = [Introduce(MOUNT_MARK), Introduce(session.name or NOBODY)]
    following = asyncio.create_task(cluster.follow_members(session))
    try:
        served = Mount(session, options, directory)

        def stop() -> None:
            # A supervisor would kill the mount during the full wait, before it has named the files with lost writes.
            if isinstance(client.auth, RotatingToken):
                client.auth.limit_wait(cluster.timeout_seconds)
            served.end()

        hangup = [] if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else [signal.SIGHUP]  # nohup ignores it.
        for number in (signal.SIGINT, signal.SIGTERM, *hangup):
            asyncio.get_running_loop().add_signal_handler(number, stop)
        line = f"mounted {os.fsdecode(options.folder) or 'all files'} on {directory}"
        loop = asyncio.get_running_loop()
        prefix = name_of(options.folder)
        with watching_access(client, prefix, lambda why: loop.call_soon_threadsafe(served.give_up, why)):
            await served.serve(lambda is_empty: _announce(f"{line} (no files yet)" if is_empty else line))
    finally:
        following.cancel()
        await session.close()


def _default_spool() -> Path:
    is_usable = not os.environ.get("TMPDIR") and os.access(_DISK_TEMPORARY, os.W_OK)
    return Path(_DISK_TEMPORARY if is_usable else tempfile.gettempdir())


def _allow_many_files() -> None:
    """Raise the limit of open files, since each file with large unsaved writes has a temporary one."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def _announce(line: str) -> None:
    """Tell the user that the directory is ready, and systemd too if it waits for that."""
    try:
        print(one_line(line, sys.stdout), flush=True)
    except OSError:  # The mount is of use without a reader.
        discard_output()
    notify.ready()
