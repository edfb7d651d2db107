"""Decides whether a version may be destroyed.

Everything that removes or alters a version asks `may_destroy`, and ``VersionTable.remove_at`` asserts it. Tombstones
are never protected, and neither are lock files, which have no rows.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from fileserver.model.files import DATE_US_MAX, File, Name
from fileserver.model.keeping.kept import DAY_US, UNPROTECTED, KeepRule, Protection
from fileserver.model.s3.buckets import bucket_of
from fileserver.model.schema import INT64_MAX
from fileserver.store.tables.kept.row import CURRENT, TOMBSTONE, Row
from fileserver.store.tables.kept.rule_table import RuleTable

INDEFINITE_US: Final = INT64_MAX


class GuardedTime(NamedTuple):
    """A time that has passed even if wall clocks have jumped."""

    clock_us: int
    date_us: int


UNKNOWN_TIME: Final = GuardedTime(0, 0)
"""No protection has ended by then. Writes and expiries use this, so that they needn't compute the guarded date."""


def may_destroy(rules: RuleTable, row: Row, now: GuardedTime) -> bool:
    """Return whether a version may be removed or altered."""
    return not rules.protected or not protection_left_us(rules.protecting(row.name), row, now)


def protection_left_us(rules: Iterable[KeepRule], row: Row, now: GuardedTime) -> int:
    """Return how much longer these rules protect a version; 0 if they don't."""
    if row.flags & TOMBSTONE:
        return 0
    left_us = 0
    for rule in rules:
        if rule.protection.has_object_lock:
            if row.protection.is_held:
                return INDEFINITE_US
            left_us = max(left_us, row.protection.until_us - now.date_us)
        if rule.protection.is_locked_for(row.name):
            if row.flags & CURRENT or not rule.age_us:
                return INDEFINITE_US
            # The date alone would overstate the age of a version that was replaced while the clocks were behind.
            age_us = min(now.clock_us - row.until_clock_us, now.date_us - row.until_us)
            left_us = max(left_us, rule.age_us - age_us)
    return left_us


def default_protection(rules: RuleTable, name: Name, file: File, date_us: int) -> Protection:
    """Return the retention that a new version gets from its bucket. An empty bucket must remain deletable."""
    bucket = bucket_of(name)
    is_marker = name == bucket and not file.size
    if bucket not in rules.with_defaults or is_marker:
        return UNPROTECTED
    protection = rules.by_prefix[bucket].protection
    return Protection(protection.default_mode, min(date_us + protection.default_days * DAY_US, DATE_US_MAX))
