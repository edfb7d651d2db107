"""``bin/fs undo``: takes back the changes of a period or of one user, and leaves all others."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Final

import click
from click.core import ParameterSource

from fileserver.cli.common import fail, interruptible, warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.confirmation import YES, can_ask, confirm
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
from fileserver.cli.fs_commands.instants import WHEN, report_skipped
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import is_terminal
from fileserver.client import ChangedAgainError, Client, ClientError
from fileserver.client.file_revert import describe_files
from fileserver.client.history.changes import Mistake, encode_author
from fileserver.client.history.losses import active_net
from fileserver.client.history.mount_locks import refuse_locked
from fileserver.client.selection.exclusions import Exclusions, IgnoreFile
from fileserver.client.selection.pattern_mistakes import MistakenPatternError
from fileserver.client.session import run
from fileserver.client.undo.applying import Undo
from fileserver.client.undo.batches import BATCH_FILES
from fileserver.client.undo.planning import LOST_SETTINGS, MAY_BE_ONLY_COPY, UndoPlan, plan_undo
from fileserver.host.process.exit_status import Exit
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.names import path_of, text_of
from fileserver.protocol.fields import NOBODY

_RAISE_QUOTA: Final = (
    "an undo brings files back before it deletes their copies, so raise the quota until it is done, and don't delete "
    "files in this folder: they may be the only copies"
)
_EXAMPLES: Final = """\b
Examples:
  quintet-fs log photos/ --since 2h                     find the first bad change
  quintet-fs undo photos/ --since 1207 --by cleanup -n  see what would happen
  quintet-fs undo photos/ --since 2h --only-deletes     bring back deleted files
"""


@click.command(epilog=_EXAMPLES)
@ExistingName(changes=True, past=True, may_be_top=True).argument("name", metavar="PATH")
@click.option(
    "--since",
    type=WHEN,
    required=True,
    help="The first change to take back: a version (see log), a date such as '2026-05-04 09:00' or an age such as 2h.",
)
@click.option("--until", type=WHEN, help="The last change to take back, in the same forms.  [default: now]")
@click.option("--by", metavar="USER", help="Only this user's changes; without users, those of this client name.")
@click.option("--only-deletes", is_flag=True, help="Only deletions, not renames.")
@click.option("--skip-changed", "skips_changed", is_flag=True, help="Report and skip files that are in the way.")
@click.option("--skip-unknown", "skips_unknown", is_flag=True, help="Report and skip files whose past is unknown.")
@with_patterns
@click.option("-n", "--dry-run", is_flag=True, help="Only list what would be done, and what is in the way.")
@YES
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object.")
@click.pass_obj
def undo(
    cluster: ClusterAccess,
    name: bytes,
    since: int | datetime,
    until: int | datetime | None,
    by: str | None,
    only_deletes: bool,
    skips_changed: bool,
    skips_unknown: bool,
    patterns: Sequence[str | IgnoreFile],
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Take back some changes, and keep all others.

    PATH is a file, or a folder that ends in /. Each file that was changed in the period returns to its state just
    before the first of those changes: a deleted file comes back, and a created one is deleted. Both ends of the period
    are included, and so is all of a transaction.

    If a file has a later change that isn't being taken back, nothing changes and the exit status is 3. The same goes
    for a file that was moved here from a place where the undo can't put it back. Changes that you have already taken
    back don't count. Locks and expiry are treated as by revert -r. Up to 500 files are changed atomically, and more in
    batches. An undo can safely be repeated.

    If a deleted file is skipped, any file that the changes wrote may be its only copy. Files are then replaced or
    deleted only if a retention rule keeps them.

    This asks before it removes content for good; a script needs --yes for that. Unless the safety net has room for
    what the undo removes, it also asks on a terminal before it deletes files, or takes back several users' changes.
    """
    try:
        exclusions = Exclusions(patterns)
    except ValueError as error:
        fail(f"--exclude: {error}")
    with cluster.connected() as client:
        mistake = Mistake(name, since, until, encode_author(by), only_deletes, client.session.name or None)
        try:
            plan = run(plan_undo(client.session, mistake, exclusions, skips_unknown=skips_unknown, warn=warn))
        except MistakenPatternError as error:
            raise click.UsageError(str(error)) from None
        report_skipped(plan.unknown)
        report_expired(plan.expired)
        report_blocked(plan.blocked, "undo")
        progress = partial(_show_progress, plan=plan)
        program = _program(cluster)
        job = Undo(client.session, plan, skips_changed, progress, allows_loss=True, program=program, warn=warn)
        is_refused = bool(plan.conflicts) and not skips_changed
        if dry_run:
            confirm_removal(plan.lost, "", yes=yes, is_dry_run=True)
            _show_plan(plan, as_json=as_json)
            run(refuse_locked(client.session, [*plan.ready]))
        else:
            if not is_refused:
                _confirm(client, plan, yes=yes)
                with interruptible():
                    _run(client, job, name)
            _show_result(job, is_done=not is_refused, as_json=as_json)
        if not plan.ready and not plan.skipped:
            _refuse_empty_selection(name.decode(), mistake, plan)
            warn(_why_nothing(plan, mistake))
        if plan.conflicts and not skips_changed:
            _fail_for_changed(job, is_dry_run=dry_run)
        if plan.postponed:
            _report_postponed(plan)
        if (plan.blocked or plan.postponed or (plan.unknown and not skips_unknown)) and not dry_run:
            sys.exit(Exit.PARTLY_DONE)


