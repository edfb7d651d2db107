"""How ``bin/fs keep`` changes a rule: the dry run, and the questions before a step that can't be undone."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.admin.prefixes import shown_prefix
from fileserver.cli.fs_commands.confirmation import can_ask, confirm, confirm_loss
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.terminal import visible
from fileserver.client import Client, ClientError, DeniedError, Rule
from fileserver.client.history.rules import describe_loss, list_rules, preview_rule
from fileserver.client.results import ruled
from fileserver.client.session import run
from fileserver.model.answers import Removals
from fileserver.model.commands import LockRule, Proposal, SetRule
from fileserver.model.health.status import ServerStatus
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.keeping.safety_net import leaves_out


def counted(number: float, noun: str) -> str:
    """Return a number with its noun, such as "2 days"."""
    return f"{number:.10g} {noun}{'' if number == 1 else 's'}"


def describe_limits(rule: Rule) -> str:
    """Say for how long a rule keeps versions, and how many."""
    limits = []
    if rule.days:
        limits.append(f"for {counted(rule.days, 'day')}")
    if rule.versions:
        limits.append(f"up to {counted(rule.versions, 'version')} of each file")
    return ", ".join(limits) or "for ever"


def print_preview(client: Client, change: SetRule, *, locks: bool, as_json: bool) -> None:
    """Print what a change would remove."""
    removals = run(preview_rule(client.session, change, locks=locks))
    if as_json:
        print_json(prefix=change.name, removed_versions=removals.versions, removed_bytes=removals.size_bytes)
        return
    print_line(f"would remove {_describe_removals(removals)} from {shown_prefix(change.name)}")
    if loss := run(describe_loss(client.session, change)):
        confirm_loss(visible(loss), "Continue?", yes=False, is_dry_run=True)
    rules = run(list_rules(client.session, change.name)).rules
    if locks or any(_extends_protection(change, rule) for rule in rules):
        print_line(f"would protect {_describe_protection(change)}")


def is_in_place(client: Client, change: SetRule, *, locks: bool) -> bool:
    """Return whether a rule is already as requested, and the caller would be allowed to set it."""
    with suppress(DeniedError):  # Setting the rule will be denied too, with a better message.
        for rule in run(list_rules(client.session, change.name)).rules:
            if rule.state is RuleState.SUSPENDED and not leaves_out(rule):
                continue  # S3 has suspended it, so --leave-out still has to turn off the safety net.
            is_same = SetRule(rule.prefix, int(rule.state), rule.age_us, rule.versions) == change
            is_fully_locked = rule.protection.is_locked and not rule.protection.unlocked
            if is_same and (is_fully_locked or not locks):
                run(preview_rule(client.session, change))  # Listing rules doesn't need an admin, but this does.
                return True
    return False


def set_rule(client: Client, change: SetRule, *, locks: bool, yes: bool) -> None:
    """Create or replace a rule. Ask before anything irreversible."""
    rules: Sequence[KeepRule] = ()
    with suppress(DeniedError):  # Setting the rule will be denied too, with a better message.
        rules = run(list_rules(client.session, change.name)).rules
    extends_protection = any(_extends_protection(change, rule) for rule in rules)
    confirm_change(client, change, yes=yes, locks=locks, extends_protection=extends_protection)
    command = LockRule(change.name, change.age_us) if locks else change
    run(client.session.call(Proposal((command,))))
    if extends_protection:
        warn(f"the rule is locked, and now protects {_describe_protection(change)}")


def warn_unless_members_restricted(client: Client) -> None:
    """Warn if an admin's token is enough to lift a rule's protection."""
    with suppress(ClientError):  # The rule is locked, so the command must not fail now.
        if ServerStatus.parse(client.status()).members_restricted is False:
            warn(
                "warning: an admin of all files can still add a server, and lift this protection as its operator; "
                "to prevent that, run quintet-fs members restrict"
            )


def confirm_change(
    client: Client, change: SetRule, *, yes: bool, locks: bool = False, extends_protection: bool = False
) -> None:
    """Ask before removing versions, and on a terminal also before protecting them. Exit unless the answer is yes."""
    effects = []
    if (locks or extends_protection) and can_ask():
        run(preview_rule(client.session, change, locks=locks))  # Don't ask about a change that would be refused.
        effects.append(f"The lock protects {_describe_protection(change)}, even if the disks fill up.")
        effects.append("Only the operator, on a server's machine, can undo that.")
    if loss := run(describe_loss(client.session, change)):
        _tell(effects)
        confirm_loss(visible(loss), "Continue?", yes=yes, remedy="choose looser limits")
    elif effects:
        _ask(effects, yes=yes)


def confirm_unlock(prefix: bytes, *, yes: bool) -> None:
    """On a terminal, ask before lifting protection, and exit unless the answer is yes."""
    if can_ask():
        lifted = f"This lifts every lock, retention and legal hold in {shown_prefix(prefix)}."
        removed = "Versions that are already past a limit or a lifecycle rule are then removed permanently."
        _ask([lifted, removed], yes=yes)


def _ask(effects: Sequence[str], *, yes: bool) -> None:
    _tell(effects)
    confirm("Continue?", yes=yes)


def _tell(effects: Sequence[str]) -> None:
    for effect in effects:
        click.echo(visible(effect), err=True)


def _describe_removals(removals: Removals) -> str:
    return f"{counted(removals.versions, 'version')} ({removals.size_bytes} bytes)"


def _describe_protection(change: SetRule) -> str:
    rule = ruled(KeepRule(change.name, RuleState.KEEPING, change.age_us))
    return f"replaced and deleted versions in {shown_prefix(change.name)} {describe_limits(rule)}"


def _extends_protection(new: SetRule, old: KeepRule) -> bool:
    is_longer = 0 < old.age_us < (new.age_us or math.inf)
    return old.prefix == new.name and old.protection.is_locked and is_longer
