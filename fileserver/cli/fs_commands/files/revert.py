"""``bin/fs revert``: brings back an earlier version of a file, or an earlier state of a folder."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from operator import itemgetter
from typing import Final, NamedTuple

import attrs
import click

from fileserver.cli.common import PlainNumber, fail, interruptible, warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.exclude_options import with_patterns
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.files.revert_notes import (
    advice_to_undo,
    confirm_removal,
    report_blocked,
    report_conflicts,
    report_deadlines,
    report_expired,
    report_only_copies,
    report_permanent,
    shown_name,
)
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.instants import AT, SKIP_UNKNOWN, absence, announce, report_skipped, skipped_if_unknown
from fileserver.cli.fs_commands.spelling import is_folder, shown, with_slash
from fileserver.cli.terminal import is_terminal
from fileserver.client import BadRequestError, Client, ClientError, GoneError
from fileserver.client.file_revert import Reverted, plan_loss, revert_version
from fileserver.client.history.cluster_version import require_upgraded
from fileserver.client.history.mount_locks import refuse_locked
from fileserver.client.history.past import Located, cluster_date_us, is_folder_name, locate
from fileserver.client.history.transactions import describe_rounding
from fileserver.client.selection.choosing import Selection, select, select_file
from fileserver.client.selection.clashes import refuse_clash
from fileserver.client.selection.exclusions import Exclusions, IgnoreFile
from fileserver.client.selection.pattern_mistakes import MistakenPatternError
from fileserver.client.session import expect, run
from fileserver.client.undo.batches import BATCH_FILES
from fileserver.client.undo.inverse import find_transaction
from fileserver.client.undo.planning import UndoPlan
from fileserver.client.undo.reverting import begin_batches, plan_revert, revert_at_once
from fileserver.host.process.exit_status import Exit
from fileserver.model.answers import Details
from fileserver.model.commands import CheckUnlocked
from fileserver.model.errors import Reason
from fileserver.model.keeping.ttls import Chosen
from fileserver.model.queries import Info

_END_OF_TIME: Final = datetime(9999, 1, 1, tzinfo=UTC)


class _Options(NamedTuple):
    """The options that go with ``--at``."""

    is_recursive: bool
    is_dry_run: bool
    skips_unknown: bool
    exclusions: Exclusions
    yes: bool


@click.command()
@ExistingName(changes=True, past=True, may_be_top=itemgetter("recursive")).argument("name")
@click.option("--version", type=PlainNumber(), help="The version of the file to return to (see versions).")
@AT
@SKIP_UNKNOWN
@with_patterns
@click.option("-r", "-R", "--recursive", is_flag=True, help="NAME is a folder: revert all files below it. Needs --at.")
@click.option("-n", "--dry-run", is_flag=True, help="Only list what would be done. Needs --at.")
@YES
@click.pass_obj
def revert(
    cluster: ClusterAccess,
    name: bytes,
    version: int | None,
    at: int | datetime | None,
    skips_unknown: bool,
    patterns: Sequence[str | IgnoreFile],
    recursive: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Revert a file or folder to an earlier version.

    The earlier content and attributes are written as a new version, which is printed. An existing file keeps its
    expiry, and a deleted one gets the TTL of that version. A note is printed if a file may gain or lose an expiry.

    With -r, everybody's later changes are discarded, and files that didn't exist at that time are deleted; undo takes
    back only certain changes. Locks are left alone, and expired files come back only if they were permanent at that
    time. Up to 5,000 changed files are reverted atomically (at most 500 if others are excluded or skipped), and more in
    batches. If a lock or a file that was just created is in the way, the exit status is 5.
    If a mount has locked one of them, or its database, nothing changes and the exit status is 3.

    This asks before it replaces content that can't be brought back; a script needs --yes for that.

    A version that exists only in the history is uploaded again. The exit status is then 3 if another client changes the
    file concurrently.
    """
    if (version is None) is (at is None):
        raise click.UsageError("say what to return to, with either --version or --at")
    if at is None and (recursive or dry_run):
        raise click.UsageError("-r and --dry-run need --at, which also takes a version")
    if patterns and not recursive:
        raise click.UsageError("--exclude is for folders, and needs -r")
    try:
        options = _Options(recursive, dry_run, skips_unknown, Exclusions(patterns), yes)
    except ValueError as error:
        fail(f"--exclude: {error}")
    with cluster.connected() as client, skipped_if_unknown(skips_unknown):
        if version is not None:
            _revert_version(client, name, version, options)
        elif at is not None:
            _revert_to_instant(client, name, at, options)


