"""``bin/fs backup``: save a cluster to a file, a stream or a directory."""

from __future__ import annotations

import errno
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Final

import click

from fileserver.backup.dumps import DumpedFiles
from fileserver.backup.restoring import ONLY_FILES
from fileserver.backup.saving import EVERYTHING, note_backup, save_to_file, save_to_stream
from fileserver.backup.series import LATEST, locked_series
from fileserver.cli.common import PathOption, discard_output, fail, warn
from fileserver.cli.fs_commands.backups.reporting import Bar, counted, counted_settings, fail_if_lost, path_in_backup
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.files.targets import refuse_remote_target
from fileserver.cli.terminal import is_terminal, one_line
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model import queries
from fileserver.model.errors import DENIED
from fileserver.model.values import replace
from fileserver.platforms import support
from fileserver.platforms.local_names import why_forbidden

_STANDARD_OUTPUT: Final = ("-", "/dev/stdout", "/dev/fd/1")
_WHEN_FULL: Final = (
    ": add space, or remove the oldest backups there with rm -r, since --keep acts only after a new one is complete; "
    "they may hold the last copy of files that were deleted since"
)


@click.command()
@click.argument("file", type=PathOption(allow_dash=True), required=False)
@click.option(
    "--into",
    type=PathOption(path_type=Path),
    metavar="DIR",
    help="Create a backup directory in DIR instead of writing FILE.",
)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    metavar="N",
    help="Afterwards, keep only this cluster's newest N backups.",
)
@click.option(
    "--then",
    metavar="COMMAND",
    help="With --into, run this shell command in the new backup's directory, for example to send it off site.",
)
@click.option("--overwrite", is_flag=True, help="Replace FILE if it exists.")
@click.option(
    "--with-keys",
    is_flag=True,
    help="Include the S3 secret keys. Anyone who can read the backup can then impersonate their users.",
)
@click.option("--service", is_flag=True, help="With --into, back up now and every night, under systemd. Requires root.")
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Describe the backup as JSON. With --service, print whether anything changed.",
)
@click.pass_obj
def backup(
    cluster: ClusterAccess,
    file: str | None,
    into: Path | None,
    keep: int | None,
    then: str | None,
    overwrite: bool,
    with_keys: bool,
    service: bool,
    as_json: bool,
) -> None:
    """Back up all files, users and quotas to FILE, or into DIR.

    The cluster keeps running. The backup is a consistent snapshot, including versions, dates, attributes and expiry. If
    the cluster has users, you must be an admin of all files or a user added with --backup (--backup-keys for
    --with-keys).

    Files whose content is lost on all running servers are reported and skipped, and the exit status is 5.

    FILE can be a pipe, or - for standard output. The summary then goes to standard error. A backup into a pipe
    doesn't count as the last backup in the status, since it may never reach a disk.

    With --into, the backup is a directory of plain files, and DIR/latest points to it. Content that is already in the
    previous backup is hard-linked instead of transferred. Each run verifies a thirtieth of it, and downloads corrupt
    files again. --keep neither counts nor removes the backups of other clusters.

    With --then, the backup counts in status and health only if COMMAND succeeds and leaves its files unchanged.
    Otherwise the exit status is 5. COMMAND doesn't inherit your credentials for the cluster. Other local users can
    see its text, so keep secrets in a file that it reads. A backup that has nothing but empty folders counts without
    running COMMAND.
    """
    if then is not None and not then.strip():  # An unset variable would pass for a command that has succeeded.
        raise click.UsageError("--then needs a command, but it is empty")
    query = replace(EVERYTHING, with_keys=with_keys)
    refuse_remote_target(str(into or file or ""))
    if service and (refusal := support.needs_linux("--service")):
        fail(f"{refusal}, or use this system's own scheduler")
    if into is not None:
        if refusal := support.needs_unix("backup --into"):
            fail(f"{refusal}, or back up to a FILE")
        if file is not None or overwrite:
            raise click.UsageError("--into always makes a new directory, so it takes neither FILE nor --overwrite")
        if service:
            from fileserver.cli.fs_commands import jobs  # noqa: PLC0415 - it takes time, and few need it

            jobs.install_backup(cluster, into, keep, then, with_keys=with_keys, as_json=as_json)
        else:
            _back_up_into(cluster, into, keep, then, query, as_json=as_json)
        return
    for option, value in {"--keep": keep, "--then": then, "--service": service}.items():
        if value:
            raise click.UsageError(f"{option} needs --into DIR")
    if file is None:
        raise click.UsageError("Missing argument 'FILE', or --into DIR.")
    _back_up_to_file(cluster, file, query, overwrite=overwrite, as_json=as_json)


