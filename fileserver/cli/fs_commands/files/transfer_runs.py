"""Runs ``put`` and ``get``, and ends with the right exit status."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing, nullcontext
from datetime import datetime
from functools import partial
from itertools import product
from types import FrameType
from typing import Final

import attrs
import click

from fileserver.cli.common import end_by_signal, fail, handled_signals
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.files.targets import command_line, refuse_remote_target
from fileserver.cli.fs_commands.files.transfer_report import PrintedReport
from fileserver.cli.fs_commands.instants import announce
from fileserver.client import ClientError, DeniedError, NotAppliedError
from fileserver.client.plain_asyncio import asyncio_session
from fileserver.client.selection.exclusions import Exclusions, IgnoreFile
from fileserver.client.transfer.ends import UsageError, transfers_to_get, transfers_to_put
from fileserver.client.transfer.get import Get
from fileserver.client.transfer.put import Put
from fileserver.client.transfer.remote import Remote
from fileserver.client.transfer.report import Report, reason_for
from fileserver.client.transfer.transfer import Rules, Transfer
from fileserver.host.process.caller_environment import caller_environment
from fileserver.host.process.exit_status import Exit
from fileserver.lazy import rare_collections
from fileserver.model.names import name_of
from fileserver.platforms.console import expand_home, expand_wildcards, stop_signals

_STANDARD_ERROR: Final = 2


@attrs.frozen(kw_only=True)
class Options(Rules):
    """The options of both commands. `_Run` turns the patterns into the exclusions."""

    patterns: Sequence[str | IgnoreFile]
    is_verbose: bool
    as_json: bool
    yes: bool = False
    follows: bool = False
    command: str | None = None
    at: int | datetime | None = None


def put(cluster: ClusterAccess, sources: Sequence[str], target: str | None, options: Options) -> None:
    """Upload files and directories."""
    _check_not_empty(*sources)
    sources = [match for each in sources for match in expand_wildcards(expand_home(each))]
    run = _Run(options, is_put=True)
    found = _local_sources([*map(os.fsencode, sources)], run.report)
    path = None if target is None else os.fsencode(target)
    if target is not None and len(sources) > 1 and os.path.isfile(target):
        fail(
            f"the last argument is the target, but {target} is a local file: add a folder, as in "
            f"{command_line('put', *sources, target, 'FOLDER/')}, or end the target with /"
        )
    prepared: deque[Put] = deque()

    async def prepare(transfer: Transfer) -> None:
        prepared.append(Put(transfer))
        await prepared[-1].prepare()

    run.start(
        cluster,
        lambda client: transfers_to_put(client, found, path, run.report, run.options, are_several=len(sources) > 1),
        prepare,
        lambda _: prepared.popleft().run(),
    )


def _local_sources(arguments: Sequence[bytes], report: Report) -> dict[bytes, bytes]:
    """Return the real path for each argument of ``put`` that exists. End the program if none does."""
    found = {}
    errors = {}
    for argument in arguments:
        try:
            found[argument] = os.path.realpath(argument, strict=True)
        except OSError as error:
            errors[argument] = error
    for number, (argument, reason) in enumerate(errors.items(), 1):
        if not found and number == len(errors):
            status = Exit.NO_SUCH_FILE if isinstance(reason, FileNotFoundError) else Exit.UNUSABLE
            fail(f"{os.fsdecode(argument)}: {reason_for(reason)}", status)
        report.failed(argument, reason_for(reason))
    return found


def get(cluster: ClusterAccess, sources: Sequence[str], target: str | None, options: Options) -> None:
    """Download files and folders, once or whenever they change."""
    if options.follows and options.is_dry_run:
        raise click.UsageError("--follow and --dry-run can't be combined")
    if options.follows and options.at is not None:
        raise click.UsageError("--follow and --at can't be combined, because the past doesn't change")
    if target == "-":
        raise click.UsageError("for standard output, use the command read; for a local file named -, write ./-")
    _check_not_empty(target)
    if target is not None:
        refuse_remote_target(target)
    run = _Run(options, is_put=False)
    paths = [*map(os.fsencode, sources)]
    local = None if target is None else os.fsencode(expand_home(target))

    async def plan(client: Remote) -> list[Transfer]:
        return await transfers_to_get(
            client, paths, local, run.report, run.options, follows=options.follows, at=options.at
        )

    run.start(cluster, plan, lambda transfer: _Download(run, transfer).run(cluster))


class _Download:
    """One transfer of ``get``, with the summary and the ``--exec`` command that follow each pass."""

    def __init__(self, run: _Run, transfer: Transfer) -> None:
        self._run: Final = run
        self._transfer: Final = transfer
        self._get: Final = Get(transfer, follows=run.options.follows)
        self._is_command_held_back = False

    async def run(self, cluster: ClusterAccess) -> None:
        """Download once or, with ``--follow``, until the program is interrupted."""
        self._run.tidy = self._get.target.tidy
        if self._run.options.follows:
            await self._follow(cluster)
        else:
            await self._download_once()

    async def _follow(self, cluster: ClusterAccess) -> None:
        from fileserver.cli.fs_commands import watchdog  # noqa: PLC0415 - few commands need it
        from fileserver.client.transfer.follow import follow  # noqa: PLC0415 - it loads the watches

        def stop(message: str) -> None:
            try:
                self._get.target.tidy()
            finally:
                watchdog.exit_now(message)

        prefix = await self._listable_prefix() if cluster.user else None
        with watchdog.watching_access(cluster.client_options(), prefix, stop):
            await follow(self._transfer, self._get, self._after_pass)

    async def _listable_prefix(self) -> bytes | None:
        """Return the prefix for the access check; None for public files that can be read but not listed."""
        prefix = name_of(self._transfer.prefix)
        try:
            await self._transfer.client.list(prefix, limit=1)
        except DeniedError:
            return None
        except NotAppliedError:  # The download reports the outage, and retries.
            pass
        return prefix

    async def _download_once(self) -> None:
        if self._run.options.deletes:
            from fileserver.client.transfer.origin import run_with_origin  # noqa: PLC0415 - few commands need it

            is_complete = await run_with_origin(self._transfer, self._get)
        else:
            is_complete = await self._get.run()
        instant = self._transfer.client.shown_instant
        if instant is not None:
            announce(instant)
        self._run.summarize()
        await self._run_command_if_due(is_complete=is_complete)

    async def _after_pass(self, is_complete: bool) -> None:
        """Finish one pass of ``--follow``. Only the first pass shows a progress bar."""
        report = self._run.report
        report.hide_bar()
        report.shows_bar = False
        if report.counts["transferred"] or report.counts["deleted"]:
            report.summarize(is_dry_run=False)
        report.begin_run()
        await self._run_command_if_due(is_complete=is_complete)

    async def _run_command_if_due(self, *, is_complete: bool) -> None:
        """Run the ``--exec`` command if files have changed since it last ran.

        After a pass with failures, the command would see a mix of old and new files. So it is held back, and
        ``has_changed`` stays set: the next complete pass runs the command even if that pass changes nothing.
        """
        options = self._run.options
        if options.command is None or options.is_dry_run or not self._get.has_changed:
            return
        if is_complete:
            self._is_command_held_back = False
            self._get.has_changed = False
            await self._run_command(options.command)
        elif not self._is_command_held_back:
            self._run.report.warn("--exec: the command is held back until a download has no failures")
            self._is_command_held_back = True

    async def _run_command(self, command: str) -> None:
        # With --json, the command's output must not be mixed into ours.
        output = _STANDARD_ERROR if self._run.options.as_json else None
        process = await asyncio.create_subprocess_shell(command, stdout=output, env=caller_environment())
        await process.wait()
        if process.returncode:
            self._run.report.warn(
                f"--exec: the command ended with status {process.returncode}. The new files are in place, "
                "and the command won't run again until they change"
            )
            self._run.has_failed = True


def _check_not_empty(*local_paths: str | None) -> None:
    if "" in local_paths:  # An unset variable of a script would mean the current directory.
        fail("local: The path is empty.")


class _Run:
    """One run of either command."""

    def __init__(self, options: Options, *, is_put: bool) -> None:
        self.report: Final = PrintedReport(
            lists=options.is_verbose or options.is_dry_run,
            as_json=options.as_json,
            yes=options.yes,
            is_dry_run=options.is_dry_run,
        )
        self.tidy: Callable[[], None] = lambda: None
        """Cleans up before a signal ends the program."""
        self.has_failed = False
        """Whether something other than a file has failed."""
        self._is_put: Final = is_put
        self._is_summarized = False
        try:
            exclusions = Exclusions(options.patterns)
        except ValueError as error:
            fail(f"--exclude: {error}")
        self.options: Final = attrs.evolve(options, exclusions=exclusions)

    def start(
        self,
        cluster: ClusterAccess,
        plan: Callable[[Remote], Awaitable[list[Transfer]]],
        *phases: Callable[[Transfer], Awaitable[None]],
    ) -> None:
        """Connect, take all transfers through one phase after the other, and end the program."""
        cluster.follow_rotations(waits=self.options.follows)
        options = cluster.client_options()

        async def connect_and_plan(stack: AsyncExitStack) -> list[Transfer]:
            await stack.aclose()  # An earlier attempt may have left a client open.
            # The default event loop of Windows can't watch sockets without AnyIO, which takes long to load.
            session = options.async_session() if sys.platform == "win32" else asyncio_session(options)
            return await plan(await stack.enter_async_context(Remote.connected(session, writes=self._is_put)))

        async def main() -> tuple[Exit, str]:
            async with AsyncExitStack() as stack:
                try:
                    if self.options.follows:
                        from fileserver.client.transfer.follow import plan_patiently  # noqa: PLC0415 - it loads the watches

                        transfers = await plan_patiently(lambda: connect_and_plan(stack), self.report)
                    else:
                        transfers = await connect_and_plan(stack)
                except UsageError as error:
                    raise click.UsageError(str(error)) from None
                return await self._copy_all(transfers, phases)

        collections = nullcontext() if self.options.follows else rare_collections()  # A follower runs for months.
        with explained_errors(), handled_signals(self._end_by_signal, *stop_signals()), collections:
            status, message = asyncio.run(main())
        if message:
            fail(message, status)
        if status == Exit.OK and self.report.has_lost_output:
            status = Exit.UNWRITABLE
        sys.exit(status)

    async def _copy_all(
        self, transfers: list[Transfer], phases: Sequence[Callable[[Transfer], Awaitable[None]]]
    ) -> tuple[Exit, str]:
        """Return the exit status, and the last line if there is one."""
        counts = self.report.counts
        for phase, transfer in product(phases, transfers):
            self.report.paths_of = partial(transfer.whole_paths, is_put=self._is_put)
            try:
                with closing(transfer.directory):
                    await phase(transfer)
            except OSError as error:
                status = Exit.PARTLY_DONE if self._has_changed() else Exit.UNUSABLE
                return status, f"{os.fsdecode(transfer.directory.path)}: {reason_for(error)}"
            except ClientError as error:
                if not self._has_changed():
                    raise
                return Exit.PARTLY_DONE, f"{error}; only a part is done, so run the command again"
            finally:
                self.report.hide_bar()
        self.summarize()
        if counts["failed"] and not (counts["transferred"] or counts["unchanged"] or counts["deleted"]):
            return Exit.UNUSABLE, ""
        if self.has_failed or counts["failed"]:
            return Exit.PARTLY_DONE, ""
        return Exit.OK, ""

    def _has_changed(self) -> bool:
        return not self.options.is_dry_run and bool(self.report.counts["transferred"] or self.report.counts["deleted"])

    def summarize(self) -> None:
        """Print the summary, unless that has been done."""
        if not self._is_summarized:
            self._is_summarized = True
            self.report.summarize(is_dry_run=self.options.is_dry_run)

    def _end_by_signal(self, number: int, _: FrameType | None) -> None:
        self.tidy()
        signal.signal(number, signal.SIG_DFL)  # Printing can block, and the next signal must still end the program.
        self.report.hide_bar()
        if not self._is_summarized and (self._has_changed() or not self.options.follows):
            advice = "no file is half written, and running the command again does the rest"
            if self.options.command is not None:
                advice = f"the command of --exec hasn't run; {advice}"
            self.report.interrupted(advice, is_dry_run=self.options.is_dry_run)
        end_by_signal(number)
