"""Simulated time: what happens when, and in which order."""

import random

import pytest

from lab.simulation.cluster.simulated_time import TRUE_RATE_PPM, Loop, SkewedClock, Spinning


def test_things_happen_in_the_order_of_their_times_and_then_of_laying_in() -> None:
    loop = Loop()
    seen: list[tuple[int, str]] = []
    for when_us, name in ((20, "c"), (10, "a"), (20, "d"), (10, "b")):
        loop.at(when_us, lambda name=name: seen.append((loop.now_us, name)))  # type: ignore[misc]
    loop.run_until(20)
    assert seen == [(10, "a"), (10, "b"), (20, "c"), (20, "d")]


def test_what_comes_too_late_happens_now() -> None:
    loop = Loop()
    seen: list[int] = []
    loop.at(10, lambda: loop.at(3, lambda: seen.append(loop.now_us)))
    loop.run_until(11)
    assert seen == [10]


def test_time_passes_though_nothing_happens() -> None:
    loop = Loop()
    loop.after(6, lambda: None)
    loop.run_until(5)
    assert loop.now_us == 5
    loop.after(5, lambda: None)
    assert loop.run_while(lambda: loop.now_us < 10, 100)
    assert loop.now_us == 10


def test_run_while_ends_with_the_condition_or_the_time() -> None:
    loop = Loop()
    ticks: list[int] = []

    def tick() -> None:
        ticks.append(loop.now_us)
        loop.after(10, tick)

    loop.after(10, tick)
    assert loop.run_while(lambda: len(ticks) < 3, 1_000)
    assert ticks == [10, 20, 30]
    assert not loop.run_while(lambda: True, 55)
    assert (ticks[-1], loop.now_us) == (50, 55)
    assert not Loop().run_while(lambda: True, 7)


def test_a_time_that_does_not_pass() -> None:
    """A task that wakes itself, at once, again and again."""
    loop = Loop()

    def again() -> None:
        loop.after(0, again)

    loop.after(5, again)
    with pytest.raises(Spinning, match="at 5 us, and no end"):
        loop.run_until(10)
    with pytest.raises(Spinning, match="at 5 us, and no end"):
        loop.run_while(lambda: True, 10)


def test_a_true_clock() -> None:
    loop = Loop()
    clock = SkewedClock(loop, start_us=1_000)
    loop.run_until(500)
    assert clock.now_us() == 1_500
    assert clock.true_us(2_000) == 1_000


@pytest.mark.parametrize(("rate_ppm", "reading_us"), [(1_100_000, 1_100_000), (900_000, 900_000)])
def test_rates(rate_ppm: int, reading_us: int) -> None:
    loop = Loop()
    clock = SkewedClock(loop)
    clock.set_rate(rate_ppm)
    loop.run_until(1_000_000)
    assert clock.now_us() == reading_us
    assert clock.rate_ppm == rate_ppm


def test_a_change_of_rate_and_a_jump_begin_where_the_clock_is() -> None:
    loop = Loop()
    clock = SkewedClock(loop)
    loop.run_until(100)
    clock.set_rate(2 * TRUE_RATE_PPM)
    assert clock.now_us() == 100
    loop.run_until(200)
    assert clock.now_us() == 300
    clock.jump(5_000)
    assert clock.now_us() == 5_300
    loop.run_until(210)
    assert clock.now_us() == 5_320


def test_what_calls_to_the_disk_took_is_time_too() -> None:
    clock = SkewedClock(Loop())
    clock.charged_us = 70
    assert clock.now_us() == 70


@pytest.mark.parametrize("seed", range(5))
def test_at_its_true_time_a_reading_has_come_and_not_much_before(seed: int) -> None:
    rng = random.Random(seed)
    loop = Loop()
    clock = SkewedClock(loop, rng.randrange(10**9))
    previous_us = clock.now_us()
    for _ in range(200):
        clock.set_rate(rng.randint(900_000, 1_100_000))
        clock.jump(rng.choice((0, 0, rng.randrange(10**6))))
        wanted_us = clock.now_us() + rng.randrange(10**6)
        true_us = clock.true_us(wanted_us)
        loop.run_until(max(true_us - 2, loop.now_us))
        assert previous_us <= clock.now_us() <= wanted_us
        loop.run_until(true_us)
        assert wanted_us <= clock.now_us() <= wanted_us + 1
        previous_us = clock.now_us()
