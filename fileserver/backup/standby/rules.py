"""Copies the rules that keep versions.

A rule of the target is never shortened or ended, because that would repeat the one mistake that can't be undone. A new
rule for a longer prefix takes over the versions of its files, so it mustn't keep less either.

Protection isn't copied. The target's own locked rules aren't lengthened, since only its operator could undo that.

Ideally the target's user can only write, and its admin sets the rules. A warning then names each rule that is missing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.reading import Side
from fileserver.client import BadRequestError, DeniedError
from fileserver.client.explicit_prefixes import starred
from fileserver.client.session import rule_set_in
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import NO_RULE_PROTECTION, RuleProtection, RuleState
from fileserver.model.names import text_of
from fileserver.model.queries import ListRules
from fileserver.model.values import replace

_TOLERATED: Final = (Reason.TOO_MANY_RULES, Reason.SETTINGS_FULL, Reason.RULE_LOCKED, Reason.LOCK_NEEDS_RULE)


class RuleCopier:
    """Gives the target the rules of the source."""

    def __init__(self, pair: Pair, warn: Callable[[str], None]) -> None:
        self.prefixes: tuple[Name, ...] = ()
        """The prefixes under which the source keeps versions."""
        self._pair: Final = pair
        self._warn: Final = warn
        self._copied: dict[Name, SetRule] = {}
        self._denied: Final[set[SetRule]] = set()
        """Denied rules aren't retried, because each attempt would add a line to the target's audit log."""
        self._protections: Final[dict[Side, dict[Name, RuleProtection]]] = {}
        """The protection in each cluster's latest listing of rules."""

    async def copy(self, *, looks_again: bool = False, is_dry_run: bool = False) -> list[Name]:
        """Add and extend rules in the target, and return their prefixes.

        The target is checked only if the source's rules have changed since the last call, or with ``looks_again``.
        """
        ours = await self._rules_of(self._pair.source)
        changed = list[Name]()
        known = {} if looks_again else self._copied
        if ours == known:
            return changed
        theirs = await self._rules_of(self._pair.target)
        self._pair.require_same_source()
        self._warn_of_missing_protection()
        their_protections = self._protections[self._pair.target]
        # Narrow rules go first. After an interruption, they would otherwise seem to shorten the wide ones.
        for prefix, rule in reversed(ours.items()):
            covering = next((prefix[:end] for end in range(len(prefix), -1, -1) if prefix[:end] in theirs), prefix)
            shown = text_of(starred(prefix))
            longer = _longer(rule, theirs.get(covering, rule))
            is_covered = covering in theirs and longer == replace(theirs[covering], name=prefix)
            if is_covered and their_protections.get(covering, NO_RULE_PROTECTION).is_locked_for(prefix):
                continue
            if longer != rule:
                self._warn(
                    f"the standby's rule for {shown!r} keeps more than ours: change it there with quintet-fs keep"
                )
            if longer == theirs.get(prefix) or longer in self._denied:
                continue
            if their_protections.get(prefix, NO_RULE_PROTECTION).is_locked:
                self._warn(
                    f"the standby's locked rule for {shown!r} keeps less than ours: "
                    "lengthen it there with quintet-fs keep"
                )
                continue
            changed.append(prefix)
            try:
                if not is_dry_run:
                    await self._pair.target.session.call(Proposal((longer,)))
            except DeniedError:
                self._denied.add(longer)
                # A folder that the source leaves out is usually too busy for a locked rule.
                if rule.state == RuleState.KEEPING and not is_covered:
                    self._warn(
                        f"the rule for {shown!r} isn't copied: have the standby's own admin set it there with "
                        "quintet-fs keep --lock; the copy needs only write permission"
                    )
            except BadRequestError as error:
                # Ended rules stay in the target, so the admin of one folder could otherwise hold up all files.
                if error.reason not in _TOLERATED:
                    raise
                self._warn(f"the rule for {shown!r} isn't copied: {error}")
        self._copied = ours
        self.prefixes = tuple(prefix for prefix, rule in ours.items() if rule.state == RuleState.KEEPING)
        return changed

    def _warn_of_missing_protection(self) -> None:
        theirs = self._protections[self._pair.target]
        for rule_prefix, protection in self._protections[self._pair.source].items():
            prefix = max(rule_prefix, self._pair.prefix, key=len)
            shown = text_of(starred(prefix))
            covering = (theirs.get(prefix[:end], NO_RULE_PROTECTION) for end in range(len(prefix) + 1))
            if protection.is_locked_for(prefix) and not any(each.is_locked_for(prefix) for each in covering):
                self._warn(f"the lock on {shown!r} isn't copied: run quintet-fs keep --lock in the standby too")
            if protection.has_object_lock:
                self._warn(f"retentions and legal holds in {shown!r} aren't copied: only backup and restore move these")

    async def _rules_of(self, side: Side) -> dict[Name, SetRule]:
        """Return the rules in force. The one that covers the whole prefix is narrowed to that."""
        rule_set = rule_set_in(await side.session.call(ListRules(self._pair.prefix, with_protection=True)))
        self._protections[side] = {
            rule.prefix: rule.protection for rule in rule_set.rules if rule.protection != NO_RULE_PROTECTION
        }
        rules = {}
        if side is self._pair.source and (rule_set.lifecycles or rule_set.buckets):
            self._warn("lifecycle rules and the settings of buckets aren't copied: set them in the standby through S3")
        for rule in sorted(rule_set.rules):
            if rule.state is not RuleState.ENDED:
                prefix = max(rule.prefix, self._pair.prefix, key=len)
                rules[prefix] = SetRule(prefix, int(rule.state), rule.age_us, rule.versions)
        return rules


def _longer(ours: SetRule, theirs: SetRule) -> SetRule:
    """Return the rule that keeps all that either one does."""
    state = theirs.state if theirs.state == RuleState.KEEPING else ours.state
    return SetRule(ours.name, state, _looser(ours.age_us, theirs.age_us), _looser(ours.versions, theirs.versions))


def _looser(limit: int, other: int) -> int:
    """Return the higher of two limits, where 0 means unlimited."""
    if limit == 0 or other == 0:
        return 0
    return max(limit, other)
