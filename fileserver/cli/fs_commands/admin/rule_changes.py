"""How ``bin/fs keep`` changes a rule: the dry run, and the questions before a step that can't be undone."""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.admin.users import shown_prefix
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.terminal import is_terminal, visible
from fileserver.client import Client, ClientError, DeniedError, Rule
from fileserver.client.history.rules import list_rules, preview_rule
from fileserver.client.results import ruled
from fileserver.client.session import run
from fileserver.model.answers import Removals
from fileserver.model.commands import LockRule, Proposal, SetRule
from fileserver.model.health.status import ServerStatus
from fileserver.model.keeping.kept import KeepRule, RuleState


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
    rules = run(list_rules(client.session, change.name)).rules
    if locks or any(_extends_protection(change, rule) for rule in rules):
        print_line(f"would protect {_describe_protection(change)}")


def is_in_place(client: Client, change: SetRule, *, locks: bool) -> bool:
    """Return whether a rule is already as requested, and the caller would be allowed to set it."""
    with suppress(DeniedError):  # Setting the rule will be denied too, with a better message.
        for rule in run(list_rules(client.session, change.name)).rules:
            is_same = SetRule(rule.prefix, int(rule.state), rule.age_us, rule.versions) == change
            is_fully_locked = rule.protection.is_locked and not rule.protection.unlocked
            if is_same and (is_fully_locked or not locks):
                run(preview_rule(client.session, change))  # Listing rules doesn't need an admin, but this does.
                return True
    return False


def set_rule(client: Client, change: SetRule, *, locks: bool) -> None:
    """Create or replace a rule. Ask a person before anything irreversible, and warn a script afterwards."""
    rules: Sequence[KeepRule] = ()
    with suppress(DeniedError):  # Setting the rule will be denied too, with a better message.
        rules = run(list_rules(client.session, change.name)).rules
    looser = [rule for rule in _replaced_rules(rules, change.name) if _is_tighter(change, rule)]
    extends_protection = any(_extends_protection(change, rule) for rule in rules)
    confirm(client, change, locks=locks, extends_protection=extends_protection)
    command = LockRule(change.name, change.age_us) if locks else change
    run(client.session.call(Proposal((command,))))
    if looser:
        warn(
            f"versions in {shown_prefix(change.name)} were kept {describe_limits(ruled(looser[0]))}; "
            "those beyond the new limits are now removed for good"
        )
    if extends_protection:
        warn(f"the rule is locked, and now protects {_describe_protection(change)}")


def warn_unless_members_restricted(client: Client) -> None:
    """Warn if an admin's token is enough to lift a rule's protection."""
    with suppress(ClientError):  # The rule is locked, so the command must not fail now.
        if ServerStatus.parse(client.status()).members_restricted is False:
            warn(
                "warning: an admin of all files can still add a server, and lift this protection as its operator; "
                "to prevent that, run bin/fs members restrict"
            )


def confirm(client: Client, change: SetRule, *, locks: bool = False, extends_protection: bool = False) -> None:
    """On a terminal, ask before removing or locking versions, and exit unless the answer is yes."""
    if not is_terminal(sys.stdin):
        return
    prefix = shown_prefix(change.name)
    effects = []
    removals = run(preview_rule(client.session, change, locks=locks))
    if removals.versions:
        effects.append(f"This permanently removes {_describe_removals(removals)} from {prefix}.")
    if locks or extends_protection:
        effects.append(f"The lock protects {_describe_protection(change)}, even if the disks fill up.")
        effects.append("Only the operator, on a server's machine, can undo that.")
    _ask(effects)


def confirm_unlock(prefix: bytes) -> None:
    """On a terminal, ask before lifting protection, and exit unless the answer is yes."""
    if is_terminal(sys.stdin):
        lifted = f"This lifts every lock, retention and legal hold in {shown_prefix(prefix)}."
        _ask([lifted, "Versions that are already past a limit or a lifecycle rule are then removed permanently."])


def _ask(effects: Sequence[str]) -> None:
    for effect in effects:
        click.echo(visible(effect), err=True)
    if effects and not click.confirm("Continue?", err=True):
        fail("nothing was changed")


def _describe_removals(removals: Removals) -> str:
    return f"{counted(removals.versions, 'version')} ({removals.size_bytes} bytes)"


def _describe_protection(change: SetRule) -> str:
    rule = ruled(KeepRule(change.name, RuleState.KEEPING, change.age_us))
    return f"replaced and deleted versions in {shown_prefix(change.name)} {describe_limits(rule)}"


def _replaced_rules(rules: Sequence[KeepRule], prefix: bytes) -> Iterator[KeepRule]:
    """Yield the rules whose limits a new rule for a prefix replaces, unless that prefix is known to hold nothing."""
    for rule in sorted((rule for rule in rules if prefix.startswith(rule.prefix)), reverse=True):
        if rule.prefix == prefix and not rule.kept_versions:
            return
        yield rule
        if rule.state is not RuleState.ENDED:
            return


def _is_tighter(new: SetRule, old: KeepRule) -> bool:
    return 0 < new.age_us < (old.age_us or math.inf) or 0 < new.versions < (old.versions or math.inf)


def _extends_protection(new: SetRule, old: KeepRule) -> bool:
    is_longer = 0 < old.age_us < (new.age_us or math.inf)
    return old.prefix == new.name and old.protection.is_locked and is_longer
