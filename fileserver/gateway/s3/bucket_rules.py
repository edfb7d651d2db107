"""The rules of buckets, cached so that a bucket without any costs no request to the server.

The server shares a number with the gateway, the *generation* of the rules. It is 0 while there are no rules, and gets a
new value whenever rules or permissions change. The server sets it while it applies the change, so before any reply that
follows the change. Once a handler has had a reply, a cached entry of the present generation is therefore up to date.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.client.errors import DeniedError
from fileserver.client.session import rule_set_in
from fileserver.gateway.s3.authentication import Requester
from fileserver.model.files import Name
from fileserver.model.keeping.kept import KeepRule, RuleState, rule_in_force
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.queries import ListRules

_CACHED_MAX: Final = 50_000
"""For entries and their rules together."""


class BucketRules:
    """The rules that apply to the part of a bucket that a user may read."""

    def __init__(self, rule_set: RuleSet) -> None:
        self.by_prefix: Final = {rule.prefix: rule for rule in rule_set.rules}
        self.lifecycle: Final = [rule for rules in rule_set.lifecycles.values() for rule in rules]
        self.restored_us: Final = max(rule_set.restored_us.values(), default=0)
        """The days of the lifecycle rules begin no earlier than this."""
        self._lengths: Final = sorted({*map(len, self.by_prefix)}, reverse=True)

    def __len__(self) -> int:
        return len(self.by_prefix) + len(self.lifecycle)

    def rule_for(self, name: Name) -> KeepRule | None:
        """Return the rule for the next change of a file."""
        return rule_in_force(self.by_prefix, self._lengths, name)

    def state_of(self, name: Name) -> RuleState:
        """Return what happens to the versions of a file. Having no rule is like having one that has ended."""
        rule = self.rule_for(name)
        return RuleState.ENDED if rule is None else rule.state

    def affect(self, name: Name) -> bool:
        """Return whether an object may have a version id or an expiry."""
        return bool(self.lifecycle) or self.rule_for(name) is not None

    def may_expire(self, key: str) -> bool:
        """Return whether a lifecycle rule expires an object with this key, if it has the right size."""
        return any(it.is_enabled and (it.days or it.date_us) and key.startswith(it.prefix) for it in self.lifecycle)


NO_RULES: Final = BucketRules(RuleSet())


def _key(sender: Requester, marker: Name) -> tuple[str, int, Name]:
    return sender.user, sender.upstream.credential, marker  # A key that has been replaced is denied everything.


class RuleCache:
    """Caches each user's view of a bucket's rules until their generation changes."""

    def __init__(self, generation: Callable[[], int]) -> None:
        self.generation: Final = generation
        self._entries: Final[dict[tuple[str, int, Name], BucketRules]] = {}
        self._cached_generation = self._size = 0

    def last_seen(self, sender: Requester, marker: Name) -> BucketRules:
        """Return the cached rules of a bucket without a request. They may be outdated, or missing."""
        return self._entries.get(_key(sender, marker), NO_RULES)

    async def get(self, sender: Requester, marker: Name) -> BucketRules:
        """Return the rules of a bucket as of the server's last reply, or later. Raises ClientError."""
        if not (generation := self.generation()):
            return NO_RULES
        if generation != self._cached_generation or self._size > _CACHED_MAX:
            self._entries.clear()
            self._cached_generation = generation
            self._size = 0
        key = _key(sender, marker)
        if (rules := self._entries.get(key)) is None:
            try:
                rules = BucketRules(rule_set_in(await sender.upstream.call(ListRules(marker, with_protection=True))))
            except DeniedError:
                rules = NO_RULES  # The request is for a public object, or will be denied too.
            if generation == self._cached_generation:  # Otherwise the reply may be older than the other entries.
                self._entries[key] = rules
                self._size += 1 + len(rules)
        return rules
