"""Parameters such as ``at``: finds the instant that one stands for, or explains from when on the files are known."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from typing import Any, Final

import attrs

from fileserver.client.arguments import When
from fileserver.client.errors import GoneError, UnknownPastError
from fileserver.client.history.dates import parse_date
from fileserver.client.history.durations import parse_age
from fileserver.client.history.stale_dates import refuse_stale_date
from fileserver.client.session import expect, rule_set_in, status_in
from fileserver.gateway.rest.arguments import flag, number
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.answers import FoundInstant
from fileserver.model.files import DATE_US_MAX, Name
from fileserver.model.keeping.kept import Instant, Partly, RuleState, Unknown
from fileserver.model.names import path_of, text_of
from fileserver.model.queries import FindInstant, GetStatus, ListRules
from fileserver.protocol.details import format_date

_LOST_PLUS: Final = re.compile(r"(\d:\d\d(?:\.\d+)?) (?=\d\d:\d\d$)")
"""A plus sign that the client hasn't percent-encoded arrives as a space."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def describe(instant: Instant) -> dict[str, Any]:
    """Return an instant for JSON."""
    return {"version": instant.version, "date": format_date(instant.date_us)}


def describe_unknown(unknown: Unknown) -> dict[str, Any]:
    """Return the key ``unknown`` for JSON, if there are such files."""
    files, prefixes = ([text_of(path_of(name)) for name in names] for names in unknown)
    return {"unknown": {"files": files, "prefixes": prefixes}} if unknown else {}


def skips_unknown(given: Mapping[str, bytes]) -> bool:
    """Return the parameter ``skip_unknown``. Raises Problem."""
    return flag(given, "skip_unknown")


def date_us_in(given: Mapping[str, bytes]) -> int:
    """Return the parameter ``at`` as a date; 0 if it is a version. Raises Problem."""
    text = given.get("at", b"")
    if text.isdigit():
        return 0
    return max(0, (_date(text) - _EPOCH) // timedelta(microseconds=1))


def when_in(given: Mapping[str, bytes], name: str) -> When:
    """Return a parameter that is a version, a date or an age. Raises Problem."""
    text = given[name].decode("utf-8", "replace")
    if re.fullmatch("0|[1-9][0-9]{0,17}", text):  # 0900 would be a time of day.
        return int(text)
    if (age := parse_age(text)) is not None:
        return age
    if date := _parse_date(given[name]):
        return date
    why = f"{name} must be a version, a date with a time zone such as 2026-05-04T09:00:00Z, or an age such as 2h"
    raise Problem(HTTPStatus.BAD_REQUEST, f"{why}; it is {text!r}")


def headers_for(instant: Instant) -> dict[str, str]:
    """Return the headers that say which instant was chosen."""
    headers = {"At-Version": str(instant.version)}
    if date := format_date(instant.date_us):
        headers["At-Date"] = date
    return headers


class _Unknown(Problem):
    """The files aren't completely known at the instant that the client wants."""

    def __init__(self, since: Instant, unknown: Unknown, *, has_rule: bool) -> None:
        date = format_date(since.date_us)
        why = f"the state is completely known only from version {since.version} on"
        if date:
            why += f" ({date})"
        if not has_rule:
            why += ", because no rule keeps the versions of all these files; see /rules"
        if unknown:
            why += "; skip_unknown=true leaves out the unknown files"
        super().__init__(HTTPStatus.GONE, why)
        self._since: Final = since
        self._unknown: Final = unknown

    def document(self) -> dict[str, Any]:
        return {**super().document(), "known_since": describe(self._since), **describe_unknown(self._unknown)}


@attrs.frozen(slots=True)
class Past:
    """The past of one file, or of the files with a prefix. The methods raise Problem."""

    _upstream: Upstream
    _name: Name
    _is_prefix: bool = True

    async def find(self, given: Mapping[str, bytes], *, partly: bool) -> FoundInstant:
        """Find the instant that ``at`` stands for. With ``partly``, unknown files are in the result, not an error."""
        text = given.get("at", b"")
        is_date = not text.isdigit()
        if is_date:
            date = _date(text)
            refuse_stale_date(date, status_in(await self._upstream.call(GetStatus())))
            when = date_us_in(given)
        else:
            when = number(given, "at") or 0
        async with self.explaining():
            try:
                return await self._find(when, is_date=is_date)
            except GoneError as error:
                found = await self._find(Partly(when), is_date=is_date)
                if partly:
                    return found
                raise await self._explained(error, found.unknown or Unknown()) from None

    async def latest(self) -> Instant:
        """Return the instant of the last change of a folder."""
        async with self.explaining():
            return (await self._find(Partly(DATE_US_MAX), is_date=True)).instant

    @asynccontextmanager
    async def explaining(self) -> AsyncIterator[None]:
        """Say from when on the files are known if a request in the block finds that they aren't."""
        try:
            yield
        except GoneError as error:
            unknown = error.unknown if isinstance(error, UnknownPastError) else Unknown()
            raise await self._explained(error, unknown) from None

    async def _explained(self, error: GoneError, unknown: Unknown) -> Problem:
        since = Instant(error.version, 0)
        with suppress(GoneError):  # Without a rule only the present is known, and that may have passed.
            since = (await self._find(error.version, is_date=False)).instant
        rules = rule_set_in(await self._upstream.call(ListRules(self._name))).rules
        has_rule = any(self._name.startswith(rule.prefix) and rule.state != RuleState.ENDED for rule in rules)
        return _Unknown(since, unknown, has_rule=has_rule)

    async def _find(self, when: int | Partly, *, is_date: bool) -> FoundInstant:
        reply = await self._upstream.call(FindInstant(when, is_date, self._is_prefix, self._name))
        return expect(FoundInstant, reply[-1] if isinstance(reply, list) else reply)


def _parse_date(text: bytes) -> datetime | None:
    """Parse a date. It needs a time zone, because the server's may not be the client's."""
    with suppress(ValueError):
        return parse_date(_LOST_PLUS.sub(r"\1+", text.decode()), needs_zone=True)
    return None


def _date(text: bytes) -> datetime:
    if date := _parse_date(text):
        return date
    why = "at must be a version, or a date with a time zone such as 2026-05-04T09:00:00Z"
    raise Problem(HTTPStatus.BAD_REQUEST, f"{why}; it is {text.decode('utf-8', 'replace')!r}")