def _revert_version(client: Client, name: bytes, version: int, options: _Options) -> None:
    _confirm_file(client, name, version, None, options)
    _report_file(name, run(revert_version(client.session, name, version, allows_loss=True)))
    with suppress(ClientError):  # The revert has succeeded, and the exit status must say so.
        if is_terminal(sys.stderr) and not client.info(name).attributes:
            old = expect(Details, run(client.session.call(Info(name, version=version)))).file
            if not old.modified_us:
                unknown = f"the attributes that {shown_name(name)} had aren't known"
                warn(f"warning: {unknown}, so get gives it the default mode")


def _revert_to_instant(client: Client, name: bytes, at: int | datetime, options: _Options) -> None:
    recursive = options.is_recursive
    if recursive and name and is_folder(client, name):
        name = with_slash(name)  # The folder is meant even if it had no files then.
    then = run(locate(client.session, name, at, prefers_folder=recursive, skips_unknown=options.skips_unknown))
    is_tree = is_folder_name(then.name)
    if not then.existed and not (recursive and is_tree and client.list(then.name, limit=1)):
        raise absence(name, then.instant)
    if is_tree and not recursive:
        raise BadRequestError(f"{name.decode()} is a folder: add -r to include all its files")
    run(require_upgraded(client.session))
    run(refuse_clash(client.session, then.name, then.instant.version))
    if rounding := run(describe_rounding(client.session, then.name, at)):
        warn(rounding)
    chosen = Chosen(then.instant.version, run(cluster_date_us(client.session, at)))
    if is_tree:
        _revert_folder(client, then, chosen, options)
        return
    if options.exclusions.patterns:
        raise click.UsageError(f"--exclude is for folders, but {shown_name(name)} was a file")
    announce(then.instant)
    if recursive:
        present = run(select_file(client.session, then.name))
        earlier = run(select_file(client.session, then.name, at=then.instant.version))
        if _name_skipped(present) or _name_skipped(earlier):
            report_blocked([*earlier.files])
            if earlier.files and not options.is_dry_run:
                sys.exit(Exit.PARTLY_DONE)
            return
        if not options.is_dry_run:
            run(refuse_locked(client.session, [then.name]))
    version = client.info(then.name, at=chosen.version).version
    _confirm_file(client, then.name, version, chosen, options)
    if options.is_dry_run:
        print_line(f"revert {shown(then.name.decode())}")
    else:
        _revert_file(client, then.name, version, chosen, respects_locks=recursive)


def _confirm_file(client: Client, name: bytes, version: int, at: Chosen | None, options: _Options) -> None:
    lost = run(plan_loss(client.session, name, version, at))
    confirm_removal(lost, "Revert the file?", yes=options.yes, is_dry_run=options.is_dry_run)


def _revert_file(client: Client, name: bytes, version: int, at: Chosen, *, respects_locks: bool) -> None:
    conditions = [CheckUnlocked(name)] if respects_locks else []
    reverted = run(revert_version(client.session, name, version, conditions=conditions, at=at, allows_loss=True))
    _report_file(name, reverted)
    warn(advice_to_undo(client, name, [reverted.version], 1))


def _report_file(name: bytes, reverted: Reverted) -> None:
    print(reverted.version)
    if reverted.may_have_gained_expiry or (reverted.was_deleted and reverted.exptime):
        warn(f"{shown_name(name)} expires in {reverted.exptime:,} s; use touch to change that")
    elif reverted.may_have_lost_expiry:
        report_permanent([name], "brought back")