def _back_up_to_file(cluster: ClusterAccess, file: str, query: queries.Dump, *, overwrite: bool, as_json: bool) -> None:
    if as_json and file in _STANDARD_OUTPUT:
        raise click.UsageError("--json needs standard output for itself: name a FILE, or use --into DIR")
    is_stream = file in _STANDARD_OUTPUT or Path(file).is_fifo()
    _refuse_unsuitable(file)
    _choose_credentials(cluster)
    name = "standard output" if file == "-" else file
    bar = Bar("saving")
    try:
        with _saving(cluster, bar, query) as client:
            if is_stream:
                with nullcontext(sys.stdout.buffer) if file in _STANDARD_OUTPUT else open(file, "wb") as stream:
                    dump, is_on_disk = save_to_stream(client, stream, bar, query)
            else:
                dump = save_to_file(client, Path(file), bar, query, warn, replace=overwrite)
                is_on_disk = True
    except FileExistsError as error:
        how = "--overwrite, which discards that file" if os.path.isfile(file) else "--into DIR"
        fail(f"{error}: choose another name, or use {how}")
    except OSError as error:
        if file in _STANDARD_OUTPUT:
            discard_output()
        fail(f"{name}: {error.strerror}", Exit.UNWRITABLE)
    if is_on_disk:
        _note(cluster, dump)
    summary = sys.stderr if is_stream else sys.stdout
    if as_json:
        _print_as_json(file, dump, bar)
    elif not (file in _STANDARD_OUTPUT and os.path.sameopenfile(1, 2)):  # With 2>&1, it would spoil the backup.
        print(one_line(f"{name}: {_described(dump, bar)}", summary), file=summary)
    _fail_if_flawed(dump)


def _choose_credentials(cluster: ClusterAccess) -> None:
    cluster.follow_rotations()
    if cluster.act_as_admin() is None:
        cluster.apply_login_before_sudo()  # Often only root can write to the disk for backups.


def _refuse_unsuitable(file: str) -> None:
    if why := why_forbidden(os.fsencode(Path(file).name)):  # On NTFS, 12:30.backup is a hidden stream of the file 12.
        fail(f"{file}: {why}")
    if file in _STANDARD_OUTPUT and is_terminal(sys.stdout):
        fail("a backup isn't text: redirect the output with > FILE, or into a pipe")


@click.command(hidden=True)
@click.pass_obj
def follow(cluster: ClusterAccess) -> None:
    """Keep the members in the login up to date. backup --service runs this between the backups."""
    if cluster.login is None:
        raise click.UsageError("there is no login to keep up to date")
    from fileserver.cli.fs_commands.watchdog import watching_access  # noqa: PLC0415 - few commands need it

    cluster.follow_rotations()
    options = cluster.client_options(signs_in=False)
    with cluster.connected(signs_in=False) as client, watching_access(options, prefix=None):
        run(cluster.follow_members(client.session))


