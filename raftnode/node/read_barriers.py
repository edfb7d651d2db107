"""Reads that wait until this server's files are recent enough to answer them (thesis 6.4).

A barrier is a question to the leader: how far was the log committed when I asked? Once this server has applied that
much, the reads behind the barrier may be answered. One barrier is asked for at a time. Reads that arrive meanwhile
share the next one, so a barrier is always younger than its reads.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection

import attrs

BarrierPassed = Callable[[], None]


@attrs.define(slots=True)
class ReadBarriers:
    """The reads of one server, by how far their barriers have got."""

    _next_number: int = 1
    gathering: list[BarrierPassed] = attrs.field(factory=list)
    """Reads that wait for the next barrier."""
    _asked: list[BarrierPassed] = attrs.field(factory=list)
    """Reads whose barrier the leader hasn't confirmed yet."""
    confirmed: deque[tuple[int, list[BarrierPassed]]] = attrs.field(factory=deque)
    """Reads that wait for a log index to be applied."""

    def __len__(self) -> int:
        """Count the waiting reads."""
        return len(self.gathering) + len(self._asked) + sum(len(reads) for _, reads in self.confirmed)

    def add(self, passed: BarrierPassed) -> None:
        """Call ``passed`` when the applied state includes everything that is committed now."""
        self.gathering.append(passed)

    @property
    def is_due(self) -> bool:
        """Whether to ask for a barrier now."""
        return bool(self.gathering) and not self._asked

    def begin(self) -> int:
        """Return the number of the next barrier, which all gathered reads share."""
        assert self.is_due
        self._asked, self.gathering = self.gathering, []
        self._next_number += 1
        return self._next_number - 1

    def confirm(self, number: int, read_index: int) -> None:
        """Let the barrier's reads pass once ``read_index`` is applied."""
        if self._asked and number == self._next_number - 1:
            self.confirmed.append((read_index, self._asked))
            self._asked = []

    def fail(self, number: int) -> None:
        """Move the barrier's reads to the next one: the leader changed, or a message was lost."""
        if self._asked and number == self._next_number - 1:
            self.gathering = self._asked + self.gathering
            self._asked = []

    def release(self, applied_index: int) -> None:
        """Call back the reads whose index is applied, oldest first."""
        while self.confirmed and self.confirmed[0][0] <= applied_index:
            for passed in self.confirmed.popleft()[1]:
                passed()

    def forget(self, given_up: Collection[BarrierPassed]) -> None:
        """Drop reads whose clients no longer wait, so that they don't pile up while there is no leader."""
        for waiting in (self.gathering, self._asked, *(reads for _, reads in self.confirmed)):
            waiting[:] = [passed for passed in waiting if passed not in given_up]
