"""The model's locked rules and Object Lock. It shares only the records with the store, and none of the decisions."""

from __future__ import annotations

import math
from collections.abc import Mapping

import attrs

from fileserver.model.keeping.kept import DAY_US, NO_RULE_PROTECTION, UNPROTECTED, Protection, RuleProtection
from fileserver.model.skew import TOLERANCE_US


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


@attrs.frozen
class Protections:
    """The locks of all rules."""

    by_prefix: Mapping[bytes, RuleProtection] = attrs.Factory(dict)

    def of(self, prefix: bytes) -> RuleProtection:
        """Return the lock of a rule."""
        return self.by_prefix.get(prefix, NO_RULE_PROTECTION)

    def replaced(self, prefix: bytes, protection: RuleProtection) -> Protections:
        """Return the locks after one has changed."""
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
        """Return the prefixes of both kinds of lock, longest first."""
        prefixes = {*self.locked_rules(name), self.bucket(name)}
        return sorted((each for each in prefixes if each is not None), reverse=True)

    def default_for(self, name: bytes, content: bytes, date_us: int) -> Protection:
        """Return the retention of a new version."""
        bucket = self.bucket(name)
        if bucket is None or not self.of(bucket).default_days or (name == bucket and not content):
            return UNPROTECTED
        return Protection(self.of(bucket).default_mode, date_us + self.of(bucket).default_days * DAY_US)
