"""Asks what the user may do, without trying it: a denied attempt would end up in the audit log."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fileserver.client.history.past import AnySession
from fileserver.client.session import expect
from fileserver.model.answers import Status
from fileserver.model.files import Name
from fileserver.model.queries import GetRights


async def rights_of(session: AnySession) -> Mapping[str, Any]:
    """Return the caller's user and rights. Raises ClientError."""
    return expect(Status, await session.call(GetRights())).values


async def writable_prefixes(session: AnySession) -> tuple[Name, ...]:
    """Return the prefixes of the names that the user may change. Raises ClientError."""
    return tuple(each.encode() for each in (await rights_of(session))["write"])
