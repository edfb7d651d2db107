"""Counting the work and the memory that commands cause.

Theory of operation
    Whatever isn't constant-time charges the store's one `Meter`, in the place where the loop is. A *step* is about one
    line of Python, or a tenth of a microsecond. *New bytes* are memory that the request itself didn't bring.

    Charging only counts, so a table can charge in the middle of a change, and so can a query. The budget is checked
    between the commands and the files of a proposal, where nothing has changed yet. So any one file can be changed.

    Three bounds refuse nothing:

    * Long `Work` pauses after each slice, so that the server can send heartbeats. Pauses affect no result.
    * A batch ends once it has used `BATCH_STEPS_MAX`. Its other proposals are *postponed*: they get no result, and
      their server proposes them again. So other changes don't wait for long.
    * Proposals that copy content are also postponed once `UNCONFIRMED_BYTES_MAX` new bytes have been made since a
      server last confirmed that it has memory left. So all entries in flight, however many, add at most that much and
      one proposal to what they carry.

Invariants
    Charges decide results. They follow from the replicated state alone, and never from caches, from the history, or
    from how a server has divided an index. Once a cluster version is released, its charges never change.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Final, TypeAlias, TypeVar

import attrs

from fileserver.model.errors import OVERLOADED, Invalid, Reason
from fileserver.store.refused import Refused

T = TypeVar("T")
Work: TypeAlias = Generator[None, None, T]
"""Yields wherever the server may pause, and returns its result. Nothing else changes the store during a pause."""

STEPS_MAX: Final = 5_000_000
NEW_BYTES_MAX: Final = 128 << 20
"""The budget of a proposal. A transaction can copy one piece with each of its commands."""
BATCH_STEPS_MAX: Final = 1_000_000
UNCONFIRMED_BYTES_MAX: Final = 64 << 20
_LEGACY_STEPS_MAX: Final = 500_000
_LEGACY_LIGHT_STEPS_MAX: Final = 100


def finish(work: Work[T]) -> T:
    """Do work without any pause."""
    try:
        while True:
            next(work)
    except StopIteration as stop:
        result: T = stop.value
        return result


@attrs.define(eq=False)
class Meter:
    """What commands have cost."""

    steps: int = 0
    new_bytes: int = 0
    """These two are for the current proposal."""
    batch_steps: int = 0
    """The steps of the batch's earlier proposals."""
    total_bytes: int = 0
    confirmed_bytes: int = 0
    """The new bytes of all proposals so far, and how many of them a check of the memory has seen. Both are saved."""
    slice_steps: int = 20_000
    slice_files: int = 50
    """The work between two pauses, which takes a few milliseconds."""
    is_enforced: bool = False
    """False before cluster version 4."""
    _legacy_steps: int = 0
    _legacy_batch_steps: int = 0

    def begin_batch(self) -> None:
        """Renew the budget of a batch."""
        self.batch_steps = self._legacy_batch_steps = 0

    def begin_proposal(self) -> None:
        """Renew the budget of a proposal."""
        self.steps = self.new_bytes = self._legacy_steps = 0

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

    def for_each(self, items: Iterable[T], action: Callable[[T], object]) -> Work[None]:
        """Do something for many files or versions, with pauses."""
        paused_at = self.steps
        for count, item in enumerate(items, 1):
            action(item)
            if not count % self.slice_files or self.steps - paused_at >= self.slice_steps:
                paused_at = self.steps
                yield

    def postpones(self, *, copies: bool) -> bool:
        """Return whether the next proposal has to wait for another batch."""
        return self.is_enforced and (self.batch_steps > BATCH_STEPS_MAX or (copies and self.awaits_confirmation))

    @property
    def awaits_confirmation(self) -> bool:
        """Whether no content is copied until a server has checked its memory."""
        return self.total_bytes - self.confirmed_bytes > UNCONFIRMED_BYTES_MAX

    def confirm(self, total_bytes: int) -> None:
        """Note that a server had memory left when `total_bytes` had this value."""
        self.confirmed_bytes = max(self.confirmed_bytes, min(total_bytes, self.total_bytes))

    def apply_legacy_limits(self, steps: int) -> None:
        """Apply the limits of cluster version 3, which counts only some of the work."""
        self._legacy_steps += steps
        self._legacy_batch_steps += steps
        if self._legacy_steps > max(steps, _LEGACY_STEPS_MAX):
            raise Refused(Invalid(Reason.TOO_MUCH_WORK))
        earlier_steps = self._legacy_batch_steps - self._legacy_steps
        if steps > _LEGACY_LIGHT_STEPS_MAX and earlier_steps > _LEGACY_STEPS_MAX:
            raise Refused(OVERLOADED)