def _verb_for(reversal: Reversal) -> str:
    if not reversal.earlier:
        return "delete"
    return "revert" if reversal.current else "undelete"


def _show_plan(plan: UndoPlan, *, as_json: bool) -> None:
    report_permanent(plan.permanent, "would be brought back")
    report_deadlines(plan.expiring)
    _report_buckets(plan)
    if as_json:
        _print_json(plan, len(plan.ready))
        return
    for name in sorted(plan.ready):
        print_line(f"{_verb_for(plan.ready[name])} {shown(name.decode())}")
    for name, why in sorted(plan.conflicts.items()):
        print_line(shown(f"in the way: {name.decode()}: {why}"))
    for name in plan.only_copies:
        print_line(shown(f"not changed: {name.decode()}: {MAY_BE_ONLY_COPY}"))


def _report_buckets(plan: UndoPlan) -> None:
    if plan.deleted_buckets:
        warn(f"{shown(describe_files(plan.deleted_buckets), sys.stderr)}: {LOST_SETTINGS}")


def _report_postponed(plan: UndoPlan) -> None:
    files = shown(describe_files(plan.postponed), sys.stderr)
    warn(f"left for the next run, because the history supplies only one transaction: {files}; run this again")


def _program(cluster: ClusterAccess) -> str:
    """Return the start of a command line that reaches the same cluster as the same user."""
    root = click.get_current_context().find_root()
    options = {key: root.params[key] for key in ("ca", "cert", "key", "user", "token_file")}
    if root.get_parameter_source("servers") is not ParameterSource.DEFAULT:
        options["servers"] = ",".join(map(str, cluster.servers))
    words = [f"--{key.replace('_', '-')}={value}" for key, value in options.items() if value and value != "-"]
    return command_line(*words).rstrip()


def _confirm(client: Client, plan: UndoPlan, *, yes: bool) -> None:
    """Ask before a loss. Unless the safety net has room, also ask a person if the period or user may be mistaken."""
    doubts = _doubts(plan) if can_ask() and not yes and not _net_has_room(client, plan) else []
    for doubt in doubts:
        warn(doubt)
    question = f"Undo the changes to {_files(len(plan.ready))}?"
    if plan.lost:
        confirm_removal(plan.lost, question, yes=yes, is_dry_run=False)
    elif doubts:
        confirm(question)


def _net_has_room(client: Client, plan: UndoPlan) -> bool:
    return not plan.beyond_net and run(active_net(client.session)) is not None


def _doubts(plan: UndoPlan) -> list[str]:
    doubts = []
    if deleted := [name for name, each in plan.ready.items() if not each.earlier]:
        doubts.append(shown(f"This deletes what the changes have created: {describe_files(deleted)}", sys.stderr))
    authors = sorted({author for each in plan.ready.values() for author in each.authors})
    if len(authors) > 1:
        advice = "With --by, it takes back only those of one user."
        doubts.append(f"This takes back the changes of {_listed(authors)}. {advice}")
    return doubts


