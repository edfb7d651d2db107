"""``bin/fs restore --only``: its checks, its output and its exit status."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Mapping

import click

from fileserver.backup.partial.selection import Choice, ChosenFiles
from fileserver.backup.partial.writing import Writer
from fileserver.backup.sources import Opening
from fileserver.cli.common import fail
from fileserver.cli.fs_commands.backups.reporting import path_in_backup, warn_of_unverified
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.files.targets import refuse_local_target
from fileserver.cli.fs_commands.files.transfer_report import PrintedReport
from fileserver.cli.terminal import one_line
from fileserver.client import BadRequestError, Client, ClientError
from fileserver.client.arguments import encode_prefix
from fileserver.client.explicit_prefixes import explicit_prefix, refuse_starred_target
from fileserver.client.history.databases import find_databases
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.names import name_of, path_of, text_of
from fileserver.model.queries import MayWrite
from fileserver.model.sqlite_files import JOURNAL_SUFFIXES, database_of


class _Report(PrintedReport):
    def skipped(self, path: bytes, why: str) -> None:
        self.counts["skipped"] += 1
        if self._as_json:
            self._print_json(action="skip", path=text_of(path))
        else:
            self.warn(f"{text_of(path)}: not restored, because {why}")

    def summarize(self, *, is_dry_run: bool) -> None:
        self.hide_bar()
        counts = {"restored": self.counts["transferred"]}
        counts |= {key: self.counts[key] for key in ("unchanged", "skipped", "failed")}
        if self._as_json:
            self._print_json(action="summary", dry_run=is_dry_run, bytes=self.counts["bytes"], **counts)
        else:
            totals = ", ".join(f"{count:,} {key}" for key, count in counts.items() if count or key == "restored")
            print(totals + (" (dry run: nothing was changed)" if is_dry_run else ""), flush=True)
        if counts["skipped"]:
            self.warn(
                "to replace the skipped files, use --overwrite, which discards their changes since the backup; "
                "to keep both, use --into"
            )


def choice_of(cluster: ClusterAccess, only: str, into: str | None, *, is_exact: bool) -> Choice:
    """Return the files that the options name. Refuse an ``--into`` that would garble their names."""
    with explained_errors():
        name = encode_prefix(os.fsencode(only))
        if not is_exact:
            refuse_starred_target(name, os.fsencode(into or ""))
            name = _restored_prefix(name)
            only = only.removesuffix("*")
        prefix = path_of(name)
        target = prefix if into is None else path_of(encode_prefix(os.fsencode(into)))
    is_folder = not prefix or prefix.endswith(b"/")
    is_into_folder = not target or target.endswith(b"/")
    if is_folder and not is_into_folder:
        meant = shlex.quote(f"{into}/")
        raise click.UsageError(f"--only names a folder, so --into has to end with a slash too: use --into {meant}")
    if is_into_folder and not is_folder:
        meant = shlex.quote(f"{into}{only.rpartition('/')[2]}")
        folder = shlex.quote(f"{only}/")
        raise click.UsageError(
            f"--into replaces all of {only}: use --into {meant}, or --only {folder} for the files of a folder"
        )
    if into and into != only:
        refuse_local_target(cluster, into)
    return Choice(prefix, target, is_exact)


def _restored_prefix(typed: bytes) -> bytes:
    try:
        return explicit_prefix(typed)
    except BadRequestError as error:
        raise BadRequestError(f"{error}; for a single file, add --exact") from None


def restore_only(
    cluster: ClusterAccess, backup: Opening, choice: Choice, *, overwrites: bool, is_dry_run: bool, as_json: bool
) -> None:
    """Restore the chosen files. Raises BadBackup and OSError."""
    report = _Report(lists=True, as_json=as_json)
    with cluster.connected() as client:
        if choice.into:  # Reading the backup may take long, so a missing permission should show first.
            run(client.session.call(MayWrite(name_of(choice.into), is_prefix=True)))
        with backup as source:
            selection = ChosenFiles(source, choice)
            if not selection.files and not selection.lost:
                fail(one_line(_why_nothing(choice, selection), sys.stderr), Exit.NO_SUCH_FILE)
            is_chosen = _journals_of_chosen_databases(client, name_of(choice.into), selection)
            databases = {*map(database_of, is_chosen)}
            writer = Writer(client, report, overwrites=overwrites, is_dry_run=is_dry_run, watched=databases)
            try:
                writer.restore(selection)
            except ClientError as error:
                done = report.counts["transferred"]
                if is_dry_run or not done:
                    raise
                report.hide_bar()
                advice = f"only {done:,} of {selection.files:,} files were restored; run the command again for the rest"
                fail(f"{error}: {advice}", Exit.PARTLY_DONE)
            finally:
                report.hide_bar()
    report.summarize(is_dry_run=is_dry_run)
    warnings = _warnings_of_journals(is_chosen, selection, writer, overwrites=overwrites)
    for warning in warnings:
        report.warn(warning)
    warn_of_unverified(selection.unverified)
    if report.counts["failed"] or selection.unverified:
        sys.exit(Exit.PARTLY_DONE)
    if report.counts["skipped"] or warnings:
        sys.exit(Exit.CONFLICT)
    if report.has_lost_output:
        sys.exit(Exit.UNWRITABLE)


def _journals_of_chosen_databases(client: Client, prefix: bytes, selection: ChosenFiles) -> dict[bytes, bool]:
    """Return the cluster's journals that belong to a chosen database, and whether each of them is chosen too."""
    journals = [it.name for it in client.scan(prefix) if it.size_bytes and it.name.endswith(JOURNAL_SUFFIXES)]
    if not journals:
        return {}
    chosen = {*journals, *map(database_of, journals)}.intersection(entry.name for entry in selection)
    databases = run(find_databases(client.session, chosen.intersection(map(database_of, journals)), {}))
    return {it: it in chosen for it in journals if database_of(it) in databases}


