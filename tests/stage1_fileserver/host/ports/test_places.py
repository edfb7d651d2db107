"""Which unauthenticated connections are served, wait, or are closed."""

from __future__ import annotations

import random

import attrs
import pytest

from fileserver.host.ports.places import GRACE_SECONDS, Places, default_places


@attrs.define(eq=False)
class Guest:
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
        self.places = Places(count, clock=lambda: self.now)

    def connect(self, *, sends: bool = True) -> Guest:
        guest = Guest()
        self.places.arrive(guest)
        if sends:
            self.places.note_input(guest)
        return guest

    def wait(self, seconds: float) -> None:
        self.now += seconds
        self.places.advance()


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
    port.places.note_idle(resumed)
    port.places.note_idle(idle)
    port.places.note_input(resumed)
    assert port.connect().state == "admitted"
    assert (busy.state, resumed.state, idle.state) == ("admitted", "admitted", "evicted")


def test_a_user_gets_a_place_amid_a_flood_that_never_ends() -> None:
    port = Port(10)
    for _ in range(100):
        port.connect()
    user = port.connect(sends=False)
    for _ in range(3):  # These arrive before the user's first byte.
        port.connect()
    port.places.note_input(user)
    states = []
    for _ in range(30):
        port.connect()
        states.append(user.state)
    assert states.count("admitted") == 10


@pytest.mark.parametrize("seed", range(10))
def test_the_limits_hold_and_nobody_waits_for_a_free_place(seed: int) -> None:
    chance = random.Random(seed)
    port = Port(6)
    places = port.places
    guests = []
    for _ in range(3000):
        step = chance.random()
        if step < 0.4 or not guests:
            guests.append(port.connect(sends=chance.random() < 0.6))
        elif step < 0.8:
            chance.choice((places.note_input, places.note_idle, places.renew))(chance.choice(guests))
        elif step < 0.95:
            leaving = chance.choice(guests)
            leaving.state = "gone"
            places.leave(leaving)
        else:
            port.wait(chance.random())
        guests = [each for each in guests if each.state in {"outside", "admitted"}]
        admitted = sum(each.state == "admitted" for each in guests)
        assert len(guests) <= 12
        assert admitted == 6 if places.waiting_count else admitted <= 6
