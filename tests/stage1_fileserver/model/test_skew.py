"""How a wrong wall clock is described."""

from __future__ import annotations

from fileserver.model.health.skew import describe_skew


def test_a_clock_within_the_tolerance_is_right() -> None:
    assert [describe_skew(seconds) for seconds in (-2, 0, 2)] == [None] * 3


def test_a_wrong_clock_is_described_with_its_direction() -> None:
    assert describe_skew(3600).startswith("3,600 s ahead of the cluster's date")
    assert describe_skew(-3).startswith("3 s behind the cluster's date")
