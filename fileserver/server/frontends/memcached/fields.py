"""The fields of request lines: keys, numbers and expiry times."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fileserver.model.commands import EXPIRE_NOW
from fileserver.model.files import MAX_EXPTIME_SECONDS, SHORT_NAME_BYTES_MAX, VERSION_MAX, Name
from fileserver.model.names import stored_name
from fileserver.server.frontends.memcached.replies import client_error

NUMBER_MAX: Final = (1 << 64) - 1
_DIGITS_MAX: Final = 20
_KEY_TOO_LONG: Final = f"the key is longer than {SHORT_NAME_BYTES_MAX} bytes"
_RELATIVE_SECONDS_MAX: Final = 30 * 24 * 3600
"""A greater exptime is a date."""


class BadLine(Exception):
    """A request line is wrong. `reply` says why."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.reply: Final = client_error(why)


def check_keys(keys: Sequence[bytes]) -> None:
    """Raise BadLine if a key is too long."""
    if max(map(len, keys), default=0) > SHORT_NAME_BYTES_MAX:
        raise BadLine(_KEY_TOO_LONG)


def name_of(key: bytes) -> Name:
    """Return the name of the file that has this key."""
    if not 0 < len(key) <= SHORT_NAME_BYTES_MAX:
        raise BadLine(_KEY_TOO_LONG if key else "the key is empty")
    return stored_name(key)


def number_of(word: bytes, what: str, most: int = NUMBER_MAX) -> int:
    """Return a number that isn't negative."""
    digits = word.removeprefix(b"+")
    if len(digits) > _DIGITS_MAX or not digits.isdigit() or int(digits) > most:
        raise BadLine(f"{what} is not a whole number from 0 to {most}")
    return int(digits)


def version_of(cas_value: bytes) -> int:
    """Return the version that a cas value stands for. No file has the cas value 0, nor the version `VERSION_MAX`."""
    return min(number_of(cas_value, "the cas value"), VERSION_MAX) or VERSION_MAX


def seconds_to_live(exptime: bytes, now: float) -> int:
    """Return the store's exptime for one of memcached's, or `EXPIRE_NOW`. More than 30 days mean a date."""
    digits = exptime[1:] if exptime.startswith((b"-", b"+")) else exptime
    if len(exptime) > _DIGITS_MAX or not digits.isdigit():
        raise BadLine("invalid exptime argument: it is not a whole number")
    number = int(exptime)
    seconds = number if number <= _RELATIVE_SECONDS_MAX else number - int(now)
    if number and seconds <= 0:
        return EXPIRE_NOW
    return min(seconds, MAX_EXPTIME_SECONDS)
