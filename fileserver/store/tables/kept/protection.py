"""Decides whether a version may be destroyed.

Everything that removes or alters a version asks `may_destroy`, and ``VersionTable.remove_at`` asserts it. Tombstones
are never protected, and neither are lock files, which have no rows.

A period, which is the days of a locked rule or of a default retention, runs on the cluster clock, so no wall clock can
shorten or prolong it. Only a date that a client has named depends on wall clocks. It is compared with the guarded date.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeAlias

from fileserver.model.files import DATE_US_MAX, File, Name
from fileserver.model.health.skew import TOLERANCE_US
from fileserver.model.keeping.kept import DAY_US, UNPROTECTED, KeepRule, Protection
from fileserver.model.s3.buckets import bucket_of
from fileserver.model.schema import INT64_MAX
from fileserver.store.tables.date_table import PROBATION_US
from fileserver.store.tables.kept.row import CURRENT, TOMBSTONE, Row
from fileserver.store.tables.kept.rule_table import RuleTable

DefaultProtection: TypeAlias = Callable[[RuleTable, Name, File, int, int], Protection]
INDEFINITE_US: Final = INT64_MAX
POSTPONED_US_MAX: Final = 900_000_000
"""Restarts and elections pause the cluster clock. The reported end of a retention ignores pauses up to this total."""


class GuardedTime(NamedTuple):
    """A time that has passed even if wall clocks have jumped."""

    clock_us: int
    date_us: int
    ages_by_date: bool = False
    """Whether the days of a locked rule must also have passed by the date, as in cluster version 8."""


UNKNOWN_TIME: Final = GuardedTime(-INT64_MAX, 0)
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
            left_us = max(left_us, retention_left_us(row.protection, now))
        if rule.protection.is_locked_for(row.name):
            if row.flags & CURRENT or not rule.age_us:
                return INDEFINITE_US
            left_us = max(left_us, rule.age_us - _age_us(row, now))
    return left_us


class ProtectionEnd(NamedTuple):
    """When the protection of a version ends, as clients are told."""

    date_us: int = 0
    """The earliest date at which the version can be removed, apart from a legal hold; 0 if that has come."""
    awaits_replacement: bool = False
    """Whether the days of a locked rule haven't started yet. The date then assumes that they start now."""
    is_held: bool = False


NO_END: Final = ProtectionEnd()


def protection_end(rules: Sequence[KeepRule], row: Row, now: GuardedTime, date_us: int) -> ProtectionEnd:
    """Express `protection_left_us` as a date, given the present one. This is `NO_END` just if nothing is left."""
    if not protection_left_us(rules, row, now):
        return NO_END
    ends_us = [0]
    awaits_replacement = is_held = False
    for rule in rules:
        if rule.protection.has_object_lock:
            is_held = row.protection.is_held
            ends_us.append(_retention_end_us(row.protection, now, date_us))
        if rule.protection.is_locked_for(row.name):
            awaits_replacement = bool(row.flags & CURRENT)
            ends_us.append(_locked_end_us(rule, row, now, date_us))
    return ProtectionEnd(min(max(ends_us), DATE_US_MAX), awaits_replacement, is_held)


def _retention_end_us(protection: Protection, now: GuardedTime, date_us: int) -> int:
    left_us = retention_left_us(protection, now)
    if not left_us:
        return 0
    end_us = retained_until_us(protection, now.clock_us, date_us)
    if end_us > date_us:
        return end_us
    # A pause has postponed the end, or the guarded date lags behind a leap, which it does for the probation at most.
    return date_us + min(left_us, PROBATION_US)


def _locked_end_us(rule: KeepRule, row: Row, now: GuardedTime, date_us: int) -> int:
    if rule.days is None:
        return DATE_US_MAX
    if row.flags & CURRENT:
        return date_us + rule.age_us
    period = Protection(
        until_us=row.until_us + rule.age_us,
        until_clock_us=row.until_clock_us + rule.age_us,
        is_date_estimated=not now.ages_by_date,
    )
    return _retention_end_us(period, now, date_us)


def _age_us(row: Row, now: GuardedTime) -> int:
    if now.ages_by_date:
        return _released_age_us(row, now)
    return now.clock_us - row.until_clock_us


def retention_left_us(protection: Protection, now: GuardedTime) -> int:
    """Return how much longer the retention of a version lasts; 0 if it has ended."""
    named_left_us = 0 if protection.is_date_estimated else protection.until_us - now.date_us
    return max(named_left_us, default_left_us(protection, now), 0)


def default_left_us(protection: Protection, now: GuardedTime) -> int:
    """Return how much is left of the days that a version got from its bucket's default."""
    return max(protection.until_clock_us - now.clock_us, 0) if protection.until_clock_us else 0


def retained_until_us(protection: Protection, clock_us: int, date_us: int) -> int:
    """Return the date at which a retention ends, given the present clock and date.

    Clients expect the same answer every time, so this is the recorded date unless that has turned out to be wrong.
    """
    if not protection.until_clock_us:
        return protection.until_us
    expected_us = date_us + protection.until_clock_us - clock_us
    ends_later = expected_us > protection.until_us + POSTPONED_US_MAX
    ends_earlier = protection.is_date_estimated and expected_us < protection.until_us - TOLERANCE_US
    if ends_later or ends_earlier:
        return min(max(expected_us, 1), DATE_US_MAX)
    return protection.until_us


def default_protection(rules: RuleTable, name: Name, file: File, clock_us: int, date_us: int) -> Protection:
    """Return the retention that a new version gets from its bucket. An empty bucket must remain deletable."""
    bucket = bucket_of(name)
    is_marker = name == bucket and not file.size
    if bucket not in rules.with_defaults or is_marker:
        return UNPROTECTED
    settings = rules.by_prefix[bucket].protection
    period_us = settings.default_days * DAY_US
    until_us = min(date_us + period_us, DATE_US_MAX)
    return Protection(settings.default_mode, until_us, until_clock_us=clock_us + period_us, is_date_estimated=True)


# Cluster version 8


def _released_age_us(row: Row, now: GuardedTime) -> int:
    return min(now.clock_us - row.until_clock_us, now.date_us - row.until_us)


def released_default_protection(rules: RuleTable, name: Name, file: File, clock_us: int, date_us: int) -> Protection:
    """Return a default retention that ends by its date alone."""
    protection = default_protection(rules, name, file, clock_us, date_us)
    return Protection(protection.mode, protection.until_us) if protection.mode else UNPROTECTED
