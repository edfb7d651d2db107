"""Counting the work and the memory that commands cause.

Theory of operation
    Whatever isn't constant-time charges the store's one `Meter`, in the place where the loop is. A *step* is about one
    line of Python, or a tenth of a microsecond. *New bytes* are memory that the request itself didn't bring.

    Charging only counts, so a table can charge in the middle of a change, and so can a query. The budget is checked
    between the commands and the files of a proposal, where nothing has changed yet. So any one file can be changed.

Invariants
    Charges decide results. They follow from the replicated state alone, and never from caches, from the history, or
    from how a server has divided an index. Once a cluster version is released, its charges never change.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.errors import OVERLOADED, Invalid, Reason
from fileserver.store.refused import Refused

STEPS_MAX: Final = 1_000_000
NEW_BYTES_MAX: Final = 128 << 20
"""The budget of a proposal. A transaction can copy one piece with each of its commands."""
_VERSION_3_STEPS_MAX: Final = 500_000
_VERSION_3_LIGHT_STEPS_MAX: Final = 100


@attrs.define(eq=False)
class Meter:
    """What the current proposal has cost so far."""

    steps: int = 0
    new_bytes: int = 0
    is_enforced: bool = False
    """False before cluster version 4."""
    _version_3_steps: int = 0
    _version_3_batch_steps: int = 0

    def begin_batch(self) -> None:
        """Renew the budget of a batch."""
        self._version_3_batch_steps = 0

    def begin_proposal(self) -> None:
        """Renew the budget of a proposal."""
        self.steps = self.new_bytes = self._version_3_steps = 0

    def charge(self, steps: int, new_bytes: int = 0) -> None:
        """Count work and memory. This never raises an exception."""
        self.steps += steps
        self.new_bytes += new_bytes

    @property
    def is_spent(self) -> bool:
        """Whether the proposal must not begin any further work."""
        return self.is_enforced and (self.steps > STEPS_MAX or self.new_bytes > NEW_BYTES_MAX)

    def check_budget(self) -> None:
        """Refuse the proposal if its budget is spent. Call this only while the proposal has changed nothing."""
        if self.is_spent:
            raise Refused(Invalid(Reason.TOO_MUCH_WORK))

    def limit_as_version_3(self, steps: int) -> None:
        """Apply the limits of cluster version 3, which counts only some of the work."""
        self._version_3_steps += steps
        self._version_3_batch_steps += steps
        if self._version_3_steps > max(steps, _VERSION_3_STEPS_MAX):
            raise Refused(Invalid(Reason.TOO_MUCH_WORK))
        earlier_steps = self._version_3_batch_steps - self._version_3_steps
        if steps > _VERSION_3_LIGHT_STEPS_MAX and earlier_steps > _VERSION_3_STEPS_MAX:
            raise Refused(OVERLOADED)
