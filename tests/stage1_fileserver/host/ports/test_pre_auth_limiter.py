"""Which unauthenticated connections are served, wait, or are closed."""

from __future__ import annotations

import random

import attrs
import pytest

from fileserver.host.ports.pre_auth_limiter import GRACE_SECONDS, PreAuthLimiter, default_places


@attrs.define(eq=False)
class FakeConnection:
    state: str = "outside"

    def admit(self) -> None:
        assert self.state == "outside"
        self.state = "admitted"

    def evict(self) -> None:
        assert self.state in {"outside", "admitted"}
        self.state = "evicted"


class Port:
    def __init__(self, count: int) -> None:
        self.now = 0.0
        self.limiter = PreAuthLimiter(count, clock=lambda: self.now)

    def connect(self, *, sends: bool = True) -> FakeConnection:
        connection = FakeConnection()
        self.limiter.arrive(connection)
        if sends:
            self.limiter.note_input(connection)
        return connection

    def wait(self, seconds: float) -> None:
        self.now += seconds
        self.limiter.advance()


def test_the_smallest_machine_has_a_thousand_places(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fileserver.host.process.memory_shares.usable_bytes", lambda: 450 << 20)
    monkeypatch.setattr("resource.getrlimit", lambda _: (4096, 4096))
    assert default_places() > 1000


def test_silent_connections_delay_nobody_and_the_oldest_are_closed() -> None:
    port = Port(4)
    silent = [port.connect(sends=False) for _ in range(20)]
    assert port.connect().state == "admitted"
    assert [each.state for each in silent] == ["evicted"] * 13 + ["outside"] * 7


def test_the_oldest_is_closed_only_for_another_and_after_its_grace_period() -> None:
    port = Port(2)
    first, second, third = (port.connect() for _ in range(3))
    port.wait(GRACE_SECONDS - 0.1)
    assert (first.state, third.state) == ("admitted", "outside")
    port.wait(100)
    assert (first.state, second.state, third.state) == ("evicted", "admitted", "admitted")


def test_an_idle_connection_is_closed_at_once_unless_it_has_sent_more() -> None:
    port = Port(3)
    busy, resumed, idle = (port.connect() for _ in range(3))
    port.limiter.note_idle(resumed)
    port.limiter.note_idle(idle)
    port.limiter.note_input(resumed)
    assert port.connect().state == "admitted"
    assert (busy.state, resumed.state, idle.state) == ("admitted", "admitted", "evicted")


def test_a_user_gets_a_place_amid_a_flood_that_never_ends() -> None:
    port = Port(10)
    for _ in range(100):
        port.connect()
    user = port.connect(sends=False)
    for _ in range(3):  # These arrive before the user's first byte.
        port.connect()
    port.limiter.note_input(user)
    states = []
    for _ in range(30):
        port.connect()
        states.append(user.state)
    assert states.count("admitted") == 10


@pytest.mark.parametrize("seed", range(10))
def test_the_limits_hold_and_nobody_waits_for_a_free_place(seed: int) -> None:
    chance = random.Random(seed)
    port = Port(6)
    limiter = port.limiter
    connections = []
    for _ in range(3000):
        step = chance.random()
        if step < 0.4 or not connections:
            connections.append(port.connect(sends=chance.random() < 0.6))
        elif step < 0.8:
            chance.choice((limiter.note_input, limiter.note_idle, limiter.renew))(chance.choice(connections))
        elif step < 0.95:
            leaving = chance.choice(connections)
            leaving.state = "gone"
            limiter.leave(leaving)
        else:
            port.wait(chance.random())
        connections = [each for each in connections if each.state in {"outside", "admitted"}]
        admitted = sum(each.state == "admitted" for each in connections)
        assert len(connections) <= 12
        assert admitted == 6 if limiter.waiting_count else admitted <= 6
