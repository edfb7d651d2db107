"""Reads dates as people type them and as programs print them.

Text with two readings is refused, because a wrong guess reverts a folder to the wrong state. That is why this module
doesn't use dateutil, which guesses the order of day and month, and ignores time zones that it doesn't know.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

_MONTHS: Final = (
    "jan(?:uary)?|feb(?:ruary)?|mar(?:ch)?|apr(?:il)?|may|june?|july?|aug(?:ust)?|sep(?:tember)?|oct(?:ober)?|"
    "nov(?:ember)?|dec(?:ember)?"
)
_WEEKDAYS: Final = "mon(?:day)?|tue(?:sday)?|wed(?:nesday)?|thu(?:rsday)?|fri(?:day)?|sat(?:urday)?|sun(?:day)?"
_WEEKDAY: Final = rf"(?:(?P<weekday>{_WEEKDAYS}),? )?"
_YEAR: Final = r"(?P<year>\d{4})"
_MONTH: Final = rf"(?P<month>{_MONTHS})"
_DAY: Final = r"(?P<day>\d\d?)"
_TIME: Final = (
    r"(?P<hour>\d\d(?!-)|\d(?=:| ?[ap]m))"  # In 09-15, the second number isn't an offset.
    r"(?:(?P<colon>:?)(?P<minute>\d\d)(?:(?P=colon)(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?(?: ?(?P<half>[ap])m)?"
)
_OFFSET: Final = r"(?: ?(?P<offset>[+-](?:[01]\d|2[0-3])(?::?[0-5]\d)?))?"
_ZONE: Final = r"(?: ?(?P<zone>z|[a-z]{3,5}|[a-z]+/[\w/+-]+))?"
_CLOCK: Final = rf"(?:(?:[t_:]|,? ){_TIME}{_OFFSET})?{_ZONE}"
_FORMS: Final = (
    rf"{_WEEKDAY}{_YEAR}[-/](?P<month>\d\d?)[-/]{_DAY}{_CLOCK}",
    rf"{_YEAR}(?P<month>\d\d)(?P<day>\d\d){_CLOCK}",
    rf"{_WEEKDAY}{_DAY}[-/ ]{_MONTH}[-/ ]{_YEAR}{_CLOCK}",  # HTTP, mail and web servers' logs
    rf"{_WEEKDAY}{_MONTH} {_DAY},? {_YEAR}{_CLOCK}",
    rf"{_WEEKDAY}{_MONTH} {_DAY} {_TIME}{_OFFSET}{_ZONE} {_YEAR}",  # date
    rf"{_WEEKDAY}{_DAY} {_MONTH} {_TIME}{_OFFSET}{_ZONE} {_YEAR}",
    rf"{_WEEKDAY}{_MONTH} {_DAY} {_TIME} {_YEAR}{_OFFSET}{_ZONE}",  # git log
    rf"(?:today |(?P<yesterday>yesterday ))?(?=\d+(?::| ?[ap]m)){_TIME}{_OFFSET}{_ZONE}",
)
_UNIX_TIME: Final = r"@([0-9]{1,10})(?:\.([0-9]+))?"
"""More digits would be milliseconds."""


def parse_date(text: str, *, needs_zone: bool = False) -> datetime | None:
    """Return a date with its time zone; None if the text has no known form. Raises ValueError with the reason."""
    if match := re.fullmatch(_UNIX_TIME, text):
        return datetime.fromtimestamp(int(match[1]), UTC).replace(microsecond=_microseconds(match[2] or ""))
    matches = (re.fullmatch(form, " ".join(text.split()), re.ASCII | re.IGNORECASE) for form in _FORMS)
    if (match := next(filter(None, matches), None)) is None:
        return None
    fields = {key: it for key, it in match.groupdict().items() if it}
    try:
        name = fields.get("zone", "")
        named = _zone(name)
        zone = time.fromisoformat(f"00:00{fields['offset']}").tzinfo if "offset" in fields else named
        if zone is None and needs_zone:
            return None
        naive = datetime.combine(_day(fields, zone), _time(fields))
        if "offset" in fields and named is None:
            return naive.replace(tzinfo=zone)
        candidates = {naive.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1)}
        readings = [each.astimezone(zone) for each in sorted(candidates)]
    except (ValueError, OverflowError, OSError) as error:  # Windows has no local times before 1970.
        raise ValueError(f"{text!r} is not a valid date: {error}") from None
    if name and zone is None:  # An abbreviation such as CST stands for several zones, so only the local one counts.
        readings = [each for each in readings if each.tzname() == name.upper() and each.replace(tzinfo=None) == naive]
        if not readings:
            raise ValueError(f"{name} isn't the local time zone on that date; give an offset such as +02:00")
    if len(readings) > 1:  # Guessing could be wrong by an hour of changes.
        how = "occurs twice" if readings[0].replace(tzinfo=None) == naive else "doesn't exist"
        choices = " or ".join(f"'{each.isoformat(' ')}'" for each in readings)
        raise ValueError(f"{text!r} {how}, because the clocks change then: write {choices}")
    if named is not None and readings[0].astimezone(named).utcoffset() != readings[0].utcoffset():
        raise ValueError(f"the offset in {text!r} isn't that of the time zone {name}; leave out one of them")
    return readings[0]


def _day(fields: Mapping[str, str], zone: tzinfo | None) -> date:
    if "year" not in fields:
        today = datetime.now(zone).date()
        return today - timedelta(days=1) if "yesterday" in fields else today
    month = int(fields["month"]) if fields["month"].isdigit() else _place_of(fields["month"], _MONTHS) + 1
    day = date(int(fields["year"]), month, int(fields["day"]))
    if "weekday" in fields and _place_of(fields["weekday"], _WEEKDAYS) != day.weekday():
        raise ValueError(f"{day} is a {day:%A}")
    return day


def _place_of(word: str, alternatives: str) -> int:
    return [each[:3] for each in alternatives.split("|")].index(word[:3].lower())


def _time(fields: Mapping[str, str]) -> time:
    hour, minute, second = (int(fields.get(key, 0)) for key in ("hour", "minute", "second"))
    if "half" in fields:
        if not 1 <= hour <= 12:
            raise ValueError("with am or pm, the hour must be from 1 to 12")
        hour = hour % 12 + (12 if fields["half"] in "pP" else 0)
    if (minute, second) == (59, 60):  # RFC 3339 has leap seconds.
        return time(hour, 59, 59, 999_999)
    return time(hour, minute, second, _microseconds(fields.get("fraction", "")))


def _microseconds(fraction: str) -> int:
    return int(fraction[:6].ljust(6, "0"))


def _zone(name: str) -> tzinfo | None:
    """Return a time zone; None without a name, or for an abbreviation other than UTC's. Raises ValueError."""
    if "/" not in name:
        return UTC if name.upper() in ("Z", "UTC", "GMT") else None
    from zoneinfo import ZoneInfo, ZoneInfoNotFoundError  # noqa: PLC0415 - it takes time, and few need it

    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, OSError):
        raise ValueError(f"the time zone {name} is unknown; give an offset such as +02:00") from None
