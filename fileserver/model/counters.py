"""Counters: files whose content is a signed 64-bit decimal integer. memcached's unsigned ones have their own rules."""

from __future__ import annotations

import re
from typing import Final

COUNTER_MIN: Final = -(1 << 63)
COUNTER_MAX: Final = (1 << 63) - 1
COUNTER_BYTES_MAX: Final = 4096
"""The limit includes white space. Larger content may be on disk, where applying the log can't read it."""

_match_integer: Final = re.compile(rb"([+-]?)0*([0-9]{1,19})").fullmatch


def parse_counter(text: bytes) -> int | None:
    """Return the number in a text, ignoring white space around it; None if there is none, or it is out of range."""
    match = _match_integer(text.strip())
    if match is None:
        return None
    sign, digits = match.groups()
    number = int(sign + digits)
    if not COUNTER_MIN <= number <= COUNTER_MAX:
        return None
    return number
