"""A server that stood still refuses for a moment what may have come long ago."""

from __future__ import annotations

from fileserver.server.backend.suspension import REFUSAL_US, Suspension

LONGEST_US = 15_000_000


def test_a_server_that_runs_refuses_nothing() -> None:
    suspension = Suspension(LONGEST_US, 5)
    assert not any(suspension.look(now_us) for now_us in (5, 5 + LONGEST_US, 6 + LONGEST_US, 2 * LONGEST_US))


def test_one_that_stood_still_does_so_for_a_moment() -> None:
    suspension = Suspension(LONGEST_US, 5)
    resumed_us = 5 + LONGEST_US + 1
    assert suspension.look(resumed_us)
    assert suspension.look(resumed_us + REFUSAL_US - 1)
    assert not suspension.look(resumed_us + REFUSAL_US)


def test_so_does_one_that_learns_in_steps_how_long_its_clock_stood_still() -> None:
    suspension = Suspension(LONGEST_US, 0)
    missed_us = LONGEST_US - 1
    assert suspension.look(missed_us, missed_us)
    assert not suspension.look(missed_us + REFUSAL_US, missed_us)
