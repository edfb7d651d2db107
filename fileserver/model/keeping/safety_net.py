"""The safety net keeps the versions that no retention rule keeps, as space permits.

:mod:`fileserver.store.tables.net` does the keeping.
"""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple

from fileserver.model.keeping.kept import DAY_US, KeepRule, RuleState
from fileserver.model.schema import Since
from fileserver.model.versions import SAFETY_NET_SINCE

DEFAULT_AGE_US: Final = 7 * DAY_US


def leaves_out(rule: KeepRule | None) -> bool:
    """Return whether a rule is from ``keep --leave-out``, which always sets a limit.

    A bucket that was suspended with limits before cluster version 12 looks the same, and so counts as left out.
    """
    if rule is None or rule.state is not RuleState.SUSPENDED:
        return False
    return bool(rule.age_us or rule.versions) and not rule.ended


class NetSetting(NamedTuple):
    """The cluster's choice, as a backup has it."""

    age_us: Annotated[int, Since(SAFETY_NET_SINCE)] = DEFAULT_AGE_US
    """How long a version stays after it was replaced; 0 turns the net off."""


class NetSize(NamedTuple):
    """What the net takes, or may take, on each server."""

    memory_bytes: int
    disk_bytes: int
    inodes: int
