"""The rules of a store, and which of the past of their files is known.

Theory of operation
    A rule begins without any knowledge of the past, unless another one has covered its files before. Whenever a version
    is removed or isn't kept, that leaves a *gap* for the time in which it was current. The latest gaps are noted by
    name, so that one busy file or one purge doesn't end the past of its neighbours. Older gaps count for all files of
    their rule, and those that are close together become one, which bounds their memory.

    These gaps may concern the files of a narrower rule that is added later. That rule copies them once, so that later
    losses outside its prefix can't hide its past. Before cluster version 12, only protecting rules do so, and the
    others *inherit* all gaps of the broader rules.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise, takewhile
from typing import Final, TypeAlias

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.model.keeping.kept import BEGINNING, Gap, Instant, KeepRule, RuleProtection, rule_in_force
from fileserver.model.keeping.lifecycle import LifecycleIndex, LifecycleRule, key_of
from fileserver.model.keeping.rule_set import SKIPPED, RuleSet
from fileserver.model.s3.buckets import bucket_of
from fileserver.store.tables.kept.row import Row

NAMES_WITH_GAPS_MAX: Final = 1000
GAPS_MAX: Final = 8
"""For one file or rule."""
_FEW_LENGTHS: Final = 2
"""Trying this many lengths of prefixes is no slower than asking whether any rule covers a name."""
_Span: TypeAlias = tuple[int, int, int, int]
"""A `Gap` in plain numbers, which is ten times as fast to make: the version and the date of its start and its end."""
_START: Final = 0
_START_US: Final = 1
_END: Final = 2
_END_US: Final = 3


def _as_gaps(spans: Iterable[_Span]) -> list[Gap]:
    return [Gap(Instant(*span[:2]), Instant(*span[2:])) for span in spans]


def _joined(left: _Span, right: _Span) -> _Span:
    """Return the gap that includes two, which are in order. This is three times as fast as ``min`` and ``max``."""
    start, start_us, end, end_us = left
    _, right_start_us, right_end, right_end_us = right
    if right_start_us < start_us:
        start_us = right_start_us
    if right_end > end:
        end = right_end
    if right_end_us > end_us:
        end_us = right_end_us
    return start, start_us, end, end_us


def _with_gaps(old: tuple[_Span, ...], new: tuple[_Span, ...]) -> tuple[_Span, ...]:
    """Return few gaps, in order, that include all of these.

    Those that are closest by date are joined, so that a burst of removals today can't hide last week.
    """
    if len(new) == 1 and old:
        last = old[-1]
        (gap,) = new
        if last[_START] <= gap[_START] <= last[_END]:  # Nearly every removal continues the last gap.
            return (*old[:-1], _joined(last, gap))
    gaps: list[_Span] = []
    for gap in sorted(old + new):
        if gaps and gap[_START] <= gaps[-1][_END]:
            gaps[-1] = _joined(gaps[-1], gap)
        else:
            gaps.append(gap)
    while len(gaps) > GAPS_MAX:
        distances_us = [right[_START_US] - left[_END_US] for left, right in pairwise(gaps)]
        latest_first = reversed(range(len(distances_us)))
        at = min(latest_first, key=distances_us.__getitem__)
        gaps[at : at + 2] = [_joined(gaps[at], gaps[at + 1])]
    return tuple(gaps)


@attrs.define(eq=False, repr=False)
class RuleTable:
    """The attributes are for reading only."""

    by_prefix: dict[Name, KeepRule] = attrs.field(factory=dict, init=False)
    lifecycles: dict[Name, Sequence[LifecycleRule]] = attrs.field(factory=dict, init=False)
    """By the prefix of the bucket."""
    protected: set[Name] = attrs.field(factory=set, init=False)
    """The prefixes of the rules that are locked or have Object Lock."""
    with_defaults: set[Name] = attrs.field(factory=set, init=False)
    """The buckets that have a default retention."""
    revision: int = attrs.field(default=0, init=False)
    """Counts the changes of rules, and of rows, that can make something due at once. It isn't replicated."""
    aged_out: dict[Name, tuple[int, int]] = attrs.field(factory=dict, init=False)
    """How many versions and bytes this server has removed because of each rule's age. It isn't replicated."""
    _last_lifecycle: LifecycleIndex = attrs.field(factory=LifecycleIndex, init=False)
    """A cache. Searches and their removals go through one bucket after the other."""
    _gaps: OrderedDict[Name, tuple[_Span, ...]] = attrs.field(factory=OrderedDict, init=False)
    """The file that has had no new one for longest comes first."""
    _rule_gaps: dict[Name, tuple[_Span, ...]] = attrs.field(factory=dict, init=False)
    _inherits_gaps: bool = attrs.field(default=True, init=False)
    _prefixes: SortedList = attrs.field(factory=SortedList, init=False)
    _roots: list[Name] = attrs.field(factory=list, init=False)
    """The prefixes that begin with no other one, in order."""
    _lengths: list[int] = attrs.field(factory=list, init=False)
    """The lengths that any prefix has had, longest first."""

    def rule_set(self) -> RuleSet:
        """Return everything, in an order that is the same on all servers."""
        rules = [*map(self.by_prefix.__getitem__, self._prefixes)]
        gaps = [(name, gap) for name, own in self._gaps.items() for gap in _as_gaps(own)]
        rule_gaps = [(prefix, gap) for prefix, own in sorted(self._rule_gaps.items()) for gap in _as_gaps(own)]
        are_copied = not self._inherits_gaps and any(prefix != SKIPPED for prefix in self._rule_gaps)
        return RuleSet(rules, dict(sorted(self.lifecycles.items())), gaps, rule_gaps, are_gaps_copied=are_copied)

    def load(self, rule_set: RuleSet) -> None:
        """Add what a snapshot has, or a part of that."""
        self.revision += 1
        if rule_set.are_gaps_copied:
            self._inherits_gaps = False
        for rule in rule_set.rules:
            self.put(rule)
        for bucket, rules in rule_set.lifecycles.items():
            self.lifecycles[bucket] = (*self.lifecycles.get(bucket, ()), *rules)
        for prefix, (start, end) in rule_set.rule_gaps:
            if prefix != SKIPPED:
                self._add_to_rule(prefix, ((*start, *end),))
            elif self.by_prefix:  # A later rule knows no earlier version anyway.
                self._rule_gaps[SKIPPED] = *self._rule_gaps.get(SKIPPED, ()), (*start, *end)
        for name, (start, end) in rule_set.gaps:
            self.add_gap(name, (*start, *end))

    def import_rules(self, rule_set: RuleSet) -> None:
        """Add what a backup has. Its gaps also concern the narrower rules that were here before."""
        self.load(rule_set)
        if not self._inherits_gaps:
            complete = {rule.prefix for rule in rule_set.rules if rule_set.are_gaps_copied}
            self._copy_gaps_to(prefix for prefix in self._prefixes if prefix not in complete)

    def stop_inheriting(self) -> None:
        """Give each rule a copy of the gaps that it has inherited so far."""
        if self._inherits_gaps:
            self._copy_gaps_to(self._prefixes)
            self._inherits_gaps = False

    def _copy_gaps_to(self, prefixes: Iterable[Name]) -> None:
        inherited = {prefix: tuple(self._spans_up_to_protection(self.covering(prefix))) for prefix in prefixes}
        for prefix, spans in inherited.items():
            self._add_to_rule(prefix, spans)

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

    def protecting(self, name: Name) -> list[KeepRule]:
        """Return the rules whose protection applies to a name or prefix."""
        return [
            rule
            for rule in self.covering(name)
            if rule.protection.has_object_lock or rule.protection.is_locked_for(name)
        ]

    def protecting_within(self, prefix: Name) -> list[KeepRule]:
        """Return the rules with longer prefixes that are locked or have Object Lock."""
        if not self.protected:
            return []
        return [rule for rule in self.within(prefix) if rule.prefix in self.protected]

    def is_locked(self, name: Name) -> bool:
        """Return whether a locked rule applies to a name. Object Lock doesn't count."""
        return any(rule.protection.is_locked_for(name) for rule in self.covering(name))

    def in_force(self, name: Name) -> KeepRule | None:
        """Return the rule for the next change of a file."""
        if len(self._lengths) > _FEW_LENGTHS and not self._is_covered(name):
            return None
        return rule_in_force(self.by_prefix, self._lengths, name)

    def limiting(self, name: Name, until: int) -> KeepRule | None:
        """Return the rule whose limits apply to what the change ``until`` has replaced.

        An ended rule still counts for what it has kept. Otherwise ending it would expose that to a shorter rule.
        """
        for length in self._lengths:
            rule = self.by_prefix.get(name[:length])
            if rule is not None and (until <= rule.ended or rule.state):
                return rule
        return None

    def note_pruned(self, row: Row, clock_us: int) -> None:
        """Count a removed version in `aged_out`, if it had reached the age of its rule."""
        rule = self.limiting(row.name, row.until)
        if rule is not None and 0 < rule.age_us <= clock_us - row.until_clock_us:
            versions, charged_bytes = self.aged_out.get(rule.prefix, (0, 0))
            self.aged_out[rule.prefix] = versions + 1, charged_bytes + row.charged_bytes

    def lifecycle_of(self, name: Name) -> Sequence[LifecycleRule]:
        """Return the lifecycle rules of a file's bucket whose prefix matches the file."""
        rules = self.lifecycles.get(bucket_of(name), ())
        if rules is not self._last_lifecycle.rules:
            self._last_lifecycle = LifecycleIndex(rules)
        return self._last_lifecycle.matching(key_of(name))

    # Changing rules

    def set_rule(self, rule: KeepRule) -> None:
        """Change a rule, or add one with the gaps of the rule that has covered its files so far."""
        is_copying = not self._inherits_gaps and rule.prefix not in self.by_prefix
        spans = tuple(self._spans_of_first([*self.covering(rule.prefix)])) if is_copying else ()
        self.put(rule)
        self._add_to_rule(rule.prefix, spans)

    def put(self, rule: KeepRule) -> None:
        """Add a rule, or replace the one with its prefix, and leave the gaps as they are."""
        prefix = rule.prefix
        self.revision += 1
        if prefix not in self.by_prefix:
            self._prefixes.add(prefix)
            self._add_root(prefix)
            self._lengths = sorted({*self._lengths, len(prefix)}, reverse=True)
        self.by_prefix[prefix] = rule
        self.protected.discard(prefix)
        self.with_defaults.discard(prefix)
        if rule.protection.is_locked or rule.protection.has_object_lock:
            self.protected.add(prefix)
            if rule.protection.default_days:
                self.with_defaults.add(prefix)

    def set_protection(self, prefix: Name, protection: RuleProtection) -> None:
        """Replace the protection of a rule, which takes over the gaps that it has inherited so far."""
        if self._inherits_gaps and prefix not in self.protected:
            self._copy_gaps_to([prefix])
        self.put(self.by_prefix[prefix]._replace(protection=protection))

    def remove(self, rule: KeepRule) -> None:
        """Remove a rule that has no others within it, or is within another one."""
        del self.by_prefix[rule.prefix]
        self.aged_out.pop(rule.prefix, None)
        self.revision += 1
        self._prefixes.remove(rule.prefix)
        place = bisect_right(self._roots, rule.prefix) - 1
        if self._roots[place] == rule.prefix:
            del self._roots[place]
        self._add_to_rule(rule.prefix, self._rule_gaps.pop(rule.prefix, ()))
        if parent := next(self.covering(rule.prefix), None):
            self.by_prefix[parent.prefix] = parent._replace(known_since=parent.known_since.at_least(rule.known_since))
        if not self.by_prefix:
            self._gaps.clear()
            self._rule_gaps.clear()

    def _add_root(self, prefix: Name) -> None:
        roots = self._roots
        if not self._is_covered(prefix):
            start = end = bisect_right(roots, prefix)
            while end < len(roots) and roots[end].startswith(prefix):
                end += 1
            roots[start:end] = [prefix]

    # What is known

    def gaps_of(self, name: Name, *, is_prefix: bool) -> list[Gap] | None:
        """Return when a file, or any file with a prefix, isn't known; None if no rule covers it.

        The time before a rule is a gap as well.
        """
        if not self._is_covered(name):
            return None
        if is_prefix:
            return [gap for _, gap in (*self.nameless_gaps(name), *self.named_gaps(name))]
        return [*self._inherited_gaps(name), *self.own_gaps(name)]

    def own_gaps(self, name: Name) -> list[Gap]:
        """Return the gaps that the removal of a file's versions has left."""
        return [*_as_gaps(self._gaps.get(name, ()))]

    def is_skipped(self, version: int) -> bool:
        """Return whether a restore or a recovery has jumped over a version."""
        return any(start <= version < end for start, _, end, _ in self._rule_gaps.get(SKIPPED, ()))

    def named_gaps(self, prefix: Name) -> list[tuple[Name, Gap]]:
        """Return the gaps of single files with a prefix."""
        return [(name, gap) for name, own in self._gaps.items() if name.startswith(prefix) for gap in _as_gaps(own)]

    def nameless_gaps(self, prefix: Name) -> list[tuple[Name, Gap]]:
        """Return the gaps that count for all files with this prefix or a longer one, each with that prefix."""
        gaps = [(prefix, gap) for gap in self._inherited_gaps(prefix)]
        for rule in self.within(prefix):
            own = Gap(BEGINNING, rule.known_since), *_as_gaps(self._rule_gaps.get(rule.prefix, ()))
            gaps += [(rule.prefix, gap) for gap in own]
        return gaps

    def _inherited_gaps(self, name: Name) -> list[Gap]:
        covering = [*self.covering(name)]
        gaps = [Gap(BEGINNING, rule.known_since) for rule in covering[:1]]
        return gaps + _as_gaps(self._spans_of_first(covering))

    def _spans_of_first(self, covering: Sequence[KeepRule]) -> Iterator[_Span]:
        """Yield the nameless gaps that count for the narrowest of some rules."""
        return self._spans_up_to_protection(covering if self._inherits_gaps else covering[:1])

    def _spans_up_to_protection(self, covering: Iterable[KeepRule]) -> Iterator[_Span]:
        for rule in covering:
            yield from self._rule_gaps.get(rule.prefix, ())
            if rule.prefix in self.protected:
                return

    def add_gap(self, name: Name, span: _Span) -> None:
        """Note that a file isn't known for some time."""
        gaps = self._gaps
        if span[_START] < span[_END]:
            old = gaps.pop(name, None)
            gaps[name] = _with_gaps(old, (span,)) if old else (span,)
        if len(gaps) > NAMES_WITH_GAPS_MAX:
            self._add_to_rule(*gaps.popitem(last=False))

    def forget_gap(self, name: Name, earliest: int, end: int) -> None:
        """Drop the gap of a file that ends at a version, unless it starts before ``earliest``."""
        gaps = self._gaps.get(name, ())
        remaining = tuple(gap for gap in gaps if gap[_END] != end or gap[_START] < earliest)
        if remaining:
            self._gaps[name] = remaining
        elif gaps:
            del self._gaps[name]

    def _add_to_rule(self, name: Name, gaps: tuple[_Span, ...]) -> None:
        if gaps and (rule := self.limiting(name, 0)):  # Every rule counts for the beginning, even one that has ended.
            self._rule_gaps[rule.prefix] = _with_gaps(self._rule_gaps.get(rule.prefix, ()), gaps)
