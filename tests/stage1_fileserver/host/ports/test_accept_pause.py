"""How long a user waits in the kernel's queue, behind other users and behind a flood."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from functools import partial

import pytest

from fileserver.host.ports import unauthenticated
from fileserver.host.ports.listeners import POLL_SECONDS
from fileserver.host.ports.unauthenticated import PAUSE_SECONDS, Evict, UnauthenticatedBudget

NEWCOMER_BYTES = 1 << 20
NEWCOMERS_MAX = 96


class Port:
    """Accepts a queue of connections, with a clock of its own."""

    def __init__(self) -> None:
        self.now = 0.0
        self.evicted: list[int] = []
        self._budget = UnauthenticatedBudget(NEWCOMERS_MAX * NEWCOMER_BYTES * 4 // 3)

    def accept(self, are_users: Iterable[bool], stay_seconds: float) -> float:
        """Return how long the last one waited. After ``stay_seconds``, users sign in and the others disconnect."""
        began_at = self.now
        accepted = deque[tuple[float, Evict, bool]]()
        for number, is_user in enumerate(are_users):
            while self._budget.should_pause(NEWCOMER_BYTES):
                self.now += POLL_SECONDS
                while accepted and accepted[0][0] <= self.now:
                    _, evict, signs_in = accepted.popleft()
                    self._budget.release(evict)
                    if signs_in:
                        self._budget.note_sign_in()
            evict = partial(self.evicted.append, number)
            self._budget.hold(evict, NEWCOMER_BYTES)
            self._budget.add_newcomer(evict)
            accepted.append((self.now + stay_seconds, evict, is_user))
        return self.now - began_at


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch) -> Port:
    port = Port()
    monkeypatch.setattr(unauthenticated, "monotonic", lambda: port.now)
    return port


@pytest.mark.parametrize("stay_seconds", [0.5, 1.5, math.inf])
def test_a_flood_causes_one_pause_however_long_it_is(port: Port, stay_seconds: float) -> None:
    assert port.accept([False] * 6000, stay_seconds) == pytest.approx(PAUSE_SECONDS, abs=0.1)
    port.now += 2 * PAUSE_SECONDS
    assert port.accept([True], 0) == 0


def test_a_few_users_amid_a_flood_hardly_extend_the_pause(port: Port) -> None:
    assert port.accept([number % 50 == 0 for number in range(6000)], 1.5) < 1.5 * PAUSE_SECONDS


def test_a_slow_burst_of_users_loses_nobody_even_after_a_flood(port: Port) -> None:
    port.accept([False] * 1000, math.inf)
    port.now += 60
    port.accept([True] * 1000, 1.5)
    assert len(port.evicted) == 1000  # Only the flood.
