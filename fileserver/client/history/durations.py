"""Reads durations and ages as people type them, such as ``1h30m`` and ``2 hours ago``."""

from __future__ import annotations

import re
from datetime import timedelta
from fractions import Fraction
from itertools import pairwise
from typing import Final

from fileserver.model.files import MAX_EXPTIME_SECONDS

_NUMBER: Final = r"[0-9]{1,20}(?:\.[0-9]{1,20})?"
_MILLISECONDS: Final = {
    unit: milliseconds
    for units, milliseconds in {
        "ms": 1,
        "s sec secs second seconds": 1000,
        "m min mins minute minutes": 60_000,
        "h hr hrs hour hours": 3_600_000,
        "d day days": 86_400_000,
        "w week weeks": 604_800_000,
    }.items()
    for unit in units.split()
}
_TERM: Final = rf"({_NUMBER}) ?(?!M(?![A-Za-z]))((?ai:{'|'.join(_MILLISECONDS)}))(?![A-Za-z]) ?"
"""A number with its unit in any case, except for ``M``, which other programs take for a month."""
_AGES: Final = {"now": "0s", "yesterday": "1d"}


def seconds_in(text: str) -> Fraction | None:
    """Return a duration in seconds; None unless it has units."""
    if not text or re.sub(_TERM, "", text):
        return None
    terms = [(Fraction(number), _MILLISECONDS[unit.lower()]) for number, unit in re.findall(_TERM, text)]
    if any(left <= right for (_, left), (_, right) in pairwise(terms)):  # In restic's 1m15d, m is a month.
        return None
    return sum((number * unit for number, unit in terms), Fraction(0)) / 1000


def parse_age(text: str) -> timedelta | None:
    """Return how long ago something was; None if the text is no age."""
    seconds = seconds_in(_AGES.get(text.lower(), text.removesuffix(" ago")))
    return None if seconds is None else timedelta(seconds=min(float(seconds), MAX_EXPTIME_SECONDS))
