"""``bin/fs copy``: copy files to another cluster, once or continuously."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import click

from fileserver.backup.batches import status_of
from fileserver.backup.copying import Pass, is_source_missing, list_differences
from fileserver.backup.standby.comparing import Pair, WrongSource
from fileserver.backup.standby.losses import Concern
from fileserver.backup.standby.rules import RuleCopier
from fileserver.cli.common import AddressList, PathOption, fail, warn
from fileserver.cli.fs_commands.arguments import JobPrefix
from fileserver.cli.fs_commands.backups import standby
from fileserver.cli.fs_commands.backups.copy_questions import ask
from fileserver.cli.fs_commands.backups.reporting import Bar, counted, fail_if_lost, path_in_backup, told_how_far
from fileserver.cli.fs_commands.backups.target import target_access, warn_of_missing_settings
from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.watchdog import staying_connected
from fileserver.cli.terminal import one_line
from fileserver.client import Client, ClientError
from fileserver.client.arguments import encode_prefix
from fileserver.client.explicit_prefixes import explicit_prefix, is_plain_prefix
from fileserver.client.selection.choosing import may_read_all
from fileserver.client.session import rule_set_in, run
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.model.files import Name
from fileserver.model.health.protection import all_disks_encrypted
from fileserver.model.queries import ListRules
from fileserver.platforms import support
from raftnode.network.tls.files import TlsFiles


@click.command()
@JobPrefix().argument("prefix", default="")
@click.option(
    "--to",
    "targets",
    type=AddressList(),
    required=True,
    metavar="HOST:PORT,...",
    help="Servers of the target cluster, separated by commas or spaces.",
)
@click.option(
    "--to-ca", type=PathOption(), metavar="FILE", help="CA certificate of the target cluster.  [default: --ca]"
)
@click.option("--to-cert", type=PathOption(), metavar="FILE", help="A client certificate with its key, for --to-ca.")
@click.option("--follow", is_flag=True, help="Keep sending changes until stopped.")
@click.option(
    "--delete",
    is_flag=True,
    help="Delete files that exist only on the target.",
)
@click.option("--check", is_flag=True, help="Only list the differences, and exit with 1 if there are any.")
@click.option("-n", "--dry-run", "is_dry_run", is_flag=True, help="List the changes without making them.")
@click.option("--service", is_flag=True, help="With --follow, run under systemd, also after a reboot. Requires root.")
@YES
@JSON
@click.pass_obj
def copy(
    cluster: ClusterAccess,
    prefix: str,
    targets: tuple[Address, ...],
    to_ca: str | None,
    to_cert: str | None,
    follow: bool,
    delete: bool,
    check: bool,
    is_dry_run: bool,
    service: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Copy the files under PREFIX to another running cluster.

    Files on the target are overwritten if they differ, and its extra files are kept. The copies get new versions, and
    expire when the originals do. They keep their attributes, and record the original's date in the mtime attribute.
    They show one instant of the source, or else the exit status is 5. Users, quotas, retention rules, kept versions and
    bucket settings aren't copied. PREFIX must be empty, or end in one of / - _ . : *

    It asks before it discards changes that other clients made on the target, deletes files that never came from this
    source, or empties the target. A script needs --yes for that.

    With --delete, the exit status is 0 only if both clusters end up with identical files. With --follow, the target
    becomes a standby: it receives every change, and the output shows the replication lag. If another client changes the
    standby, the command stops with status 2, even with --yes. Both options also copy retention rules, if permitted.

    If the target has users, set QUINTET_TO_USER, and QUINTET_TO_TOKEN or QUINTET_TO_TOKEN_FILE, to sign in to it.
    Write permission there is enough.
    """
    if not targets:
        raise click.UsageError("--to names no server")
    same = {*targets}.intersection(cluster.servers)  # From here, a stored member's address may lead to another cluster.
    if same and (same.intersection(cluster.known(()).given) or cluster.status_of(cluster.known(same))):
        fail(f"--to: {same.pop()} belongs to the cluster to copy from: use --servers to name that")
    if to_cert and not to_ca:
        raise click.UsageError("--to-cert needs --to-ca")
    if follow and check:
        raise click.UsageError("--check compares the clusters once, so it can't have --follow")
    if follow and is_dry_run:
        raise click.UsageError("--dry-run lists the changes of one pass, so it can't have --follow")
    tls = None if to_ca is None else TlsFiles(to_cert, ca=to_ca)
    is_only_reading = check and not delete
    prefix = prefix.removesuffix("*") if is_only_reading else _copied_prefix(prefix, installs=service)
    if service:
        _install(cluster, targets, tls, prefix, follows=follow, as_json=as_json)
        return
    cluster.follow_rotations(waits=follow)
    other = target_access(cluster, targets, tls)
    other.follow_rotations(waits=follow)
    bar = Bar("copying")
    with (
        explained_errors(),
        told_how_far(bar, targets),
        cluster.bulk_client() as source,
        other.bulk_client() as target,
    ):
        _warn_of_plain_disks(source, target)
        pair = Pair(source.session, target.session, encode_prefix(os.fsencode(prefix)), deletes=delete)
        try:
            if run(is_source_missing(pair, mirrors=delete or check)):
                missing = f"no file's name begins with {prefix}; give it as ls shows it"
                if not follow:
                    fail(missing, Exit.FAILED)
                warn(f"waiting for files: {missing}")
            if follow:
                with staying_connected(cluster, source, pair.prefix), staying_connected(other, target, pair.prefix):
                    standby.follow(pair, targets[0], partial(ask, yes=yes), as_json=as_json)
            elif check:
                _check(pair, as_json=as_json)
            else:
                run(_copy_once(pair, bar, yes=yes, is_dry_run=is_dry_run, as_json=as_json))
        except WrongSource as error:
            fail(str(error))


