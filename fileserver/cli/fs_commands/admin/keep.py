"""``bin/fs keep``: show and change retention rules."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

import attrs
import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.admin.keep_net import set_net_days, show_net
from fileserver.cli.fs_commands.admin.prefixes import shown_prefix
from fileserver.cli.fs_commands.admin.rule_changes import (
    confirm_change,
    confirm_unlock,
    counted,
    describe_limits,
    is_in_place,
    print_preview,
    set_rule,
    warn_unless_members_restricted,
)
from fileserver.cli.fs_commands.arguments import SettingPrefix
from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.units import Days
from fileserver.client import Client, NoSuchFileError, Rule
from fileserver.client.arguments import encode_prefix, keep_command
from fileserver.client.history.past import leave_out_command
from fileserver.client.history.rules import list_rules, rule_prefix
from fileserver.client.results import ruled
from fileserver.client.session import run
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.keeping.kept import RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.protocol.details import format_date


@click.command()
@SettingPrefix().argument("prefix", ClusterAccess.act_as_admin, required=False)
@click.option(
    "--days", type=Days(), metavar="N", help="Remove a version N days after it was replaced; 12h or 4w work too."
)
@click.option("--versions", type=int, metavar="N", help="Keep at most N earlier versions of each file.")
@click.option(
    "--off",
    "is_off",
    is_flag=True,
    help="End the retention rule. Versions that it already kept remain, subject to its limits.",
)
@click.option("--if-exists", is_flag=True, help="With --off, don't fail if there is no such rule.")
@click.option(
    "--leave-out", "is_left_out", is_flag=True, help="Keep no new versions here, even if a broader rule applies."
)
@click.option("--lock", "locks", is_flag=True, help="Protect versions for --days, even from admins.")
@click.option("--unlock", "unlocks", is_flag=True, help="Lift all protection under PREFIX. Only the operator can.")
@click.option(
    "--net-days", type=Days(), metavar="N", help="Let the safety net keep versions without a rule for N days; 0: never."
)
@click.option("--dry-run", is_flag=True, help="Only print how many versions the change would remove.")
@YES
@JSON
@click.pass_obj
def keep(
    cluster: ClusterAccess,
    prefix: str | None,
    days: float | None,
    versions: int | None,
    is_off: bool,
    if_exists: bool,
    is_left_out: bool,
    locks: bool,
    unlocks: bool,
    net_days: float | None,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Set or list the retention rules that keep earlier versions.

    A rule covers all files whose names begin with PREFIX, unless a rule with a longer prefix applies. It completely
    replaces any previous rule for PREFIX: omitted limits are removed, and without limits, versions are kept forever.
    Tightening a limit deletes the excess versions immediately and permanently, so keep asks first, and a script needs
    --yes. Only an admin of PREFIX can change its rule, and a locked rule can only be lengthened. On a terminal, keep
    also asks before it protects versions.

    PREFIX must be empty, or end in one of / - _ . : *

    S3 calls a retention rule versioning.
    """
    has_limits = days is not None or versions is not None
    if net_days is not None:
        if prefix is not None or has_limits or is_off or if_exists or is_left_out or locks or unlocks:
            raise click.UsageError("--net-days applies to the whole cluster, so it takes no PREFIX and no other limit")
        set_net_days(cluster, net_days, yes=yes, is_dry_run=dry_run, as_json=as_json)
        return
    changes_rule = has_limits or is_off or is_left_out or locks or dry_run
    if prefix is None and (changes_rule or unlocks):
        raise click.UsageError("name the PREFIX of the rule; '' stands for all files")
    if if_exists and not is_off:
        raise click.UsageError("--if-exists needs --off")
    if is_off and has_limits:
        raise click.UsageError("--off can't be combined with --days or --versions")
    if is_left_out and (has_limits or is_off):
        raise click.UsageError("--leave-out can't be combined with --days, --versions or --off")
    if locks and (days is None or versions is not None):
        raise click.UsageError("--lock needs --days, and can't be combined with --versions")
    if unlocks and changes_rule:
        raise click.UsageError("--unlock takes only a PREFIX; change the rule afterwards")
    cluster.act_as_admin()
    with cluster.connected() as client:
        if prefix is None:
            _list_rules(client, as_json)
            return
        typed = encode_prefix(os.fsencode(prefix))
        if unlocks:
            _unlock(client, typed, yes=yes, as_json=as_json)
            return
        name = run(rule_prefix(client.session, typed, ends_rule=is_off))
        if is_off:
            change = SetRule(name, int(RuleState.ENDED))
        elif is_left_out:
            change = run(leave_out_command(client.session, name))
        else:
            change = _with_limits(name, days, versions)
        with _allowing_missing_rule(as_json=as_json) if if_exists else nullcontext():
            if dry_run:
                print_preview(client, change, locks=locks, as_json=as_json)
            else:
                _apply(client, change, locks=locks, yes=yes, as_json=as_json)


