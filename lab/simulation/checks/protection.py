"""The model's locked rules and Object Lock. It shares only the records with the store, and none of the decisions."""

from __future__ import annotations

import math
from collections.abc import Mapping

import attrs

from fileserver.model.health.skew import TOLERANCE_US
from fileserver.model.keeping.kept import NO_RULE_PROTECTION, UNPROTECTED, Protection, RuleProtection

DEFAULT_DAY_US = 2_000_000
"""How long each day of a default retention lasts in a simulation, so that it ends within the run."""
_POSTPONED_US_MAX = 900_000_000


@attrs.define
class Times:
    """The times of the current change."""

    clock_us: int = 0
    date_us: int = 0
    _offset_us: float = -math.inf
    """How far the last proposed date was ahead of the clock."""
    _believed_offset_us: float = math.inf
    """The lowest offset before any leap. No run lasts long enough for a leap to be believed."""

    def note_offset(self, offset_us: int) -> None:
        """Note the date of a batch."""
        if TOLERANCE_US < offset_us - self._offset_us < math.inf:
            self._believed_offset_us = min(self._believed_offset_us, self._offset_us)
        self._offset_us = offset_us

    @property
    def guarded_us(self) -> float:
        """The date by which protection ends."""
        return max(self.clock_us + min(self._offset_us, self._believed_offset_us), 0)

    def after(self, later_us: int, latest_date_us: int) -> Times:
        """Return the times a little later, for a server whose date is now no later than the given one."""
        offset_us = min(self._believed_offset_us, latest_date_us - self.clock_us)
        return attrs.evolve(self, clock_us=self.clock_us + later_us, believed_offset_us=offset_us)

    def has_reached(self, age_us: int, since_clock_us: int) -> bool:
        """Return whether a version that was replaced at some time has a locked rule's age."""
        return self.clock_us >= since_clock_us + age_us

    def is_in_default(self, protection: Protection) -> bool:
        """Return whether the days that a version got from its bucket are still running."""
        return self.clock_us < protection.until_clock_us

    def is_retained(self, protection: Protection) -> bool:
        """Return whether a retention is still running."""
        if self.is_in_default(protection):
            return True
        return not protection.is_date_estimated and self.guarded_us < protection.until_us

    def shortens(self, old: Protection, until_us: int) -> bool:
        """Return whether a date is before the end of a running retention."""
        if old.until_clock_us:
            end_us = self.guarded_us + old.until_clock_us - self.clock_us
            is_too_early = end_us - old.until_us > _POSTPONED_US_MAX
            is_too_late = old.is_date_estimated and old.until_us - end_us > TOLERANCE_US
            if is_too_early or is_too_late:
                return until_us < end_us - TOLERANCE_US
        return until_us < old.until_us


@attrs.frozen
class Protections:
    """The protection of all rules."""

    by_prefix: Mapping[bytes, RuleProtection] = attrs.Factory(dict)

    def of(self, prefix: bytes) -> RuleProtection:
        """Return the protection of a rule."""
        return self.by_prefix.get(prefix, NO_RULE_PROTECTION)

    def replaced(self, prefix: bytes, protection: RuleProtection) -> Protections:
        """Return the protections after one has changed."""
        return Protections(
            {each: it for each, it in {**self.by_prefix, prefix: protection}.items() if it != NO_RULE_PROTECTION}
        )

    def locked_rules(self, name: bytes) -> list[bytes]:
        """Return the prefixes of the locked rules that apply to a name."""
        covering = [(prefix, it) for prefix, it in self.by_prefix.items() if name.startswith(prefix)]
        return [prefix for prefix, it in covering if it.is_locked and not name.startswith(it.unlocked)]

    def bucket(self, name: bytes) -> bytes | None:
        """Return the bucket of a name if it has Object Lock."""
        return next((each for each, it in self.by_prefix.items() if it.has_object_lock and name.startswith(each)), None)

    def applying_to(self, name: bytes) -> list[bytes]:
        """Return the prefixes of the locked rules and of the bucket with Object Lock, longest first."""
        prefixes = {*self.locked_rules(name), self.bucket(name)}
        return sorted((each for each in prefixes if each is not None), reverse=True)

    def default_for(self, name: bytes, content: bytes, date_us: int, times: Times) -> Protection:
        """Return the retention of a new version."""
        bucket = self.bucket(name)
        if bucket is None or not self.of(bucket).default_days or (name == bucket and not content):
            return UNPROTECTED
        period_us = self.of(bucket).default_days * DEFAULT_DAY_US
        dated = Protection(self.of(bucket).default_mode, date_us + period_us)
        return dated._replace(until_clock_us=times.clock_us + period_us, is_date_estimated=True)
