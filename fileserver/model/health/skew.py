"""When a server's wall clock counts as wrong."""

from __future__ import annotations

from typing import Final

from fileserver.model.files import MICROSECONDS

TOLERANCE_US: Final = 2_000_000
"""Clocks that differ by no more than this agree."""


class DoubtfulDate(int):
    """A date in microseconds that no majority of the voters' clocks has confirmed."""

    __slots__ = ()


def describe_skew(seconds: float) -> str | None:
    """Say how a clock that is so far ahead is wrong; None if it is right."""
    if abs(seconds) * MICROSECONDS <= TOLERANCE_US:
        return None
    side = "ahead of" if seconds > 0 else "behind"
    return f"{abs(seconds):,.0f} s {side} the cluster's date"
