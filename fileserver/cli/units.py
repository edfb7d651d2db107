"""Durations and sizes as people type and read them, such as ``1h30m`` and ``10GiB``."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Any, Final

import click

from fileserver.cli.common import FiniteRange, PlainNumber, fail

if TYPE_CHECKING:
    from fractions import Fraction

_NUMBER: Final = r"[0-9]{1,20}(?:\.[0-9]{1,20})?"
_COUNT: Final = rf"({_NUMBER})([kKM])"
_SIZE: Final = rf"(?ai)({_NUMBER}) ?(?:([KMGTP])(iB?|B)?|B)?"
_PREFIXES: Final = "KMGTP"
_EXAMPLES: Final = "such as 90s, 15m, 1h30m or 7d"


def _exactly(number: str | int) -> Fraction:
    from fractions import Fraction  # noqa: PLC0415 - it takes time, and few need it

    return Fraction(number)


def _seconds_in(text: str) -> Fraction | None:
    from fileserver.client.history import durations  # noqa: PLC0415 - it takes time, and few need it

    return durations.seconds_in(text)


class Days(click.ParamType[float]):
    """Days, or a duration with units."""

    name = "days"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the days; see click."""
        text = str(value)
        if re.fullmatch(f"{_NUMBER} ?m ?", text):
            self.fail(f"{text!r} could be months or minutes: write days, or min for minutes.", param, ctx)
        if (seconds := _seconds_in(text)) is not None:
            return float(seconds / 86_400)
        try:
            return FiniteRange().convert(value, param, ctx)
        except click.BadParameter:
            self.fail(f"{text!r} is not a number of days, or a duration such as 12h, 30d or 4w.", param, ctx)


class Duration(FiniteRange):
    """Seconds, or a duration with units."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the seconds; see click."""
        if isinstance(value, str) and (seconds := _seconds_in(value)) is not None:
            value = float(seconds)
        return super().convert(value, param, ctx)


class WholeDuration(click.IntRange):
    """A duration of whole seconds. Fractions are refused, because an expiry that is rounded to 0 would mean never."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the seconds; see click."""
        if isinstance(value, str):
            seconds = _seconds_in(f"{value}s" if re.fullmatch(_NUMBER, value) else value)
            if seconds is None or seconds.denominator != 1:
                self.fail(f"{value!r} is not a whole number of seconds, or a duration {_EXAMPLES}.", param, ctx)
            value = int(seconds)
        return int(super().convert(value, param, ctx))

    def _describe_range(self) -> str:
        if self.min is None and self.max is None:
            return ""  # Click's help would show "x<=None".
        return super()._describe_range()


class Count(PlainNumber):
    """A number of things, in which k stands for a thousand and M for a million."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the number, rounded up; see click."""
        if isinstance(value, str) and (match := re.fullmatch(_COUNT, value)):
            value = math.ceil(_exactly(match[1]) * (1_000_000 if match[2] == "M" else 1000))
        return super().convert(value, param, ctx)


class Size(click.ParamType[int]):
    """A number of bytes. As in GNU's programs, K and KiB are 1,024 bytes, and KB is 1,000."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the bytes, rounded up; see click."""
        if isinstance(value, int):
            return value
        if (match := re.fullmatch(_SIZE, value)) is None:
            fail(f"{param.opts[0] if param else 'size'}: {value!r} isn't a size such as 500M, 10GiB or 1.5TB")
        number, prefix, suffix = match.groups("")
        base = 1000 if suffix.upper() == "B" else 1024
        unit_bytes: int = base ** (_PREFIXES.index(prefix.upper()) + 1) if prefix else 1
        return math.ceil(_exactly(number) * unit_bytes)


def short_size(size_bytes: int) -> str:
    """Return a size as ``ls -h`` does, rounded up: 512, 1.5K, 20M. `Size` accepts the result."""
    if size_bytes < 1024:
        return str(size_bytes)
    for power, prefix in enumerate(_PREFIXES, 1):
        size = _exactly(size_bytes) / 1024**power
        if (tenths := math.ceil(10 * size)) < 100:
            return f"{tenths / 10}{prefix}"
        if size <= 1023:
            return f"{math.ceil(size)}{prefix}"
    return str(size_bytes)
