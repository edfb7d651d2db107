"""``bin/fs restore``: load a backup into a cluster, or check it."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from fileserver.backup.archive import BadBackup
from fileserver.backup.public_access import public_permissions
from fileserver.backup.restoring import Backup, ClusterTooOld, DiffersSinceRestore, FileTooLarge, NotEmpty
from fileserver.backup.restoring import check as check_backup
from fileserver.backup.restoring import restore as load
from fileserver.backup.sources import DamagedContent, opened, why_absent
from fileserver.cli.common import PathOption, fail, interruptible, warn
from fileserver.cli.fs_commands.admin.prefixes import shown_prefix
from fileserver.cli.fs_commands.arguments import SettingPrefix
from fileserver.cli.fs_commands.backups.latest import check_latest
from fileserver.cli.fs_commands.backups.reporting import (
    Bar,
    counted,
    counted_settings,
    path_in_backup,
    told_how_far,
    warn_of_unverified,
)
from fileserver.cli.fs_commands.confirmation import YES, confirm_loss
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.terminal import is_terminal
from fileserver.client import ClientError, DeniedError
from fileserver.host.process.exit_status import Exit
from fileserver.model.access.users import ADMIN, ANYONE, Permission
from fileserver.model.formats.dump_formats import WITH_OMITTED_KEYS
from fileserver.model.health.problems import domain_problems
from fileserver.model.names import text_of
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import RELEASED_VERSION, SUPPORTED_VERSION, UNRELEASED_VARIABLE


def _sign_in(cluster: ClusterAccess) -> None:
    if cluster.act_as_admin() is None:
        cluster.apply_login_before_sudo()  # Only root can read the backups of the nightly job.


@click.command()
@click.argument("file", type=PathOption(allow_dash=True))
@click.option("--check", is_flag=True, help="Only check that FILE is a complete and undamaged backup.")
@click.option("--skip-damaged", is_flag=True, help="Report and skip the damaged parts of FILE, and exit with status 5.")
@SettingPrefix().option(
    "--only",
    "only",
    _sign_in,
    metavar="PREFIX",
    help="Restore only the files with this prefix, such as shop/ or 'shop*', into a live cluster.",
)
@click.option("--exact", is_flag=True, help="With --only, treat PREFIX as the full path of one file.")
@SettingPrefix().option(
    "--into", "into", _sign_in, metavar="PREFIX", help="With --only, restore under this prefix instead."
)
@click.option("--overwrite", is_flag=True, help="With --only, replace files that differ from the backup's.")
@click.option("-n", "--dry-run", is_flag=True, help="With --only, list the changes without making them.")
@YES
@JSON
@click.pass_obj
def restore(
    cluster: ClusterAccess,
    file: str,
    check: bool,
    skip_damaged: bool,
    only: str | None,
    exact: bool,
    into: str | None,
    overwrite: bool,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Restore a whole backup, or selected files from it.

    A full restore needs a new cluster, while --only works on any cluster. FILE is a backup file, or a directory created
    by backup --into, such as DIR/latest.

    Files keep their versions, dates and attributes, and their time to live continues. New versions start far above
    those in the backup, so none is reused. Other clients must wait until the restore is complete. If it is interrupted,
    run it again. The exit status is 5 if any file or kept version is missing afterwards, even one that was already lost
    when the backup was made.

    It asks first if it would allow more without signing in than this cluster does, or if FILE is DIR/latest although
    DIR has a newer backup or, for a full restore, one of another cluster. A script needs --yes in these cases.

    Lifecycle rules restart their day counts, and those whose date has passed are disabled.

    If the backup contains users, they replace the new cluster's users and sign in with their old tokens. Their S3
    secret keys are restored only if the backup was taken with --with-keys.

    FILE can be a pipe, or - for standard input. The input is buffered in TMPDIR, so that nothing is changed unless the
    backup is complete.

    With --only, files are written as new versions, with their attributes, which requires only write permission. Nothing
    is deleted. Unless you add --overwrite, existing files that differ from the backup are left unchanged, and the exit
    status is 3.
    """
    if only is None and (exact or into is not None or overwrite or dry_run):
        raise click.UsageError("--exact, --into, --overwrite and --dry-run need --only PREFIX; '' stands for all files")
    if only is not None and check:
        raise click.UsageError("--check reads the whole backup: to check some files, use --only with --dry-run")
    name = "standard input" if file == "-" else file
    if file == "-" and (sys.stdin is None or is_terminal(sys.stdin)):
        fail("standard input has no backup: redirect it with < FILE, or from a pipe")
    if not check:
        _sign_in(cluster)
    bar = Bar("restoring")
    source = sys.stdin.buffer if file == "-" else Path(file)
    try:
        check_latest(Path(file), is_check=check, is_full=only is None, yes=yes, is_dry_run=dry_run)
        if only is not None:
            from fileserver.cli.fs_commands.backups import restore_only as partly  # noqa: PLC0415 - it takes time

            choice = partly.choice_of(cluster, only, into, is_exact=exact)
            backup = opened(source, salvages=skip_damaged)
            with interruptible():
                partly.restore_only(cluster, backup, choice, overwrites=overwrite, is_dry_run=dry_run, as_json=as_json)
            return
        with explained_errors(), told_how_far(bar), bar.shown():
            if check:
                restored = check_backup(source, salvages=skip_damaged)
            else:
                confirm_public = partial(_confirm_public, bar=bar, yes=yes)
                with cluster.bulk_client() as client:
                    restored = load(client, source, bar, salvages=skip_damaged, confirm_public=confirm_public)
    except BadBackup as error:
        _fail_as_bad(name, error)
    except ClusterTooOld as error:
        fail(f"this cluster is too old to restore {name}: start all of its servers with {_needed_release(error)}")
    except FileTooLarge as error:
        fail(f"nothing was restored: {path_in_backup(error.name)} {error}; raise it on all servers, and try again")
    except NotEmpty as error:
        fail(f"this cluster isn't new: {_why_not_new(error)}")
    except OSError as error:
        _fail_as_unreadable(name, file, error)
    if not check:
        _tell_of_outcome(restored)
        _warn_if_signed_out(cluster, restored.settings)
        _list_remaining_tasks(restored, uses_tls=cluster.tls_for(cluster.servers) is not None)
        _warn_of_certificate(cluster, restored.settings)
    _report(restored, _verdict(restored) if check else "restored", as_json=as_json)
    _fail_if_incomplete(name, restored, is_check=check)


