"""Recognizes a Unix time that was given as an expiry, which would keep a file for more than 50 years."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

_YEAR_SECONDS: Final = 365 * 24 * 3600


def is_timestamp(number: int, clock: Callable[[], float]) -> bool:
    """Return whether a number is within a year of the Unix time, in seconds or milliseconds."""
    if number <= _YEAR_SECONDS:
        return False
    now = int(clock())
    return any(abs(seconds - now) <= _YEAR_SECONDS for seconds in (number, number // 1000))


def describe_timestamp(number: int) -> str:
    """Return the error message for such an expiry."""
    return f"the expiry {number} is a Unix timestamp: pass the seconds from now, such as 3600 for an hour"