def _run(client: Client, job: Undo, name: Name) -> None:
    """Apply the undo, and print its inverse command, even if it stops halfway."""
    if len(job.plan.ready) > BATCH_FILES and not job.endangered():
        warn(f"{len(job.plan.ready):,} files are changed in batches; if this is interrupted, run it again")
    try:
        with suppress(ChangedAgainError):  # The plan names these files.
            run(job.run())
    except KeyboardInterrupt:
        warn("interrupted: one more batch may have been applied, which log would show")
        if job.advice:
            warn(job.advice)
        raise
    except ClientError as error:
        cause = error.__cause__ if isinstance(error.__cause__, ClientError) else error
        if cause.reason in (Reason.OVER_QUOTA, Reason.OVER_QUOTA_KEPT):
            warn(_RAISE_QUOTA)
        raise
    finally:
        if job.count:
            _clear_progress()
            advice = advice_to_undo(client, name, job.transactions, job.count)
            warn(f"undid the changes to {_files(job.count)}; {advice}")


def _show_progress(count: int, plan: UndoPlan) -> None:
    if is_terminal(sys.stderr) and count < len(plan.ready):
        print(f"\r{count:,} of {len(plan.ready):,} files", end="", file=sys.stderr, flush=True)


def _clear_progress() -> None:
    if is_terminal(sys.stderr):
        print("\r\x1b[K", end="", file=sys.stderr, flush=True)


def _show_result(job: Undo, *, is_done: bool, as_json: bool) -> None:
    plan = job.plan
    if job.count:
        report_permanent(plan.permanent, "brought back")
        _report_buckets(plan)
    if job.count or not plan.ready:
        report_deadlines(plan.expiring)
    report_conflicts(plan.conflicts)
    if is_done:
        report_only_copies(plan.only_copies)
    if as_json:
        _print_json(plan, job.count)


def _print_json(plan: UndoPlan, count: int) -> None:
    changed = sorted(plan.ready) if count else []
    result = {
        "undone": count,
        "skipped": _paths(sorted(plan.skipped)),
        "files": [{"path": _paths([name])[0], "action": _verb_for(plan.ready[name])} for name in changed],
        "unknown": _paths([*plan.unknown.names, *plan.unknown.prefixes]),
        "expired": _paths(plan.expired),
        "blocked": _paths(plan.blocked),
    }
    print(json.dumps(result))


def _refuse_empty_selection(path: str, mistake: Mistake, plan: UndoPlan) -> None:
    """Fail if a pattern or a single instant has found nothing. Success would suggest that nothing can be recovered."""
    if plan.authors_in_period or plan.unknown:
        return
    if "*" in path:
        advice = "name a file or a folder, and narrow that down with --exclude"
        fail(shown(f"nothing was changed in {path}, which is taken as a name, not as a pattern: {advice}", sys.stderr))
    if isinstance(mistake.since, datetime) and mistake.since == mistake.until:
        instant = mistake.since.astimezone().isoformat(" ")
        fail(f"--since and --until are the same instant, {instant}: for a whole day or minute, end with the next one")


def _why_nothing(plan: UndoPlan, mistake: Mistake) -> str:
    authors = sorted(each or NOBODY for each in plan.authors_in_period)
    if mistake.by is not None and authors and mistake.by not in authors:
        return f"nothing to undo: {shown_name(mistake.by)} changed nothing there, unlike {_listed(authors)}"
    if plan.unknown or plan.expired or plan.blocked:
        return "nothing else to undo"
    if not authors:
        return "nothing to undo: there were no changes in that period"
    return "nothing to undo: the files already have their earlier state, or their changes aren't selected"


def _fail_for_changed(job: Undo, *, is_dry_run: bool) -> None:
    count = len(job.plan.conflicts)
    obstacles = f"{_files(count)} {'is' if count == 1 else 'are'} in the way"
    if job.count:
        fail(f"{obstacles}, but the others are done", Exit.CONFLICT)
    outcome = "nothing would be changed" if is_dry_run else "nothing was changed"
    advice = "--skip-changed undoes the rest"
    if job.plan.wider_folder is not None:
        folder = shlex.quote(shown_name(job.plan.wider_folder))
        advice = (
            f"to move files back to where they came from, undo the folder {folder} instead, first with --dry-run; "
            "--skip-changed would mix them with the earlier files"
        )
    fail(f"{outcome}, because {obstacles}; {advice}", Exit.CONFLICT)


def _files(count: int) -> str:
    return f"{count:,} file{'' if count == 1 else 's'}"


def _listed(authors: Sequence[bytes]) -> str:
    return ", ".join(shown_name(each or NOBODY) for each in authors)


def _paths(names: Sequence[Name]) -> list[str]:
    return [text_of(path_of(name)) for name in names]
