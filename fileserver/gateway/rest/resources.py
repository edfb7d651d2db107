"""Paths with their methods."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final, TypeAlias

from starlette.convertors import Convertor, register_url_convertor
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from fileserver.client.core.failures import NoReplyError
from fileserver.gateway.line_client import LineClient, LineConnection, Refused
from fileserver.gateway.rest.authentication import signed_in
from fileserver.gateway.rest.problems import Problem

Handler: TypeAlias = Callable[[Request, LineConnection], Awaitable[Response]]


class Resource:
    """Answers requests for one path. Each gets a connection to the server until its response has been sent."""

    def __init__(self, client: LineClient, handlers: Mapping[str, Handler]) -> None:
        """Take the handler of each method."""
        self._client: Final = client
        self._handlers: Final = handlers
        self._allow: Final = {"Allow": ", ".join([*handlers, "OPTIONS"])}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request."""
        method = scope["method"]
        if method == "OPTIONS":
            await Response(status_code=HTTPStatus.NO_CONTENT, headers=self._allow)(scope, receive, send)
            return
        handler = self._handlers.get(method)
        if handler is None:
            why = f"{method} isn't possible here; the methods are {self._allow['Allow']}"
            raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, why, self._allow)
        request = Request(scope, receive, send)
        async with signed_in(self._client, request) as server:
            response = await handler(request, server)
            try:
                await response(scope, receive, send)
            except (NoReplyError, Refused):
                return  # The response has begun. The connection is closed, so the client notices that it is incomplete.


class _NameConvertor(Convertor[str]):
    """Matches the name of a file, which can have any characters in a URL; Starlette's `path` stops at a line end."""

    regex = r"[\s\S]*"

    def convert(self, value: str) -> str:
        return value

    def to_string(self, value: str) -> str:
        return value


register_url_convertor("name", _NameConvertor())
