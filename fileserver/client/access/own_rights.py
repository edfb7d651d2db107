"""Asks what the user may do, without trying it: a denied attempt would end up in the audit log."""

from __future__ import annotations

from fileserver.client.history.past import AnySession
from fileserver.client.session import expect
from fileserver.model.answers import Status
from fileserver.model.files import Name
from fileserver.model.queries import GetRights


async def writable_prefixes(session: AnySession) -> tuple[Name, ...]:
    """Return the prefixes of the names that the user may change. Raises ClientError."""
    rights = expect(Status, await session.call(GetRights())).values
    return tuple(each.encode() for each in rights["write"])
