"""Who may see the cluster's addresses, releases and numbers; see :mod:`fileserver.host.ports.perimeter`."""

from __future__ import annotations

import re
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import attrs

from fileserver.client.errors import ClientError, DeniedError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.perimeter import Perimeter
from fileserver.gateway.rest.authentication import principal_of, sign_in_needed
from fileserver.gateway.rest.problems import DetailedProblem
from fileserver.gateway.upstreams import Upstreams
from fileserver.host.http.probes import only_readiness
from fileserver.host.ports.perimeter import is_external
from fileserver.model.answers import Status
from fileserver.model.queries import GetRights

MONITORING_PATHS: Final = frozenset({"/status", "/metrics", "/cluster"})
"""A private network can use these on any cluster, also without a majority."""
INTERNAL_PATHS: Final = MONITORING_PATHS | {"/s3-settings"}
_CONFIRM_SECONDS: Final = 1.0
_match_id_end: Final = re.compile(rb"id_ends_with=([0-9a-f]{8})").fullmatch


@attrs.frozen
class Disclosure:
    """Keeps the cluster's details from external clients that haven't signed in."""

    _upstreams: Upstreams
    _perimeter: Perimeter

    async def check(self, request: Request) -> None:
        """Raise Problem unless the sender may see one of `INTERNAL_PATHS`. Raises ClientError."""
        if not is_external(request.address, request.headers):
            return
        if self._perimeter.may_refuse(request):
            await self._perimeter.admit(request)
        if not (await self._perimeter.lacks_users() or await self._is_signed_in(request)):
            problem = sign_in_needed(request)
            if cluster_id := await self._completed_id(request):
                raise DetailedProblem(
                    problem.status, problem.detail, {"cluster_id": cluster_id}, problem.headers, reason=problem.reason
                )
            raise problem

    async def _completed_id(self, request: Request) -> str | None:
        """Return the id of the cluster, or of a predecessor, if the sender already knows its random end.

        That lets the page recognize another server of its cluster before it sends any credentials there.
        """
        match = _match_id_end(request.raw_query)
        if match is None or (status := await self._upstreams.status()) is None:
            return None
        ids = (status.cluster_id or "", *status.predecessors)
        return next((each for each in ids if each.endswith(match[1].decode())), None)

    async def may_see_details(self, request: Request) -> bool:
        """Return whether a response that everybody gets may have details. Without credentials, this never waits."""
        if not is_external(request.address, request.headers):
            return True
        if self._perimeter.has_users():
            with suppress(ClientError):
                return await self._is_signed_in(request)
        return False

    async def shown(self, request: Request, probe: Response) -> Response:
        """Return the response to a probe as the sender may see it."""
        perimeter = self._perimeter
        terse = only_readiness(probe)
        if terse.body == probe.body:
            return probe
        # A server that is ready has caught up, so it would know of any users.
        is_public = perimeter.is_open and not perimeter.has_users() and probe.status == HTTPStatus.OK
        return probe if is_public or await self.may_see_details(request) else terse

    async def _is_signed_in(self, request: Request) -> bool:
        """Ask the server. Without a majority, a token that it has accepted lately counts: the page shows outages."""
        principal = principal_of(request)
        if not (principal.sign_in or principal.certified_user):
            return False
        with self._upstreams.open(principal) as upstream, upstream.auxiliary() as uncounted:

            def was_accepted() -> bool:
                return not principal.certified_user and bool(upstream.user())

            try:
                rights = await uncounted.call(GetRights(), _CONFIRM_SECONDS if was_accepted() else None)
                if isinstance(rights, Status) and not rights.values["is_signed_out"]:
                    request.user = upstream.user
                    return True
            except DeniedError:
                pass
            except ClientError:
                if was_accepted():
                    return True
                raise
        self._upstreams.open(principal, is_fresh=True).close()  # Forget that the token was ever accepted.
        return False