def _warnings_of_journals(
    is_chosen: Mapping[bytes, bool], selection: ChosenFiles, writer: Writer, *, overwrites: bool
) -> list[str]:
    """Return a warning for each journal that wasn't restored, although its database is now the backup's."""
    warnings = {
        journal: _advice_on_journal(journal, writer, overwrites=overwrites)
        for journal in is_chosen
        if not is_chosen[journal] or journal in writer.not_restored
    }
    for name, journal in selection.omitted_journals.items():
        # Restoring the journal alone could put it next to a newer database.
        warnings[journal] = (
            f"the backup also has {path_in_backup(name)}, without which SQLite may find the backup's database outdated "
            "or damaged: to get both, end the prefix with a star, leave out --exact and --overwrite, "
            "and restore --into an unused name"
        )
        if journal in is_chosen:
            warnings[journal] += (
                f"; keep the cluster's {path_in_backup(journal)}, which may hold the latest transactions, "
                "but don't let SQLite apply it to a replaced database"
            )
    return [warning for journal, warning in warnings.items() if database_of(journal) not in writer.not_restored]


def _advice_on_journal(journal: bytes, writer: Writer, *, overwrites: bool) -> str:
    """Return what to do about a journal that would undo the restore of its database, or damage it."""
    path = path_in_backup(journal)
    if not overwrites and database_of(journal) not in writer.written:
        # The database may have been idle since the backup, or an interrupted run may have restored it.
        return (
            f"{path} isn't from the backup, and may hold the latest transactions, so keep it; "
            "if you are restoring its database, stop the program and run this again with --overwrite"
        )
    if journal in writer.not_restored:
        remedy = "and replace that journal with --overwrite, from another backup if this one is damaged"
    else:
        remedy = "delete that journal, and restore again"
    return (
        f"SQLite would apply {path}: stop the program, {remedy}; "
        "it may hold the latest transactions, so first save it with its database if you need those"
    )


def _why_nothing(choice: Choice, selection: ChosenFiles) -> str:
    prefix = text_of(choice.prefix)
    what = f"the backup has no file {'named' if choice.is_exact else 'whose path begins with'} '{prefix}'"
    if selection.has_kept_versions:
        return f"{what}, only kept versions: use an earlier backup, or restore all of this one into a new cluster"
    return f"{what}: --only '' --dry-run lists the files that the cluster lacks"