def _revert_folder(client: Client, then: Located, chosen: Chosen, options: _Options) -> None:
    folder = then.name
    plan, suits_store = _plan(client, folder, chosen, options)
    announce(then.instant)
    report_expired(plan.expired)
    report_blocked(plan.blocked)
    confirm_removal(plan.lost, "Revert the folder?", yes=options.yes, is_dry_run=options.is_dry_run)
    if options.is_dry_run:
        report_permanent(plan.permanent, "would be brought back")
        report_deadlines(plan.expiring)
        for name, each in sorted(plan.ready.items()):
            print_line(f"{'revert' if each.earlier else 'delete'} {shown(name.decode())}")
        return
    progress = _Progress(client, folder)
    count = None
    if suits_store:
        try:
            count = progress.revert_at_once(then, plan)
        except GoneError:  # A version has been removed since the plan was made.
            plan, _ = _plan(client, folder, chosen, options)
    if count is None:
        if len(plan.ready) > (0 if suits_store else BATCH_FILES):
            warn(f"{len(plan.ready):,} files have changed: they are reverted in parts, not all at once")
        with interruptible():
            count = progress.revert_in_parts(plan)
    report_permanent(plan.permanent, "brought back")
    with suppress(ClientError):
        _report_expiring(client, folder)
    report_deadlines(plan.expiring)
    report_conflicts(plan.conflicts)
    if count:
        progress.report()
    else:
        is_whole = not (options.exclusions.patterns or plan.unknown or plan.expired or plan.blocked or plan.conflicts)
        warn(f"nothing was changed: the {'files' if is_whole else 'other files'} are as they were then")
    if plan.conflicts:
        fail("to discard those changes too, revert again", Exit.PARTLY_DONE)
    if plan.blocked:
        sys.exit(Exit.PARTLY_DONE)


@attrs.define
class _Progress:
    """Reverts a folder, and records its transactions so that exactly these can be undone."""

    _client: Client
    _folder: bytes
    _count: int = 0
    _transactions: list[int] = attrs.Factory(list)

    def revert_at_once(self, then: Located, plan: UndoPlan) -> int | None:
        """Return how many files one command has reverted; None if there are too many."""
        session = self._client.session
        before = self._client.instant(self._folder, _END_OF_TIME, skip_unknown=True).version
        try:
            self._count = run(revert_at_once(session, then.name, then.instant.version))
        except BadRequestError as error:
            if error.reason in (Reason.TOO_MANY_CHANGED, Reason.TOO_MUCH_WORK):
                return None
            raise
        with suppress(ClientError):  # The revert has succeeded, and the exit status must say so.
            if self._count and (version := run(find_transaction(session, self._folder, before, plan.ready))):
                self._transactions.append(version)
        return self._count

    def revert_in_parts(self, plan: UndoPlan) -> int:
        """Return how many files have been reverted. If that is interrupted, say how to undo the part that is done."""
        job = run(begin_batches(self._client.session, self._folder, plan, allows_loss=True))
        self._transactions = job.transactions
        try:
            self._count = run(job.run())
        except BaseException as error:
            self._count = job.count
            if isinstance(error, KeyboardInterrupt):
                warn("interrupted: one more part may have been reverted, which log would show")
            if self._count:
                self.report()
            raise
        return self._count

    def report(self) -> None:
        """Say how many files were reverted, and how to undo that."""
        advice = advice_to_undo(self._client, self._folder, self._transactions, self._count)
        warn(f"reverted {self._count:,} file{'' if self._count == 1 else 's'}; {advice}")


def _name_skipped(selection: Selection) -> bool:
    """Name each lock, since any writer can mark a file as one. Return whether there are any."""
    for name in selection.skipped:
        warn(f"left alone, because it belongs to a lock: {shown_name(name)}")
    return bool(selection.skipped)


def _report_expiring(client: Client, folder: bytes) -> None:
    """Name the locks, and warn of other files that expire."""
    selection = run(select(client.session, folder))
    _name_skipped(selection)
    if expiring := [name for name, file in selection.files.items() if file.deadline_us]:
        advice = f"if that is part of the damage, run {command_line('touch', shown_name(expiring[0]), '0')}"
        warn(f"warning: {len(expiring):,} of the files will expire; {advice}")


def _plan(client: Client, folder: bytes, at: Chosen, options: _Options) -> tuple[UndoPlan, bool]:
    """Return the changes, and whether one command can make them. Name the unknown files and their possible copies."""
    skips = options.skips_unknown
    try:
        plan = run(plan_revert(client.session, folder, at, options.exclusions, skips_unknown=skips, warn=warn))
    except MistakenPatternError as error:
        raise click.UsageError(str(error)) from None
    report_skipped(plan.changes.unknown)
    report_only_copies(plan.changes.only_copies)
    return plan.changes, plan.suits_store