def _copied_prefix(typed: str, *, installs: bool) -> str:
    """Return the prefix without its star. An installed job's prefix means just what it says."""
    encoded = os.fsencode(typed)
    if is_plain_prefix(encoded):
        return typed
    if not support.needs_linux("--service"):
        from fileserver.systemd import jobs  # noqa: PLC0415 - it takes time, and few need it

        is_stored = jobs.has_copy(typed) if installs else jobs.is_copy_job()
        if is_stored:
            return typed
    with explained_errors():
        explicit_prefix(encode_prefix(encoded))
    return typed.removesuffix("*")


def _warn_of_plain_disks(source: Client, target: Client) -> None:
    with suppress(ClientError):  # The copy itself reports an outage, or with --follow waits for its end.
        if status_of(source).encrypted_disks and not all_disks_encrypted(status_of(target).servers):
            warn("warning: only the source cluster declares encrypted_disks, so the copies may be stored unencrypted")


def _check(pair: Pair, *, as_json: bool) -> None:
    differences = run(list_differences(pair))
    for name, difference in differences.items():
        if as_json:
            print_json(difference=difference, path=path_in_backup(name))
        else:
            print(one_line(f"{difference} {path_in_backup(name)}", sys.stdout))
    warn_of_missing_settings(pair.source.session, pair.target.session, pair.prefix)
    if differences:
        fail(f"the clusters differ in {counted(len(differences), 'file')}", Exit.FAILED)
    if not as_json:
        print("no differences")


async def _copy_once(pair: Pair, bar: Bar, *, yes: bool, is_dry_run: bool, as_json: bool) -> None:
    """Say what was copied and what wasn't, and fail if anything is left undone."""

    def confirm(names: Sequence[Name], concern: Concern) -> None:
        has_begun = bool(once.sender.copied or once.sender.deleted)
        with bar.paused():
            ask(names, concern, yes=yes, is_dry_run=is_dry_run, has_begun=has_begun)

    once = Pass(pair, bar, confirm, yes=yes)
    changing = list[Name]()
    with bar.shown():
        await once.compare(is_dry_run=is_dry_run)
        rules = []
        if pair.deletes:
            rules = await RuleCopier(pair, warn).copy(is_dry_run=is_dry_run)
        if not is_dry_run:
            changing = await once.send()
    sender = once.sender
    lost = once.originals.lost

    def say(text: str, **values: object) -> None:
        if as_json:
            print_json(**values)
        else:
            print(one_line(text, sys.stdout))

    if is_dry_run:
        removal = "delete" if pair.deletes else "empty"
        changes = [("copy" if it.version else removal, name) for name, it in once.planned().items()]
        for action, name in [("keep", prefix) for prefix in rules] + changes:
            say(f"{action} {path_in_backup(name)}", action=action, path=path_in_backup(name))
    elif pair.deletes:
        is_equal = not (changing or lost or sender.blocked)
        text = f"{counted(sender.copied, 'file')} copied, {sender.deleted:,} deleted"
        if is_equal:
            text += "; both clusters are equal"
        say(text, copied=sender.copied, deleted=sender.deleted, equal=is_equal)
    else:
        copied = once.count_copies()
        expired = f"; {sender.vanished:,} expired in the meantime" if sender.vanished else ""
        say(f"{counted(copied, 'file')} copied{expired}", copied=copied, expired=sender.vanished)
    await _report_omissions(pair, once, changing)


async def _report_omissions(pair: Pair, once: Pass, changing: Sequence[Name]) -> None:
    """Warn of everything that wasn't copied, and fail if that includes data."""
    sender = once.sender
    if not pair.deletes and rule_set_in(await pair.source.session.call(ListRules(pair.prefix))):
        warn("rules, kept versions and the settings of buckets weren't copied: only backup and restore move these")
    reads_all = await may_read_all(pair.source.session, pair.prefix)
    if not reads_all:
        warn("the user has no permission to read the whole prefix, so only the readable part was copied")
    is_mixed = not pair.deletes and sender.read_ahead_at is not None
    if is_mixed:
        warn("files kept changing during the copy, which isn't of one instant: raise history_bytes, or copy again")
    for name in sorted(sender.skipped):
        warn(f"skipped, because it is a lock: {path_in_backup(name)}")
    for name in sorted(sender.blocked):
        warn(f"{path_in_backup(name)}: not copied, because the other cluster has a lock of this name; try later")
    fail_if_lost(once.originals.lost, "copied")
    if changing:
        what = f"{counted(len(changing), 'file')} such as {path_in_backup(changing[0])}"
        warn(f"the clusters aren't equal, because {what} changed again: stop the programs that write, and try again")
    if changing or is_mixed or sender.blocked or not reads_all:
        sys.exit(Exit.PARTLY_DONE)


def _install(
    cluster: ClusterAccess,
    targets: tuple[Address, ...],
    tls: TlsFiles | None,
    prefix: str,
    *,
    follows: bool,
    as_json: bool,
) -> None:
    if not follows:
        raise click.UsageError("--service needs --follow")
    if refusal := support.needs_linux("--service"):
        fail(f"{refusal}, or use this system's own service manager")
    from fileserver.cli.fs_commands import jobs  # noqa: PLC0415 - it takes time, and few need it

    jobs.install_copy(cluster, targets, tls, prefix, as_json=as_json)
