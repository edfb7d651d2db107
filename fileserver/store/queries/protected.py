"""Searches among protected versions, which judge whole leaves by their outlines."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from os.path import commonprefix

from fileserver.model.files import Name
from fileserver.model.keeping.kept import Protection, Version
from fileserver.store.meter import Work
from fileserver.store.state import State
from fileserver.store.tables.kept.leaf import Leaf
from fileserver.store.tables.kept.outline import Ends
from fileserver.store.tables.kept.protection import GuardedTime, may_destroy, protection_left_us, retained_until_us
from fileserver.store.tables.kept.row import KEPT, TOMBSTONE, Row
from fileserver.store.tables.kept.rule_table import RuleTable


def _stand_in(prefix: Name, ends: Ends, now: GuardedTime, choose: Callable[[int, int], int]) -> Row:
    """Return a kept version that represents many. ``choose`` picks one of the two ends of their retentions."""
    default_until_us = now.date_us + ends.retained_until_clock_us - now.clock_us
    protection = Protection(until_us=choose(ends.retained_until_us, default_until_us))
    row = Row(prefix, KEPT, 0, 0, 0, 0, protection=protection)
    return row.ended(0, ends.until_us, ends.until_clock_us)


def least_protected(leaves: Sequence[Leaf], now: GuardedTime) -> Row:
    """Return a stand-in whose protection ends no later than that of any kept version. Its name is a prefix."""
    outlines = [leaf.cached_outline or leaf.outline() for leaf in leaves]
    prefix = commonprefix([each.prefix for each in outlines]) or b""  # noqa: RUF071 - it needn't end with a slash
    columns = zip(*[each.earliest for each in outlines], strict=True)
    return _stand_in(prefix, Ends(*map(min, columns)), now, min)


def with_retention_date(version: Version, clock_us: int, date_us: int) -> Version:
    """Return a version as clients see it, whose retention has nothing but the date at which it ends."""
    protection = version.protection
    if not protection.until_clock_us:
        return version
    until_us = retained_until_us(protection, clock_us, date_us)
    return version._replace(protection=Protection(protection.mode, until_us, protection.is_held))


def shared_protection_us(rules: RuleTable, stand_in: Row, now: GuardedTime) -> int:
    """Return how much longer all the versions behind `least_protected` are certain to be protected."""
    prefix = stand_in.name
    whole = [
        rule for rule in rules.protecting(prefix) if not any(it.startswith(prefix) for it in rule.protection.unlocked)
    ]
    return protection_left_us(whole, stand_in, now)


def has_removable_tombstone(leaves: Sequence[Leaf], previous: Name | None, *, counts_ended: bool) -> bool:
    """Return whether a tombstone may be due although all versions stay. ``previous`` names the row before them."""
    for number, leaf in enumerate(leaves):
        outline = leaf.cached_outline or leaf.outline()
        if not outline.has_tombstone:
            continue
        preceding = leaves[number - 1].names[-1] if number else previous
        begins_with_lone = leaf.flags[0] & TOMBSTONE and leaf.names[0] != preceding
        if begins_with_lone or outline.has_lone_tombstone or (counts_ended and outline.has_ended_tombstone):
            return True
    return False


def first_protected(state: State, name: Name, *, is_prefix: bool) -> Work[Row | None]:
    """Find a protected kept version of a file, or of any file with a prefix.

    This charges nothing, since the division into leaves differs between servers.
    """
    rules = state.kept.rules
    index = state.kept.index
    protecting = rules.protecting(name)
    if is_prefix:
        protecting += rules.protecting_within(name)
    if not protecting:
        return None
    now = state.guarded_time()
    steps = 0
    for leaf in index.leaves_with(name) if is_prefix else index.leaves_of(name):
        outline = leaf.outline()
        steps += 1
        if protection_left_us(protecting, _stand_in(outline.prefix, outline.latest, now, max), now):
            steps += leaf.kept
            for row in map(leaf.row, leaf.positions_with(KEPT)):
                if not may_destroy(rules, row, now):
                    return row
        if steps >= state.meter.slice_files:
            steps = 0
            yield
    return None
