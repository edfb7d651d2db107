"""The rules of a store, and from when on the past of their files is known.

Theory of operation
    A rule begins without any knowledge of the past, unless another one has covered its files before. Whenever a version
    is removed or isn't kept, that leaves a *gap*: the file's past is known only from then on. The latest gaps are noted
    by name, so that one busy file or one purge doesn't end the past of its neighbours. Older gaps count for all files
    of their rule, which bounds their memory.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.model.kept import Instant, KeepRule, RuleState
from fileserver.model.lifecycle import LifecycleRule
from fileserver.model.retention import Retention

GAPS_MAX: Final = 1000


@attrs.define(eq=False, repr=False)
class RuleTable:
    """The attributes are for reading only."""

    by_prefix: dict[Name, KeepRule] = attrs.field(factory=dict, init=False)
    lifecycles: dict[Name, Sequence[LifecycleRule]] = attrs.field(factory=dict, init=False)
    """By the prefix of the bucket."""
    _gaps: dict[Name, Instant] = attrs.field(factory=dict, init=False)
    """The oldest comes first."""
    _prefixes: SortedList = attrs.field(factory=SortedList, init=False)
    _roots: list[Name] = attrs.field(factory=list, init=False)
    """The prefixes that begin with no other one, in order."""
    _lengths: list[int] = attrs.field(factory=list, init=False)
    """The lengths that any prefix has had, longest first."""

    def retention(self) -> Retention:
        """Return everything, in an order that is the same on all servers."""
        rules = [*map(self.by_prefix.__getitem__, self._prefixes)]
        return Retention(rules, dict(sorted(self.lifecycles.items())), [*self._gaps.items()])

    def load(self, retention: Retention) -> None:
        """Add what a snapshot or a backup has."""
        for rule in retention.rules:
            self.put(rule)
        for bucket, rules in retention.lifecycles.items():
            self.lifecycles[bucket] = (*self.lifecycles.get(bucket, ()), *rules)
        for name, instant in retention.gaps:
            self.add_gap(name, instant)

    # Finding rules

    def covered(self, names: Sequence[Name]) -> list[int]:
        """Return the places of the names that have any rule. This takes a tenth of a microsecond for each name."""
        roots = self._roots  # If a name comes before all of them, it doesn't begin with the last one either.
        return [at for at, name in enumerate(names) if name.startswith(roots[bisect_right(roots, name) - 1])]

    def _is_covered(self, name: Name) -> bool:
        roots = self._roots
        return bool(roots) and name.startswith(roots[bisect_right(roots, name) - 1])

    def covering(self, name: Name) -> Iterator[KeepRule]:
        """Yield the rules whose prefix a name or prefix begins with, longest first."""
        if self._is_covered(name):
            for length in self._lengths:
                if length <= len(name) and (rule := self.by_prefix.get(name[:length])):
                    yield rule

    def within(self, prefix: Name) -> Iterator[KeepRule]:
        """Yield the rules with longer prefixes that begin with this one, in order."""
        following = self._prefixes.irange(prefix, inclusive=(False, True))
        return map(self.by_prefix.__getitem__, takewhile(lambda each: each.startswith(prefix), following))

    def in_force(self, name: Name) -> KeepRule | None:
        """Return the rule for the next change of a file. It has ended only if all of the file's rules have."""
        shortest = None
        for rule in self.covering(name):
            if rule.state is not RuleState.ENDED:
                return rule
            shortest = rule
        return shortest

    def limiting(self, name: Name, until: int) -> KeepRule | None:
        """Return the rule whose limits apply to what the change ``until`` has replaced.

        An ended rule still counts for what it has kept. Otherwise ending it would expose that to a shorter rule.
        """
        return next((it for it in self.covering(name) if it.state is not RuleState.ENDED or until <= it.ended), None)

    def lifecycle_of(self, name: Name) -> Sequence[LifecycleRule]:
        """Return the lifecycle rules of a file's bucket."""
        return self.lifecycles.get(name[: name.find(b"/") + 1], ())

    # Changing rules

    def put(self, rule: KeepRule) -> None:
        """Add a rule, or replace the one with its prefix."""
        prefix = rule.prefix
        if prefix not in self.by_prefix:
            self._prefixes.add(prefix)
            self._add_root(prefix)
            self._lengths = sorted({*self._lengths, len(prefix)}, reverse=True)
        self.by_prefix[prefix] = rule

    def remove(self, rule: KeepRule) -> None:
        """Remove a rule that has no others within it, or is within another one."""
        del self.by_prefix[rule.prefix]
        self._prefixes.remove(rule.prefix)
        place = bisect_right(self._roots, rule.prefix) - 1
        if self._roots[place] == rule.prefix:
            del self._roots[place]
        self._forget_before(rule.prefix, rule.known_since)
        if not self.by_prefix:
            self._gaps.clear()

    def _add_root(self, prefix: Name) -> None:
        roots = self._roots
        if not self._is_covered(prefix):
            start = end = bisect_right(roots, prefix)
            while end < len(roots) and roots[end].startswith(prefix):
                end += 1
            roots[start:end] = [prefix]

    # What is known

    def known_since(self, name: Name, *, is_prefix: bool) -> Instant | None:
        """Return the instant from which on a file, or all files with a prefix, are known; None without a rule."""
        rule = next(self.covering(name), None)
        if rule is None:
            return None
        if not is_prefix:
            return rule.known_since.at_least(self._gaps.get(name, rule.known_since))
        instants = [each.known_since for each in self.within(name)]
        instants += [instant for each, instant in self._gaps.items() if each.startswith(name)]
        return Instant(*map(max, zip(rule.known_since, *instants, strict=True))) if instants else rule.known_since

    def add_gap(self, name: Name, instant: Instant) -> None:
        """Note that a file isn't known before an instant."""
        gaps = self._gaps
        gaps[name] = gaps.pop(name, instant).at_least(instant)
        if len(gaps) > GAPS_MAX:
            oldest = next(iter(gaps))
            self._forget_before(oldest, gaps.pop(oldest))

    def _forget_before(self, name: Name, instant: Instant) -> None:
        if rule := next(self.covering(name), None):
            self.by_prefix[rule.prefix] = rule._replace(known_since=rule.known_since.at_least(instant))
