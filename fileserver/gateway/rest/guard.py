"""Refuse requests that pages of other sites have caused, and those on connections over the limit."""

from __future__ import annotations

import asyncio
import math
import time
from http import HTTPStatus
from typing import Final

from starlette.datastructures import Headers
from starlette.middleware.cors import ALL_METHODS, CORSMiddleware
from starlette.types import ASGIApp, Receive, Scope, Send

from fileserver.config import ClusterConfig
from fileserver.gateway.http_connection import TOO_MANY
from fileserver.gateway.line_client import LineClient
from fileserver.gateway.rest.problems import Problem
from fileserver.gateway.rest.server_status import ask_status
from fileserver.host.origins import Origins

_LEARN_AGAIN_SECONDS: Final = 1.0
_EXPOSED: Final = (
    "ETag",
    "Expires-In",
    "Retry-After",
    "File-Count",
    "File-Mode",
    "Content-Disposition",
    "Content-Range",
)
_METHODS: Final = (*ALL_METHODS, "MOVE", "COPY")
_OTHER_HOST: Final = "Destination has the host of another cluster or an unknown proxy; send only /files/<path>"


class Guard:
    """ASGI middleware that applies the rules of :mod:`fileserver.host.origins`.

    The web page of one server may use the others: it goes on with them when its own is down.
    """

    def __init__(self, app: ASGIApp, config: ClusterConfig, client: LineClient) -> None:
        """``client`` is that of this server, which knows the present members of the cluster."""
        self._app: Final = app
        self._origins: Final = Origins(config)
        self._client: Final = client
        self._learning: Final = asyncio.Lock()
        self._learned_at = -math.inf

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See ASGI."""
        app = self._app
        if scope["type"] == "http":
            headers = Headers(scope=scope)
            refusal = self._origins.refusal(scope["method"], scope["path"], headers)
            if refusal is not None:
                await self._learn()
                refusal = self._origins.refusal(scope["method"], scope["path"], headers)
            if refusal is not None:
                app = Problem(HTTPStatus.FORBIDDEN, refusal).response(scope)
            elif too_many := scope["state"].get(TOO_MANY):
                retry = {"Retry-After": "1", "Connection": "close"}
                app = Problem(HTTPStatus.SERVICE_UNAVAILABLE, too_many, retry).response(scope)
            elif scope["method"] in ("MOVE", "COPY") and not await self._is_own_destination(headers):
                app = Problem(HTTPStatus.BAD_REQUEST, _OTHER_HOST).response(scope)
            if refusal is None and self._origins.is_own(origin := headers.get("origin", ""), headers.get("host", "")):
                app = CORSMiddleware(app, [origin], _METHODS, ["*"], allow_credentials=True, expose_headers=_EXPOSED)
        await app(scope, receive, send)

    async def _is_own_destination(self, headers: Headers) -> bool:
        """Return whether ``Destination`` names no host or one of this cluster. A redirect leaves it as it was."""
        url = headers.get("destination", "")
        if url.startswith("/") or "://" not in url or self._origins.is_own_url(url, headers):
            return True
        await self._learn()
        return self._origins.is_own_url(url, headers)

    async def _learn(self) -> None:
        """Ask for the members of the cluster, unless that was done a moment ago."""
        async with self._learning:
            if time.monotonic() > self._learned_at + _LEARN_AGAIN_SECONDS:
                status = (await ask_status(self._client))["status"]
                if status is not None:
                    self._origins.learn(status)
                self._learned_at = time.monotonic()
