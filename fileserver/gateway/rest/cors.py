"""Lets the web page of one server use the others, with which it goes on when its own is down.

Source: https://fetch.spec.whatwg.org/#http-cors-protocol
"""

from __future__ import annotations

from typing import Final

from fileserver.gateway.http.messages import Request, Response

_METHODS: Final = "DELETE, GET, HEAD, OPTIONS, PATCH, POST, PUT, MOVE, COPY"
_EXPOSED: Final = (
    "ETag, Expires-In, Retry-After, File-Count, File-Mode, Content-Disposition, Content-Range, "
    "At-Version, At-Date, Version-Count, Page-Share"
)


def preflight(request: Request) -> Response | None:
    """Return the response to a browser that asks whether it may send a request; None if this is no such question."""
    if request.method != "OPTIONS" or "access-control-request-method" not in request.headers:
        return None
    headers = {"Access-Control-Allow-Methods": _METHODS, "Access-Control-Max-Age": "600"}
    if wanted := request.headers.get("access-control-request-headers"):
        headers["Access-Control-Allow-Headers"] = wanted
    return Response(200, headers)


def permission_for(origin: str) -> dict[str, str]:
    """Return the headers that let a page of this origin read a response."""
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Credentials": "true",
        "Access-Control-Expose-Headers": _EXPOSED,
        "Vary": "Origin",
    }
