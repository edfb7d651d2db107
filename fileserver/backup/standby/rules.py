"""Copies the rules that keep versions.

A rule of the target is never shortened or ended, because that would repeat the one mistake that can't be undone. A new
rule for a longer prefix takes over the versions of its files, so it mustn't keep less either.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.backup.standby.comparing import Pair
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.session import rule_set_in, run
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import RuleState
from fileserver.model.queries import ListRules


class RuleCopier:
    """Gives the target the rules of the source."""

    def __init__(self, pair: Pair, warn: Callable[[str], None]) -> None:
        self.prefixes: tuple[Name, ...] = ()
        """The prefixes under which the source keeps versions."""
        self._pair: Final = pair
        self._warn: Final = warn
        self._copied: dict[Name, SetRule] = {}

    def forget(self) -> None:
        """Have the next `copy` look at the target even if the source's rules are unchanged."""
        self._copied = {}

    def copy(self) -> None:
        """Add and extend rules in the target."""
        ours = self._rules_of(self._pair.source)
        if ours == self._copied:
            return
        theirs = self._rules_of(self._pair.target)
        # Narrow rules go first. After an interruption, they would otherwise seem to shorten the wide ones.
        for prefix, rule in reversed(ours.items()):
            covering = max(filter(prefix.startswith, theirs), key=len, default=prefix)
            shown, longer = prefix.decode(errors="replace"), _longer(rule, theirs.get(covering, rule))
            if longer != rule:
                self._warn(f"the standby's rule for {shown!r} keeps more than ours: change it there with bin/fs keep")
            try:
                if longer != theirs.get(prefix):
                    run(self._pair.target.session.call(Proposal((longer,))))
            except DeniedError:
                self._warn(f"the rule for {shown!r} isn't copied: make QUINTET_TO_USER an admin of that prefix")
            except BadRequestError as error:
                # Ended rules stay in the target, so the admin of one folder could otherwise hold up all files.
                if error.reason not in (Reason.TOO_MANY_RULES, Reason.SETTINGS_FULL):
                    raise
                self._warn(f"the rule for {shown!r} isn't copied: {error}")
        self._copied = ours
        self.prefixes = tuple(prefix for prefix, rule in ours.items() if rule.state == RuleState.KEEPING)

    def _rules_of(self, client: Client) -> dict[Name, SetRule]:
        """Return the rules in force. The one that covers the whole prefix is narrowed to that."""
        rule_set, rules = rule_set_in(run(client.session.call(ListRules(self._pair.prefix)))), {}
        if client is self._pair.source and (rule_set.lifecycles or rule_set.buckets):
            self._warn("lifecycle rules and the settings of buckets aren't copied: set them in the standby through S3")
        for rule in sorted(rule_set.rules):
            if rule.state is not RuleState.ENDED:
                prefix = max(rule.prefix, self._pair.prefix, key=len)
                rules[prefix] = SetRule(prefix, int(rule.state), rule.age_us, rule.versions)
        return rules


def _longer(ours: SetRule, theirs: SetRule) -> SetRule:
    """Return the rule that keeps all that either one does."""
    limits = (ours.age_us, theirs.age_us), (ours.versions, theirs.versions)
    state = theirs.state if theirs.state == RuleState.KEEPING else ours.state
    return SetRule(ours.name, state, *(max(each) if all(each) else 0 for each in limits))
