"""Enforces the rules of :mod:`fileserver.host.ports.perimeter` on the HTTP and S3 ports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import ClientError, NotAppliedError, OutcomeUnknownError, with_reason
from fileserver.config import Address
from fileserver.gateway.http.messages import Request
from fileserver.gateway.upstreams import Principal, Upstreams
from fileserver.host.http.errors import problem_with
from fileserver.host.ports.perimeter import MemberMachines, is_external, is_private, is_proxied
from fileserver.model.errors import Busy, Reason, Redirect
from fileserver.model.queries import GetRights


class Perimeter:
    """Keeps other machines out of a cluster without users."""

    def __init__(self, upstreams: Upstreams, has_users: Callable[[], object], *, is_open: bool) -> None:
        """``has_users`` tells what the server's store has now, which after a restart may be nothing yet."""
        self.has_users: Final = has_users
        self.is_open: Final = is_open
        self._upstreams: Final = upstreams
        self._members: Final = MemberMachines()
        self._resolving: Final = asyncio.Lock()
        self._has_caught_up = False

    def may_refuse(self, request: Request) -> bool:
        """Return whether a request has to pass `admit`. Most don't, and then this is all that they pay."""
        if self.is_open or request.has_certificate:
            return False
        return (request.is_remote or is_proxied(request.headers)) and not self.has_users()

    async def admit(self, request: Request) -> None:
        """Raise Problem unless a request is from a member's machine, or there are users after all. Or ClientError."""
        if not is_proxied(request.headers) and await self._is_member(request.address):
            return
        await self._catch_up()
        if not self.has_users():
            raise problem_with(HTTPStatus.FORBIDDEN, Reason.NO_USERS)

    async def lacks_users(self) -> bool:
        """Return whether the cluster has no users. Raises ClientError if the server can't know that yet."""
        if not (self.has_users() or self._has_caught_up):
            await self._catch_up()
        return not self.has_users()

    async def _catch_up(self) -> None:
        """Wait until the server's store has every acknowledged change."""
        with self._upstreams.open(Principal()) as upstream, upstream.auxiliary() as uncounted:
            await uncounted.call(GetRights())
        self._has_caught_up = True

    async def _is_member(self, address: str) -> bool:
        if self._members.is_stale_for(address):
            async with self._resolving:
                if self._members.is_stale_for(address) and (status := await self._upstreams.status()):
                    await asyncio.to_thread(self._members.resolve, status)
        return address in self._members


def as_shown_to(request: Request | None, error: Exception) -> Exception:
    """Hide an error's cause from an unauthenticated external client, if that cause is the cluster's state."""
    if request is None or not isinstance(error, NotAppliedError | OutcomeUnknownError) or not _describes_cluster(error):
        return error
    if request.user() or not is_external(request.address, request.headers):
        return error
    kind = NotAppliedError if isinstance(error, NotAppliedError) else OutcomeUnknownError
    return with_reason(kind(Reason.UNAVAILABLE.text()), Reason.UNAVAILABLE)


def _describes_cluster(error: ClientError) -> bool:
    if isinstance(error.error, Redirect):  # Without forwarding, clients on the internet need a public leader's address.
        return is_private(Address.parse(error.error.address).host)
    return not isinstance(error.error, Busy)  # Clients need to know that they should slow down.
