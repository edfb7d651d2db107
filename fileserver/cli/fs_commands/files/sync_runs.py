"""Runs ``put`` and ``get``: finds out what the arguments mean, and ends with the right exit status."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import aclosing, closing, suppress
from os.path import abspath, basename, isdir, realpath, split
from types import FrameType
from typing import Final

import anyio
import attrs
import click

from fileserver.cli.common import EXIT_UNUSABLE, fail, handled_signals
from fileserver.cli.fs_commands.connection import client_arguments
from fileserver.cli.fs_commands.errors import EXIT_STATUS, explained_errors
from fileserver.cli.fs_commands.files.sync_report import PrintedReport
from fileserver.client import ClientError, DeniedError, NoSuchFileError, OutcomeUnknownError
from fileserver.sync.download import Download
from fileserver.sync.follow import follow
from fileserver.sync.local import Directory, is_plain
from fileserver.sync.remote import SyncClient
from fileserver.sync.transfer import Transfer, reason_for
from fileserver.sync.upload import Upload

_EXIT_PARTLY_DONE: Final = EXIT_STATUS[OutcomeUnknownError]


@attrs.frozen
class Options:
    """The flags of both commands."""

    deletes: bool
    is_dry_run: bool
    is_verbose: bool
    as_json: bool
    follows: bool = False


@attrs.frozen
class _Ends:
    """What is copied; see `Transfer`."""

    directory: bytes
    path: bytes
    file_name: bytes | None = None


def put(context: click.Context, local: bytes, path: bytes | None, options: Options) -> None:
    """Upload a file or directory."""
    try:
        real = realpath(local, strict=True)
    except OSError as error:
        fail(f"{os.fsdecode(local)}: {reason_for(error)}", 1 if isinstance(error, FileNotFoundError) else EXIT_UNUSABLE)
    name = basename(abspath(local))
    if isdir(real):
        ends = _Ends(local, _as_folder(name if path is None else path))
        if options.deletes and not ends.path:
            fail("--delete would delete every other file of the cluster: name a folder")
    else:
        directory, file_name = split(real)
        ends = _Ends(directory, (path or b"") + name if not path or path.endswith(b"/") else path, file_name)
    _check_utf8(ends.path)

    async def find_ends(_: SyncClient) -> _Ends:
        return ends

    async def upload(transfer: Transfer, report: PrintedReport) -> bool:
        if not transfer.client.keeps_attributes:
            report.warn("times and permissions aren't stored until all servers are upgraded")
        await transfer.client.prefer_leader()
        await Upload(transfer).run()
        report.summarize(is_dry_run=options.is_dry_run)
        return True

    _run(context, options, find_ends, upload, is_upload=True)


def get(context: click.Context, path: bytes, local: bytes | None, command: str | None, options: Options) -> None:
    """Download a file or folder, once or whenever it changes."""
    if options.follows and options.is_dry_run:
        raise click.UsageError("--follow and --dry-run can't be combined")
    if local == b"-":
        raise click.UsageError("for standard output, use the command read; for a local file named -, write ./-")
    _check_utf8(path)

    async def find_ends(client: SyncClient) -> _Ends:
        folder = _as_folder(path)
        if path != folder:
            with suppress(DeniedError):  # A permission for conf/ doesn't include conf.
                if await client.find(path) is not None:
                    return _file_target(path, local)
            if not await client.tree(folder, limit=1):
                hint = "; to wait for a folder, end its path with /" if options.follows else ""
                raise NoSuchFileError(f"there is no such file or folder: {path.decode()}{hint}")
        return _Ends(local or _last_component(path), folder)

    async def download(transfer: Transfer, report: PrintedReport) -> bool:
        runs = Download(transfer)

        async def run_command(is_complete: bool) -> bool:
            if command is None or options.is_dry_run or not runs.has_changed or not is_complete:
                return True
            runs.has_changed = False
            # With --json, the command's output mustn't get between our lines.
            process = await anyio.run_process(command, stdout=2 if options.as_json else None, stderr=None, check=False)
            if process.returncode:
                report.warn(f"--exec: the command ended with status {process.returncode}")
            return not process.returncode

        async def after_run(is_complete: bool) -> None:
            report.hide_bar()
            report.shows_bar = False
            if report.counts["transferred"] or report.counts["deleted"]:
                report.summarize(is_dry_run=False)
            report.begin_run()
            await run_command(is_complete)

        if options.follows:
            await follow(transfer, runs, after_run)
        is_complete = await runs.run()
        report.summarize(is_dry_run=options.is_dry_run)
        return await run_command(is_complete)

    _run(context, options, find_ends, download, is_upload=False)


def _as_folder(path: bytes) -> bytes:
    return path if not path or path.endswith(b"/") else path + b"/"


def _last_component(path: bytes) -> bytes:
    name = path.removesuffix(b"/").rpartition(b"/")[2]
    if not is_plain(name):
        raise click.UsageError(f"no local name follows from {path.decode()!r}: add LOCAL")
    return name


def _file_target(path: bytes, local: bytes | None) -> _Ends:
    if local is None or local.endswith(b"/") or isdir(local):
        return _Ends(local or b".", path, _last_component(path))
    directory, name = split(local)
    return _Ends(directory or b".", path, name)


def _check_utf8(path: bytes) -> None:
    try:
        path.decode()
    except UnicodeDecodeError:
        fail(f"{path.decode('utf-8', 'backslashreplace')}: a path must be valid UTF-8; give another PATH")


def _run(
    context: click.Context,
    options: Options,
    find_ends: Callable[[SyncClient], Awaitable[_Ends]],
    copy: Callable[[Transfer, PrintedReport], Awaitable[bool]],
    *,
    is_upload: bool,
) -> None:
    """Connect, and copy. ``copy`` returns whether everything apart from the files has succeeded."""
    arguments = client_arguments(context)

    async def main() -> tuple[int, str]:
        async with aclosing(SyncClient(**arguments)) as client:
            await client.check_version()
            ends = await find_ends(client)
            if options.deletes and ends.file_name is not None:
                raise click.UsageError("--delete is for directories and folders, not for single files")
            return await _copy(client, ends, options, copy, is_upload=is_upload)

    with explained_errors():
        status, message = anyio.run(main)
    if message:
        fail(message, status)
    sys.exit(status)


async def _copy(
    client: SyncClient,
    ends: _Ends,
    options: Options,
    copy: Callable[[Transfer, PrintedReport], Awaitable[bool]],
    *,
    is_upload: bool,
) -> tuple[int, str]:
    """Return the exit status, and the last line if there is one."""

    def paths_of(path: bytes) -> tuple[bytes, bytes]:
        local, remote = _as_folder(ends.directory) + path, transfer.remote_path(path)
        return (local, remote) if is_upload else (remote, local)

    def end_by_signal(number: int, _: FrameType | None) -> None:
        directory.discard_unfinished()
        report.hide_bar()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    report = PrintedReport(paths_of, lists=options.is_verbose or options.is_dry_run, as_json=options.as_json)
    directory, counts = Directory(ends.directory), report.counts
    transfer = Transfer(client, directory, ends.path, ends.file_name, report, options.deletes, options.is_dry_run)
    try:
        with closing(directory), handled_signals(end_by_signal, signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            has_succeeded = await copy(transfer, report)
    except OSError as error:
        return EXIT_UNUSABLE, f"{os.fsdecode(ends.directory)}: {reason_for(error)}"
    except ClientError as error:
        if options.is_dry_run or not (counts["transferred"] or counts["deleted"]):
            raise
        return _EXIT_PARTLY_DONE, f"{error}; only a part is done, so run the command again"
    finally:
        report.hide_bar()
    if counts["failed"] and not (counts["transferred"] or counts["unchanged"] or counts["deleted"]):
        return EXIT_UNUSABLE, ""
    return 0 if has_succeeded and not counts["failed"] else _EXIT_PARTLY_DONE, ""
