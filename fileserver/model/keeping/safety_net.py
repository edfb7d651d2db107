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
    """Return whether a rule is from ``keep --leave-out``, which always sets a limit. Suspending a bucket sets none."""
    return rule is not None and rule.state is RuleState.SUSPENDED and bool(rule.age_us or rule.versions)


class NetSetting(NamedTuple):
    """The cluster's choice, as a backup has it."""

    age_us: Annotated[int, Since(SAFETY_NET_SINCE)] = DEFAULT_AGE_US
    """How long a version stays after it was replaced; 0 turns the net off."""


class NetSize(NamedTuple):
    """What the net takes, or may take, on each server."""

    memory_bytes: int
    disk_bytes: int
    inodes: int