def _back_up_into(
    cluster: ClusterAccess, directory: Path, keep: int | None, then: str | None, query: queries.Dump, *, as_json: bool
) -> None:
    """Back up into a directory, which stays locked during ``then`` so that no other job prunes or moves ``latest``."""
    _choose_credentials(cluster)
    bar = Bar("saving")
    failure = ""
    is_intact = True
    try:
        with locked_series(directory, warn) as series:
            with _saving(cluster, bar, query) as client:
                saved = series.add(client, bar, query)
            if then:
                from fileserver.cli.fs_commands.backups.then import run_in  # noqa: PLC0415 - Windows can't import it

                failure, is_intact = run_in(saved, then, may_use_stdout=not as_json)
            if not failure:
                _note(cluster, saved.dump)
            others = [*map(str, series.of_other_clusters(saved))]
            if as_json:
                more: dict[str, object] = {"error": failure} if failure else {}
                if others:
                    more["others"] = others
                _print_as_json(str(saved.path), saved.dump, bar, new_bytes=saved.fetched_bytes, **more)
            else:
                summary = f"{saved.path}: {_described(saved.dump, bar)}; {saved.fetched_bytes:,} bytes are new"
                if others:  # Other clusters' backups are normal after a restore, so this is no warning.
                    why = "these backups may be of another cluster, so --keep neither counts nor removes them"
                    summary += f"; {why}: {', '.join(others)}"
                print(one_line(summary, sys.stdout), flush=True)
            if failure:
                warn(failure)
            if keep and is_intact:  # A command that fails every night mustn't fill the disk.
                series.prune_after(saved, keep)
    except OSError as error:
        advice = _WHEN_FULL if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
        fail(f"{directory}: {error.strerror}{advice}", Exit.UNWRITABLE)
    _fail_if_flawed(saved.dump)
    if saved.is_latest_stale:
        fail(f"the backup is complete, but {directory / LATEST} doesn't lead to it", Exit.PARTLY_DONE)
    if failure:
        sys.exit(Exit.PARTLY_DONE)


def _fail_if_flawed(dump: DumpedFiles) -> None:
    """Fail if a new backup can't be restored as a whole, or lacks content."""
    if dump.refusal:
        warn(f"this backup can't be restored as a whole: {dump.refusal}; {ONLY_FILES}")
    fail_if_lost([*dump.lost, *dump.lost_versions], "saved")
    if dump.refusal:
        fail("change that in the cluster, and make another backup", Exit.PARTLY_DONE)


@contextmanager
def _saving(cluster: ClusterAccess, bar: Bar, query: queries.Dump) -> Iterator[Client]:
    """Yield a client while the bar is shown. If access is denied, say which permission is needed."""
    with explained_errors(), bar.shown(), cluster.bulk_client() as client:
        try:
            yield client
        except DeniedError as error:
            if error.error != DENIED:
                raise
            what, option = ("a backup with keys", "--backup-keys") if query.with_keys else ("a backup", "--backup")
            raise DeniedError(f"{error}; {what} needs a user with {option}, or with --admin ''") from error


def _note(cluster: ClusterAccess, dump: DumpedFiles) -> None:
    """Update ``last_backup``. The backup is good even if that fails, as it may in a cluster that is in trouble."""
    try:
        with cluster.bulk_client() as client:
            note_backup(client, dump)
    except ClientError as error:
        warn(f"warning: the backup is complete, but the cluster's status may not show it: {error}")


def _described(dump: DumpedFiles, bar: Bar) -> str:
    what = f"{counted(dump.saved_files, 'file')} ({bar.size_bytes:,} bytes){counted_settings(dump.settings)}"
    return f"{what} at version {dump.head.version}"


def _print_as_json(path: str, dump: DumpedFiles, bar: Bar, **more: object) -> None:
    description = {
        "path": path,
        "version": dump.head.version,
        "files": dump.saved_files,
        "size": bar.size_bytes,
        "users": len(dump.settings.users),
        "quotas": len(dump.settings.quotas),
        "lost": [path_in_backup(name) for name in (*dump.lost, *dump.lost_versions)],
    }
    print(json.dumps(description | more), flush=True)
