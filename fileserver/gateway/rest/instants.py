"""The parameter ``at``: finds the instant that it stands for, or explains from when on the files are known."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from typing import Any, Final

import attrs

from fileserver.client.errors import GoneError
from fileserver.client.session import expect, rule_set_in
from fileserver.gateway.rest.arguments import number
from fileserver.gateway.sessions import RequestSession
from fileserver.host.problems import Problem
from fileserver.model.answers import FoundInstant
from fileserver.model.files import DATE_US_MAX, Name
from fileserver.model.keeping.kept import Instant, RuleState
from fileserver.model.queries import FindInstant, ListRules
from fileserver.protocol.details import format_date

# A plus sign that the client hasn't percent-encoded arrives as a space.
_match_date: Final = re.compile(rb"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?)(Z|[-+ ]\d\d:\d\d)").fullmatch
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def describe(instant: Instant) -> dict[str, Any]:
    """Return an instant for JSON."""
    return {"version": instant.version, "date": format_date(instant.date_us)}


def headers_for(instant: Instant) -> dict[str, str]:
    """Return the headers that say which instant was chosen."""
    date = format_date(instant.date_us)
    return {"At-Version": str(instant.version), **({"At-Date": date} if date else {})}


class _Unknown(Problem):
    """The files aren't completely known at the instant that the client wants."""

    def __init__(self, since: Instant, *, has_rule: bool) -> None:
        date = format_date(since.date_us)
        why = f"the state is completely known only from version {since.version} on" + (f" ({date})" if date else "")
        hint = "" if has_rule else ", because no rule keeps the versions of all these files; see /rules"
        super().__init__(HTTPStatus.GONE, why + hint)
        self._since: Final = since

    def document(self) -> dict[str, Any]:
        return {**super().document(), "known_since": describe(self._since)}


@attrs.frozen(slots=True)
class Past:
    """The past of one file, or of the files with a prefix. The methods raise Problem."""

    _session: RequestSession
    _name: Name
    _is_prefix: bool = True

    async def instant(self, given: Mapping[str, bytes]) -> Instant:
        """Return the instant that the parameter ``at`` stands for."""
        text = given.get("at", b"")
        async with self.explaining():
            if text.isdigit():
                return await self._find(number(given, "at") or 0, is_date=False)
            return await self._find(_date_us(text), is_date=True)

    async def latest(self) -> Instant:
        """Return the instant of the last change."""
        async with self.explaining():
            return await self._find(DATE_US_MAX, is_date=True)

    @asynccontextmanager
    async def explaining(self) -> AsyncIterator[None]:
        """Say from when on the files are known if a request in the block finds that they aren't."""
        try:
            yield
        except GoneError as error:
            since = Instant(error.version, 0)
            with suppress(GoneError):  # Without a rule only the present is known, and that may have passed.
                since = await self._find(error.version, is_date=False)
            rules = rule_set_in(await self._session.call(ListRules(self._name))).rules
            has_rule = any(self._name.startswith(rule.prefix) and rule.state != RuleState.ENDED for rule in rules)
            raise _Unknown(since, has_rule=has_rule) from None

    async def _find(self, when: int, *, is_date: bool) -> Instant:
        reply = await self._session.call(FindInstant(when, is_date, self._is_prefix, self._name))
        return expect(FoundInstant, reply[-1] if isinstance(reply, list) else reply).instant


def _date_us(text: bytes) -> int:
    """Parse a date. It needs a time zone, because the server's may not be the client's."""
    if match := _match_date(text.upper()):
        with suppress(ValueError):
            date = datetime.fromisoformat((match[1] + match[2].replace(b" ", b"+")).decode())
            return max(0, (date - _EPOCH) // timedelta(microseconds=1))
    why = "at must be a version, or a date with a time zone such as 2026-05-04T09:00:00Z"
    raise Problem(HTTPStatus.BAD_REQUEST, f"{why}; it is {text.decode('utf-8', 'replace')!r}")
