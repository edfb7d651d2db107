"""The records of locked retention: locked rules and S3 Object Lock.

:mod:`fileserver.store.tables.kept.protection` decides from them whether a version may be destroyed.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple

from fileserver.model.files import Name

RETENTION_DAYS_MAX: Final = 36_500
"""The longest default retention of a bucket."""


class RetentionMode(IntEnum):
    """Who can shorten a retention, besides the operator. The log and snapshots contain the numbers."""

    NONE = 0
    GOVERNANCE = 1
    """An admin who asks to bypass it."""
    COMPLIANCE = 2
    """Nobody."""


class VersionLock(NamedTuple):
    """The retention and the legal hold of one version. No copy, rename, edit or revert inherits them."""

    mode: RetentionMode = RetentionMode.NONE
    until_us: int = 0
    """The date at which the retention ends; 0 without one."""
    is_held: bool = False


class RuleLock(NamedTuple):
    """How a retention rule protects the versions under its prefix, including those under narrower rules."""

    is_locked: bool = False
    """Whether every version is protected until it has reached the rule's age."""
    unlocked: tuple[Name, ...] = ()
    """The longer prefixes that the operator has exempted from `is_locked`."""
    has_object_lock: bool = False
    """Whether versions can have a `VersionLock`. The rule is then that of a bucket."""
    default_mode: RetentionMode = RetentionMode.NONE
    """With `default_days`, the retention that each new version gets."""
    default_days: int = 0
    is_in_years: bool = False
    """Whether S3 shows the default in years, as it was set."""

    def locks(self, name: Name) -> bool:
        """Return whether `is_locked` applies to a name or prefix under the rule."""
        return self.is_locked and not name.startswith(self.unlocked)


NO_LOCK: Final = VersionLock()
UNLOCKED: Final = RuleLock()