def _fail_if_incomplete(name: str, restored: Backup, *, is_check: bool) -> None:
    if restored.damaged or restored.unverified:
        fail(f"{name} is damaged: look for what was left out in another backup", Exit.PARTLY_DONE)
    if not is_check and (restored.lost or restored.lost_versions):
        advice = "look for it in an earlier backup, from which --only brings back files"
        fail(f"everything else was restored, but {name} lacks the lost content: {advice}", Exit.PARTLY_DONE)


def _confirm_public(added: Sequence[Permission], *, bar: Bar, yes: bool) -> None:
    loss = f"the backup lets anyone do more without signing in than this cluster does: {_listed(added)}"
    remedy = "if that access is no longer wanted, choose another backup"
    with bar.paused():
        confirm_loss(loss, "Restore it anyway?", yes=yes, remedy=remedy)


def _listed(permissions: Sequence[Permission]) -> str:
    return ", ".join(f"{level.decode()} {shown_prefix(prefix)}" for level, prefix in permissions)


def _why_not_new(error: NotEmpty) -> str:
    if isinstance(error, DiffersSinceRestore):
        return (
            "an earlier run finished restoring this backup, but files have changed since or were left out; "
            "--only '' --dry-run lists those that are missing or differ"
        )
    return (
        "a backup can only be restored to a cluster in which nothing was ever changed; "
        "restore before you create any bucket, or bring back just the current files with --only ''"
    )


def _tell_of_outcome(restored: Backup) -> None:
    if restored.was_restored_before:
        warn("nothing was changed: an earlier run finished restoring this backup, with the following result")
        warn("users and rules may have changed since then: to review the current permissions, run quintet-fs users")
    else:
        _tell_of_access(restored.settings)


def _fail_as_unreadable(name: str, file: str, error: OSError) -> NoReturn:
    if isinstance(error, FileNotFoundError) and file != "-" and not Path(file).exists():
        advice = (
            "restore reads a backup on this machine; to bring back a file of the cluster, see quintet-fs undo --help"
        )
        fail(f"{name}: {error.strerror}: {advice}", Exit.NO_SUCH_FILE)
    advice = ": run this with sudo" if isinstance(error, PermissionError) else ""
    fail(f"{name}: {error.strerror}{advice}")


def _needed_release(error: ClusterTooOld) -> str:
    if RELEASED_VERSION < error.cluster_version <= SUPPORTED_VERSION:
        return f"release {error.release} or later, and with {UNRELEASED_VARIABLE}=1 until that is released"
    return f"release {error.release} or later"


def _verdict(checked: Backup) -> str:
    if checked.unverified:
        return "readable"
    if checked.damaged or checked.warnings:
        return "intact"
    return "in a good backup"


def _fail_as_bad(name: str, error: BadBackup) -> NoReturn:
    if not isinstance(error, DamagedContent):
        fail(f"{name} can't be restored: {error}")
    if len(error.problems) > 1:  # A single problem is the error's own text.
        for problem in error.problems:
            warn(problem)
    fail(f"{name} can't be restored: {error}; --skip-damaged restores everything else")


def _tell_of_access(settings: ClusterSettings) -> None:
    """Say whom the backup lets in, since that can be more than the cluster had allowed."""
    given = {user.name: user.permissions for user in settings.users if user.name != ANYONE}
    public = public_permissions(settings)
    admins = [
        text_of(name) if (ADMIN, b"") in own else f"{text_of(name)} (folder admin)"
        for name, own in given.items()
        if ADMIN in dict(own)
    ]
    if admins:
        warn(f"the admins are now: {', '.join(admins)}")
        warn("users, tokens and keys that were removed or replaced after the backup work again: check quintet-fs users")
    if admins or public:
        allowed = _listed(public)
        warn(f"without signing in, anyone may: {allowed}" if public else "without signing in, anyone may do nothing")


