"""Runs ``put`` and ``get``, and ends with the right exit status."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, closing
from types import FrameType
from typing import Final

import anyio
import attrs
import click

from fileserver.cli.common import EXIT_UNUSABLE, fail, handled_signals
from fileserver.cli.fs_commands.connection import client_arguments
from fileserver.cli.fs_commands.errors import EXIT_STATUS, explained_errors
from fileserver.cli.fs_commands.files import sync_arguments
from fileserver.cli.fs_commands.files.sync_arguments import Ends
from fileserver.cli.fs_commands.files.sync_report import PrintedReport
from fileserver.cli.fs_commands.files.targets import command_line, refuse_local_target
from fileserver.client import ClientError, OutcomeUnknownError
from fileserver.client.sync.download import Download
from fileserver.client.sync.exclusions import Exclusions
from fileserver.client.sync.follow import follow
from fileserver.client.sync.local import Directory
from fileserver.client.sync.paths import as_folder, is_directory
from fileserver.client.sync.remote import SyncClient
from fileserver.client.sync.transfer import Rules, Transfer, reason_for
from fileserver.client.sync.upload import Upload

_EXIT_PARTLY_DONE: Final = EXIT_STATUS[OutcomeUnknownError]


@attrs.frozen
class Options:
    """The options of both commands."""

    patterns: Sequence[str]
    is_forced: bool
    deletes: bool
    is_dry_run: bool
    is_verbose: bool
    as_json: bool
    allows_all_links: bool = False
    follows: bool = False
    command: str | None = None


def put(context: click.Context, sources: Sequence[str], target: str | None, options: Options) -> None:
    """Upload files and directories."""
    _check_not_empty(*sources)
    run = _Run(options, is_upload=True)
    found = sync_arguments.local_sources([*map(os.fsencode, sources)], run.report)
    path = None if target is None else os.fsencode(target)
    if target is not None:
        if len(sources) > 1 and os.path.isfile(target):
            fail(
                f"the last argument is the target, but {target} is a local file: add a folder, as in "
                f"{command_line(context, 'put', *sources, target, 'FOLDER/')}, or end the target with /"
            )
        refuse_local_target(context, sources, target)

    async def find_ends(client: SyncClient) -> list[Ends]:
        if path is not None and len(sources) > 1:
            ends = await sync_arguments.upload_several(client, found, path)
        else:
            ends = await sync_arguments.upload_one(client, *found.popitem(), path)
        if options.deletes and b"" in ends[0].roots.values():
            raise click.UsageError("--delete would delete every other file of the cluster: name a folder")
        if path:
            await sync_arguments.warn_about_escapes(client, path, run.report)
        if not client.keeps_attributes:
            run.report.warn("times and permissions aren't stored until all servers are upgraded")
        await client.prefer_leader()
        return ends

    run.start(context, find_ends, lambda transfer: Upload(transfer).run())


def get(context: click.Context, sources: Sequence[str], target: str | None, options: Options) -> None:
    """Download files and folders, once or whenever they change."""
    if options.follows and options.is_dry_run:
        raise click.UsageError("--follow and --dry-run can't be combined")
    if target == "-":
        raise click.UsageError("for standard output, use the command read; for a local file named -, write ./-")
    _check_not_empty(target)
    run = _Run(options, is_upload=False)
    report, paths, local = run.report, [*map(os.fsencode, sources)], None if target is None else os.fsencode(target)

    async def download(transfer: Transfer) -> None:
        runs = Download(transfer, follows=options.follows)
        run.tidy = runs.target.tidy
        is_held_back = False

        async def run_command(is_complete: bool) -> None:
            nonlocal is_held_back
            if options.command is None or options.is_dry_run or not runs.has_changed:
                return
            if not is_complete and not is_held_back:
                report.warn("--exec: the command is held back until a download has no failures")
            if is_held_back := not is_complete:
                return
            runs.has_changed = False
            # With --json, the command's output mustn't get between our lines.
            output = 2 if options.as_json else None
            if status := (await anyio.run_process(options.command, stdout=output, stderr=None, check=False)).returncode:
                report.warn(
                    f"--exec: the command ended with status {status}. The new files are in place, "
                    "and the command won't run again until they change"
                )
                run.has_failed = True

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
        run.summarize()
        await run_command(is_complete)

    run.start(
        context,
        lambda client: sync_arguments.download_ends(client, paths, local, report, follows=options.follows),
        download,
    )


def _check_not_empty(*local_paths: str | None) -> None:
    if "" in local_paths:  # An unset variable of a script would mean the current directory.
        fail("local: The path is empty.")


class _Run:
    """One run of either command."""

    def __init__(self, options: Options, *, is_upload: bool) -> None:
        self.report: Final = PrintedReport(lists=options.is_verbose or options.is_dry_run, as_json=options.as_json)
        self.tidy: Callable[[], None] = lambda: None
        """Cleans up before a signal ends the program."""
        self.has_failed = False
        """Whether something other than a file has failed."""
        self._options: Final = options
        self._is_upload: Final = is_upload
        self._is_summarized = False
        try:
            exclusions = Exclusions(options.patterns)
        except ValueError as error:
            fail(f"--exclude: {error}")
        self._rules: Final = Rules(
            options.deletes, options.is_dry_run, options.is_forced, options.allows_all_links, exclusions
        )

    def start(
        self,
        context: click.Context,
        find_ends: Callable[[SyncClient], Awaitable[list[Ends]]],
        copy: Callable[[Transfer], Awaitable[None]],
    ) -> None:
        """Connect, copy, and end the program."""
        arguments = client_arguments(context)

        async def main() -> tuple[int, str]:
            async with aclosing(SyncClient(**arguments)) as client:
                await client.check_status()
                ends = await find_ends(client)
                if self._rules.deletes and not any(is_directory(root) for each in ends for root in each.roots):
                    raise click.UsageError("--delete is for directories and folders, not for single files")
                return await self._copy_all(client, ends, copy)

        with explained_errors(), handled_signals(self._end_by_signal, signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            status, message = anyio.run(main)
        if message:
            fail(message, status)
        sys.exit(status)

    async def _copy_all(
        self, client: SyncClient, all_ends: list[Ends], copy: Callable[[Transfer], Awaitable[None]]
    ) -> tuple[int, str]:
        """Return the exit status, and the last line if there is one."""
        counts = self.report.counts
        for ends in all_ends:
            transfer = Transfer(client, Directory(ends.directory), ends.roots, self.report, self._rules)
            self.report.paths_of = self._paths_in(transfer)
            try:
                with closing(transfer.directory):
                    await copy(transfer)
            except OSError as error:
                status = _EXIT_PARTLY_DONE if self._has_changed() else EXIT_UNUSABLE
                return status, f"{os.fsdecode(ends.directory)}: {reason_for(error)}"
            except ClientError as error:
                if not self._has_changed():
                    raise
                return _EXIT_PARTLY_DONE, f"{error}; only a part is done, so run the command again"
            finally:
                self.report.hide_bar()
        self.summarize()
        if counts["failed"] and not (counts["transferred"] or counts["unchanged"] or counts["deleted"]):
            return EXIT_UNUSABLE, ""
        return _EXIT_PARTLY_DONE if self.has_failed or counts["failed"] else 0, ""

    def _paths_in(self, transfer: Transfer) -> Callable[[bytes], tuple[bytes, bytes]]:
        def paths_of(path: bytes) -> tuple[bytes, bytes]:
            local = as_folder(transfer.directory.path) + path
            remote = transfer.remote_path(path) if path else transfer.prefix
            return (local, remote) if self._is_upload else (remote, local)

        return paths_of

    def _has_changed(self) -> bool:
        return not self._rules.is_dry_run and bool(self.report.counts["transferred"] or self.report.counts["deleted"])

    def summarize(self) -> None:
        """Print the summary, unless that has been done."""
        if not self._is_summarized:
            self._is_summarized = True
            self.report.summarize(is_dry_run=self._rules.is_dry_run)

    def _end_by_signal(self, number: int, _: FrameType | None) -> None:
        self.tidy()
        signal.signal(number, signal.SIG_DFL)  # Printing can block, and the next signal must still end the program.
        self.report.hide_bar()
        if not self._is_summarized and (self._has_changed() or not self._options.follows):
            advice = "no file is half written, and running the command again does the rest"
            if self._options.command is not None:
                advice = f"the command of --exec hasn't run; {advice}"
            self.report.interrupted(advice, is_dry_run=self._rules.is_dry_run)
        signal.raise_signal(number)
