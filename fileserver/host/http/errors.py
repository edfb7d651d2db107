"""Why an HTTP request can't be served, in terms of HTTP alone."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.model.errors import Reason

MEDIA_TYPE: Final = "application/problem+json"


class Problem(Exception):
    """Ends a request with an error. The REST API sends it as it is, and S3 translates it."""

    def __init__(
        self, status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None, *, reason: Reason | None = None
    ) -> None:
        super().__init__(detail)
        self.status: Final = status
        self.detail: Final = detail
        """What is wrong and what to do."""
        self.headers: Final = headers or {}
        self.reason = reason
        """None if the status says all that a program can use."""

    def document(self) -> dict[str, str | int]:
        """Return the members of the JSON object that RFC 9457 defines, and the code."""
        code = {} if self.reason is None else {"code": self.reason.code}
        return {"title": self.status.phrase, "status": int(self.status), "detail": self.detail, **code}


def problem_with(
    status: HTTPStatus, reason: Reason, *details: int | str, headers: Mapping[str, str] | None = None
) -> Problem:
    """Return a problem that has a reason's explanation and code."""
    return Problem(status, reason.text(*details), headers, reason=reason)
