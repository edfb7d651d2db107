"""Errors as ``application/problem+json`` (RFC 9457)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Any, Final, assert_never

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.types import Scope

from fileserver.client.core.failures import NoReplyError
from fileserver.gateway.line_client import LineClient, Refused
from fileserver.gateway.rest.server_status import ask_status
from fileserver.host import event_streams
from fileserver.model import errors

_RETRY: Final = {"Retry-After": "1"}
_PASSING: Final = (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_STATUS_OF_LIMITS: Final = {
    errors.Reason.TOO_LARGE: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    errors.Reason.OVER_QUOTA: HTTPStatus.INSUFFICIENT_STORAGE,
}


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


def _problem_of(error: errors.Error) -> Problem:
    """Return what an error means in HTTP."""
    match error:
        case errors.NotFound():
            return Problem(HTTPStatus.NOT_FOUND, "there is no such file or version")
        case errors.WrongVersion(version):
            return Problem(HTTPStatus.PRECONDITION_FAILED, f"the file has version {version}", {"ETag": f'"{version}"'})
        case errors.Gone(oldest):
            return Problem(HTTPStatus.GONE, f"the history begins with version {oldest}")
        case errors.Invalid():
            return Problem(_STATUS_OF_LIMITS.get(error.reason, HTTPStatus.BAD_REQUEST), error.message)
        case errors.Denied():
            return Problem(HTTPStatus.FORBIDDEN, error.message)
        case errors.Busy():
            retry = {"Retry-After": str(error.retry_seconds)}
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"nothing was changed: {error.message}", retry)
        case errors.NotApplied():
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"not applied: {error.message}", _RETRY)
        case errors.OutcomeUnknown():
            return Problem(HTTPStatus.GATEWAY_TIMEOUT, f"outcome unknown: {error.message}")
        case errors.Redirect(address):
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"only the leader answers, which is {address}", _RETRY)
        case errors.WatchTooSlow(version):
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"the watch fell behind after version {version}", _RETRY)
        case _:
            assert_never(error)


def handlers(client: LineClient) -> Mapping[Any, Callable[[Request, Any], Awaitable[Response]]]:
    """Return what turns exceptions into responses. ``client`` is that of this server."""

    async def problem(request: Request, error: Problem) -> Response:
        return error.response(request.scope)

    async def refused(request: Request, refusal: Refused) -> Response:
        error = refusal.error
        if isinstance(error, errors.Redirect):
            status = (await ask_status(client))["status"] or {"servers": []}
            http_of = {server["client"]: server["http"] for server in status["servers"]}
            if error.address in http_of:
                path, query = request.scope["raw_path"].decode(), request.scope["query_string"].decode()
                url = f"{request.scope['scheme']}://{http_of[error.address]}{path}{'?' * bool(query)}{query}"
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
            detail = f"there is nothing at {path}; files are at /files/<path>, and /openapi.json lists the rest"
        return Problem(HTTPStatus(error.status_code), detail, error.headers).response(request.scope)

    async def failed(request: Request, _error: Exception) -> Response:
        return Problem(HTTPStatus.INTERNAL_SERVER_ERROR, errors.Reason.BUG.value).response(request.scope)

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