def _list_remaining_tasks(restored: Backup, *, uses_tls: bool) -> None:
    """Say what the backup didn't contain, and what to do about each part."""
    users = restored.settings.users
    set_key = "set each again with quintet-fs users key NAME --from FILE, or omit --from for a new one"
    if names := [text_of(user.name) for user in users if user.awaits_key]:
        warn(f"to do: without --with-keys, the backup lacks the S3 keys of {', '.join(names)}: {set_key}")
    elif users and restored.dump_format < WITH_OMITTED_KEYS and not any(user.key for user in users):
        warn(f"to do: the backup has no S3 keys, which only --with-keys saves: if any user had one, {set_key}")
    if restored.settings.members_restricted:
        warn("the members are restricted: for a join token, run sudo quintet-fs members invite on a server's machine")
    if uses_tls:
        warn("to do: backups don't contain the CA: if this cluster has a new one, give its ca.pem to all clients")
    warn("to do: backups don't contain cluster.json: repeat your changes on each server, such as a move to port 443")
    if domains := [domain.name for domain in restored.settings.domains]:
        warn(
            "to do: backups don't contain what renews certificates: if you used them, set up "
            f"certbot and the timer quintet-domain@NAME.timer again for {', '.join(domains)}; see docs/one-server.md"
        )
    warn(
        "to do: backups don't contain jobs: schedule the nightly backup again (on a machine with systemd, "
        "run sudo quintet-fs backup --into DIR --service with its earlier options, such as --then), "
        "and set up any mounts. Webhooks also need --set-position 0 to report all files, or --set-position now. "
        "A standby may have newer files than this backup: list the differences with "
        "copy --check, and copy back what you need. Only then resume its copy with one pass of copy --delete, "
        "which discards the rest"
    )


def _warn_if_signed_out(cluster: ClusterAccess, settings: ClusterSettings) -> None:
    """Say so if the restore has replaced the user who ran it, such as the admin that ``init`` has made."""
    user = cluster.user
    if not (settings.users and user):
        return
    with suppress(ClientError), cluster.bulk_client() as client:
        try:
            client.status()
        except DeniedError:
            # The old cluster's token works too, but shouldn't be sent to a staging copy.
            renew = "run quintet-fs --user operator users token NAME on one of its servers"
            use = "run quintet-fs login again" if cluster.login else "sign in"
            warn(
                f"the backup's users have replaced {user}: to give an admin a token for only this cluster, "
                f"{renew}, and {use} with it"
            )


def _warn_of_certificate(cluster: ClusterAccess, settings: ClusterSettings) -> None:
    """Say if a certificate is missing or old. Ask the cluster, which keeps one that was set before the restore."""
    status = cluster.status_of(cluster.servers) if settings.domains else None
    if status is not None:
        for _, message, advice in domain_problems(status):
            warn(f"to do: {message}. {advice}")


def _report(restored: Backup, done: str, *, as_json: bool) -> None:
    """Say what was checked or restored, and fail if the cluster lacks some of it."""
    for name, why in why_absent((*restored.lost, *restored.lost_versions), restored.damaged).items():
        warn(f"{path_in_backup(name)}: {why}")
    warn_of_unverified(restored.unverified)
    for warning in restored.warnings:
        warn(f"warning: {warning}")
    for bucket, rule in restored.disabled_rules:
        why = "its date has passed, so it would delete the restored files"
        warn(f"{path_in_backup(bucket)}: the lifecycle rule {rule!r} is now disabled: {why}")
    if restored.missing_files or restored.missing_versions:
        what = f"{counted(restored.missing_files, 'file')} and {counted(restored.missing_versions, 'kept version')}"
        advice = "keep the backup, and restore it into a new cluster whose servers all run this release"
        fail(f"the restore is incomplete, as the cluster lacks {what}: {advice}", Exit.PARTLY_DONE)
    kept = restored.tally.kept_versions
    if as_json:
        users = len(restored.settings.users)
        quotas = len(restored.settings.quotas)
        lost = [path_in_backup(name) for name in restored.lost]
        damaged = [path_in_backup(name) for name in restored.damaged]
        optional = {"kept_versions": kept, "lost": lost, "damaged": damaged}
        more = {key: it for key, it in optional.items() if it}
        print_json(version=restored.version, files=restored.files, users=users, quotas=quotas, **more)
        return
    what = f"{counted(restored.files, 'file')}{counted_settings(restored.settings)}"
    note = f", with {counted(kept, 'kept version')}" if kept else ""
    if not restored.settings.users:
        note += "; the backup has no users"
    if restored.lost:
        note += f"; it lacks {counted(len(restored.lost), 'lost file')}"
    print(f"{what} {done}, as they were at version {restored.version}{note}")
