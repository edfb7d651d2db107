"""Errors as ``application/problem+json`` (RFC 9457)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Any, Final

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.types import Scope

from fileserver.gateway.line_client import LineClient, NoReplyError, Refused
from fileserver.gateway.server_status import ask_status
from fileserver.protocol.replies import OVER_QUOTA, TOO_LARGE
from fileserver.server.http import event_streams

_RETRY: Final = {"Retry-After": "1"}
_PASSING: Final = (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_TOO_LARGE: Final = TOO_LARGE.decode().strip()
_OVER_QUOTA: Final = OVER_QUOTA.decode().strip()


class Problem(Exception):
    """Ends a request with an error."""

    def __init__(self, status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(detail)
        self.status: Final = status
        self.detail: Final = detail
        """What is wrong and what to do."""
        self.headers: Final = headers

    def response(self, scope: Scope) -> Response:
        """Return the response to a request. Caches may not keep it: a missing file can be written at any moment."""
        headers = {"Cache-Control": "no-store", **(self.headers or {})}
        if self.status in _PASSING and event_streams.is_event_source(
            scope["method"], scope["path"], Headers(scope=scope)
        ):
            stream = event_streams.retry_later(int(headers.get("Retry-After", 1)), self.detail)
            return Response(stream, headers=headers, media_type=event_streams.MEDIA_TYPE)
        body = {"title": self.status.phrase, "status": int(self.status), "detail": self.detail}
        return JSONResponse(body, self.status, headers, "application/problem+json")


def _problem_of(refused: Refused) -> Problem:
    """Return what an error reply of the line protocol means in HTTP."""
    word, text = refused.word, refused.text
    if word == "ERR_FILE_NOT_FOUND":
        return Problem(HTTPStatus.NOT_FOUND, "there is no such file or version")
    if word == "ERR_VERSION":
        version = text.partition(" ")[0]
        return Problem(HTTPStatus.PRECONDITION_FAILED, f"the file has version {version}", {"ETag": f'"{version}"'})
    if word == "ERR_GONE":
        return Problem(HTTPStatus.GONE, f"the history begins with version {text}")
    if word == "ERR_BUSY":
        seconds, _, why = text.partition(" ")
        return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"nothing was changed: {why}", {"Retry-After": seconds})
    if word == "ERR_INTERNAL":
        if text.startswith("outcome unknown"):
            return Problem(HTTPStatus.GATEWAY_TIMEOUT, text)
        return Problem(HTTPStatus.SERVICE_UNAVAILABLE, text, _RETRY)
    if word == "ERR_REDIRECT":
        return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"only the leader answers, which is {text}", _RETRY)
    if str(refused) == _OVER_QUOTA:
        return Problem(HTTPStatus.INSUFFICIENT_STORAGE, text)
    is_too_large = str(refused) == _TOO_LARGE
    return Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE if is_too_large else HTTPStatus.BAD_REQUEST, text)


def handlers(client: LineClient) -> Mapping[Any, Callable[[Request, Any], Awaitable[Response]]]:
    """Return what turns exceptions into responses. ``client`` is that of this server."""

    async def problem(request: Request, error: Problem) -> Response:
        return error.response(request.scope)

    async def refused(request: Request, error: Refused) -> Response:
        if error.word == "ERR_REDIRECT":
            status = (await ask_status(client))["status"] or {"servers": []}
            http_of = {server["client"]: server["http"] for server in status["servers"]}
            if error.text in http_of:
                path, query = request.scope["raw_path"].decode(), request.scope["query_string"].decode()
                url = f"{request.scope['scheme']}://{http_of[error.text]}{path}{'?' * bool(query)}{query}"
                return Response(status_code=HTTPStatus.TEMPORARY_REDIRECT, headers={"Location": url})
        return _problem_of(error).response(request.scope)

    async def no_reply(request: Request, error: NoReplyError) -> Response:
        if error.maybe_applied:
            return Problem(HTTPStatus.GATEWAY_TIMEOUT, f"outcome unknown: {error}").response(request.scope)
        return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"not applied: {error}", _RETRY).response(request.scope)

    async def http_exception(request: Request, error: HTTPException) -> Response:
        detail = error.detail
        if error.status_code == HTTPStatus.NOT_FOUND:
            path = request.scope["path"]
            detail = f"there is nothing at {path}; files are at /files/<name>, and /openapi.json lists the rest"
        return Problem(HTTPStatus(error.status_code), detail, error.headers).response(request.scope)

    async def failed(request: Request, _error: Exception) -> Response:
        why = "this is a bug in the server, which has logged it in server.log"
        return Problem(HTTPStatus.INTERNAL_SERVER_ERROR, why).response(request.scope)

    async def disconnected(_request: Request, _error: ClientDisconnect) -> Response:
        return Response()  # Nobody gets it.

    return {
        Problem: problem,
        Refused: refused,
        NoReplyError: no_reply,
        HTTPException: http_exception,
        ClientDisconnect: disconnected,
        Exception: failed,
    }
