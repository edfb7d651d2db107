"""Errors as ``application/problem+json`` (RFC 9457)."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final, assert_never

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DataLossError,
    GoneError,
    NotAppliedError,
    SplitDatabaseError,
)
from fileserver.client.selection.clashes import ClashError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import path_of_url
from fileserver.gateway.rest.responses import json_response
from fileserver.host.http import event_streams
from fileserver.host.http.errors import MEDIA_TYPE, Problem, problem_with
from fileserver.model import errors

_log: Final = logging.getLogger(__name__)
_RETRY: Final = {"Retry-After": "1"}
_PASSING: Final = (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_STATUS_OF_REASONS: Final = {
    errors.Reason.SKIPPED_VERSION: HTTPStatus.NOT_FOUND,
    errors.Reason.FUTURE_VERSION: HTTPStatus.NOT_FOUND,
    errors.Reason.NO_USER: HTTPStatus.NOT_FOUND,
    errors.Reason.NO_ADMIN: HTTPStatus.CONFLICT,
    errors.Reason.EXPIRY_BEYOND_OWN: HTTPStatus.FORBIDDEN,
    errors.Reason.TOO_MANY_REPLACEMENTS: HTTPStatus.TOO_MANY_REQUESTS,
    errors.Reason.IS_CURRENT: HTTPStatus.CONFLICT,
    errors.Reason.IN_USE: HTTPStatus.CONFLICT,
    errors.Reason.PROTECTED: HTTPStatus.CONFLICT,
    errors.Reason.RULE_LOCKED: HTTPStatus.CONFLICT,
    errors.Reason.LOCK_NEEDS_RULE: HTTPStatus.CONFLICT,
    errors.Reason.TOO_LARGE: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    errors.Reason.OVER_QUOTA: HTTPStatus.INSUFFICIENT_STORAGE,
    errors.Reason.OVER_QUOTA_KEPT: HTTPStatus.INSUFFICIENT_STORAGE,
}


class DetailedProblem(Problem):
    """A problem whose document has further members."""

    def __init__(
        self,
        status: HTTPStatus,
        detail: str,
        members: Mapping[str, Any],
        headers: Mapping[str, str] | None = None,
        *,
        reason: errors.Reason | None = None,
    ) -> None:
        super().__init__(status, detail, headers, reason=reason)
        self._members: Final = members

    def document(self) -> dict[str, Any]:
        """See `Problem.document`."""
        return {**super().document(), **self._members}


def nothing_at(path: str) -> Problem:
    """Return the problem of a path without a route."""
    why = f"there is nothing at {path}; files are at /files/<path>, and /openapi.json lists the rest"
    return Problem(HTTPStatus.NOT_FOUND, why)


def response_for(error: Exception, request: Request | None) -> Response:
    """Return the response that reports an exception. Caches may not keep it: a missing file can appear."""
    problem = problem_for(error)
    if request is None:  # The client may be a person who types into nc.
        return Response(
            problem.status, {"Content-Type": "text/plain", **problem.headers}, f"{problem.detail}\n".encode()
        )
    response = json_response(problem.document(), "no-store", MEDIA_TYPE)
    response.headers |= problem.headers
    if problem.status in _PASSING and event_streams.is_event_source(
        request.method, path_of_url(request), request.headers
    ):
        response.headers["Content-Type"] = event_streams.CONTENT_TYPE
        response.body = event_streams.retry_later(int(problem.headers.get("Retry-After", 1)), problem.detail)
    else:
        response.status = problem.status
    return response


def problem_for(exception: Exception) -> Problem:
    """Return what an exception means in HTTP."""
    problem = _without_reason(exception)
    if isinstance(exception, ClientError):
        problem.reason = exception.reason
    return problem


def _without_reason(exception: Exception) -> Problem:
    match exception:
        case Problem():
            return exception
        case GoneError() if exception.why:
            return Problem(HTTPStatus.GONE, str(exception))
        case ClientError(error=error) if error is not None and (problem := _problem_of(error)):
            return problem
        case DataLossError():
            detail = f"nothing was changed: {exception.loss}; add allow_loss=true to accept the loss"
            return DetailedProblem(HTTPStatus.BAD_REQUEST, detail, {"would_lose": [*exception.paths]})
        case ClashError() | SplitDatabaseError():
            return Problem(HTTPStatus.CONFLICT, str(exception))
        case BadRequestError():
            return Problem(HTTPStatus.BAD_REQUEST, str(exception))
        case ClientError(error=error):  # The client knows better than the server whether anything can have changed.
            why = error.message if isinstance(error, errors.Failure) else exception.__cause__ or exception
            if isinstance(exception, NotAppliedError):
                return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"not applied: {why}", _RETRY)
            return Problem(HTTPStatus.GATEWAY_TIMEOUT, f"outcome unknown: {why}")
    _log.error("an HTTP request has failed", exc_info=exception)
    return problem_with(HTTPStatus.INTERNAL_SERVER_ERROR, errors.Reason.BUG)


def _problem_of(error: errors.Error) -> Problem | None:
    """Return what the refusal of a server means in HTTP; None if the error is no refusal."""
    match error:
        case errors.NotApplied() | errors.OutcomeUnknown():
            return None
        case errors.NotFound():
            return Problem(HTTPStatus.NOT_FOUND, "there is no such file or version")
        case errors.WrongVersion(version):
            return Problem(HTTPStatus.PRECONDITION_FAILED, f"the file has version {version}", {"ETag": f'"{version}"'})
        case errors.Gone(oldest):
            return Problem(HTTPStatus.GONE, f"the history begins with version {oldest}")
        case errors.Invalid():
            return Problem(_STATUS_OF_REASONS.get(error.reason, HTTPStatus.BAD_REQUEST), error.message)
        case errors.Denied():
            return Problem(HTTPStatus.FORBIDDEN, error.message)
        case errors.Busy():
            retry = {"Retry-After": str(error.retry_seconds)}
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"nothing was changed: {error.message}", retry)
        case errors.Redirect(address):
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"only the leader answers, which is {address}", _RETRY)
        case errors.WatchTooSlow(version):
            return Problem(HTTPStatus.SERVICE_UNAVAILABLE, f"the watch fell behind after version {version}", _RETRY)
        case _:
            assert_never(error)