def _unlock(client: Client, typed: bytes, *, yes: bool, as_json: bool) -> None:
    prefix = run(rule_prefix(client.session, typed))
    confirm_unlock(prefix, yes=yes)
    client.unlock(typed)
    warn(f"versions in {shown_prefix(prefix)} are no longer protected; purge removes them for good")
    if as_json:
        print_json(changed=True)


@contextmanager
def _allowing_missing_rule(*, as_json: bool) -> Iterator[None]:
    try:
        yield
    except NoSuchFileError:
        if as_json:
            print_json(changed=False)


def _apply(client: Client, change: SetRule, *, locks: bool, yes: bool, as_json: bool) -> None:
    changed = True
    if change.state == RuleState.ENDED:
        confirm_change(client, change, yes=yes)
        client.stop_keeping(change.name)
    elif is_in_place(client, change, locks=locks):
        changed = False
    elif change.state == RuleState.SUSPENDED:
        confirm_change(client, change, yes=yes)
        run(client.session.call(Proposal((change,))))
    else:
        set_rule(client, change, locks=locks, yes=yes)
    if locks:
        warn_unless_members_restricted(client)
    if as_json:
        print_json(changed=changed)


def _with_limits(prefix: bytes, days: float | None, versions: int | None) -> SetRule:
    try:
        return keep_command(prefix, days, versions)
    except ValueError as error:
        raise click.UsageError(f"--{error}, end the rule with --off, or keep nothing with --leave-out") from None


def _list_rules(client: Client, as_json: bool) -> None:
    rule_set = run(list_rules(client.session))
    for rule in map(ruled, rule_set.rules):
        prefix = shown_prefix(rule.prefix)
        limits = describe_limits(rule)
        cost = f"{counted(rule.kept_versions, 'version')}, {rule.kept_bytes} bytes"
        if rule.state == "ended":
            if rule.kept_versions:
                warn(
                    f"the rule for {prefix} has ended, but still holds {cost} ({limits}); purge removes them"
                    " for good, unless they are protected"
                )
        elif as_json:
            print_json(**attrs.asdict(rule))
        else:
            settings = ", ".join([limits, *_describe_state(rule)])
            print_line(f"{prefix} {settings}; holds {cost}")
    for bucket, rules in rule_set.lifecycles.items():
        for each in (each for each in rules if each.is_enabled):
            prefix_bytes = bucket + each.prefix.encode()
            actions = [*_actions(each)]
            if as_json:
                print_json(prefix=prefix_bytes, lifecycle=each.id, removes=actions)
            else:
                print_line(f"{shown_prefix(prefix_bytes)} lifecycle rule {each.id!r} removes {', '.join(actions)}")
    if not as_json:
        show_net(client)


def _describe_state(rule: Rule) -> Iterator[str]:
    if rule.state == "suspended":
        yield "suspended"
    if rule.unlocked:
        yield f"locked except for {' and '.join(map(shown_prefix, rule.unlocked))}"
    elif rule.locked:
        yield "locked"
    if rule.object_lock:
        yield "with Object Lock"


def _actions(rule: LifecycleRule) -> Iterator[str]:
    """Yield what a lifecycle rule of S3 removes."""
    sizes = " of some sizes" if rule.size_above >= 0 or rule.size_below else ""
    if rule.days:
        yield f"files{sizes} after {counted(rule.days, 'day')}"
    if rule.date_us:
        yield f"files{sizes} from {format_date(rule.date_us)} on"
    if rule.noncurrent_days:
        spared = f" except the newest {rule.newer_versions}" if rule.newer_versions else ""
        yield f"kept versions{sizes} after {counted(rule.noncurrent_days, 'day')}{spared}"
    if rule.expires_markers:
        yield "delete markers without versions"
    if rule.abort_days:
        yield f"unfinished uploads after {counted(rule.abort_days, 'day')}"
