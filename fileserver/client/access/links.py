"""Asks for share links, on behalf of both clients and of the gateway."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from fileserver.client.core.messages import Reply, expect
from fileserver.client.errors import BadRequestError, DeniedError, with_reason
from fileserver.client.session import status_in
from fileserver.model.answers import Link, Status
from fileserver.model.commands import AddKey, Proposal
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.queries import GetRights, GetStatus, Share
from fileserver.model.s3.links import Endpoint
from fileserver.protocol.requests import Request

_NO_ADDRESS: Final = (
    'links lead to the S3 port, and no server has one: give the servers an address "s3" in their configuration'
)


async def make_link(
    call: Callable[[Request], Awaitable[Reply]],
    name: Name,
    seconds: int,
    url: str | None,
    host: str,
    on_new_key: Callable[[str], None] = lambda _user: None,
) -> str:
    """Return a link to a file. Give the user a key if it has none and may make one. Raises ClientError.

    Args:
        call: sends a request.
        name: the file's name.
        seconds: how long the link works.
        url: the address of the S3 port for the link's recipients; None for that of a server.
        host: how the client reaches the servers, in case they listen on all interfaces.
        on_new_key: gets the user's name if the link has needed a new key for S3.
    """
    try:
        if url is None:
            endpoint = (await _own_endpoint(call)).seen_from(host)
        else:
            endpoint = Endpoint.parse(url)
    except ValueError:
        why = f"{Reason.BAD_ENDPOINT.text()}; it is {url!r}"
        raise with_reason(BadRequestError(why), Reason.BAD_ENDPOINT) from None
    query = Share(name, max(seconds, 0), str(endpoint).encode())
    try:
        return expect(Link, await call(query)).url
    except BadRequestError as refusal:
        if refusal.reason is not Reason.NO_KEY:
            raise
    user = str(expect(Status, await call(GetRights())).values["user"])
    from fileserver.client.access.users import random_key  # noqa: PLC0415 - it takes time, and few need it

    with suppress(DeniedError):  # The query's error says whom to ask.
        await call(Proposal((AddKey(user.encode(), random_key().encode()),)))
        on_new_key(user)
    return expect(Link, await call(query)).url


async def _own_endpoint(call: Callable[[Request], Awaitable[Reply]]) -> Endpoint:
    status = status_in(await call(GetStatus()))
    if status.s3_url is None:
        raise BadRequestError(_NO_ADDRESS)
    return Endpoint.parse(status.s3_url)
