"""Responses that consist of content."""

from __future__ import annotations

from collections.abc import AsyncIterator
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

from starlette.responses import Response, StreamingResponse

from fileserver.gateway.http import content_types
from fileserver.gateway.line_client import LineConnection
from fileserver.model.contents import Content, bytes_of
from fileserver.model.files import MICROSECONDS, Attributes


def headers_of(version: int, expires_in: int = 0, modified_us: int = 0) -> dict[str, str]:
    """Return the headers that describe a file."""
    headers = {"ETag": f'"{version}"', "Cache-Control": "no-cache", "Accept-Ranges": "bytes", **content_types.HEADERS}
    if modified_us:
        headers["Last-Modified"] = _http_date(modified_us // MICROSECONDS)
    if expires_in:
        headers["Expires-In"] = str(expires_in)
    return headers


@lru_cache(maxsize=1024)
def _http_date(seconds: int) -> str:
    return formatdate(seconds, usegmt=True)


def add_type(headers: dict[str, str], media_type: str) -> None:
    """Add the headers for content of this type."""
    headers["Content-Type"] = media_type
    if media_type.startswith(content_types.DOWNLOADED):
        headers["Content-Disposition"] = "attachment"


async def content_response(
    server: LineConnection,
    content: Content | None,
    size: int,
    headers: dict[str, str],
    media_type: str | None = None,
    status: HTTPStatus = HTTPStatus.OK,
    attributes: Attributes = (),
) -> Response:
    """Return a response with the content of the last answer, which the server is still sending if it is large.

    Without ``media_type``, the file's ``attributes`` and the beginning of the content decide.
    """
    beginning, chunks = bytes_of(content or b""), server.chunks()
    while len(beginning) < min(size, content_types.BEGINNING_BYTES):
        beginning += await anext(chunks)
    add_type(headers, media_type or content_types.type_of(beginning[: content_types.BEGINNING_BYTES], attributes))
    if len(beginning) == size:
        return Response(beginning, status, headers)

    async def body() -> AsyncIterator[bytes]:
        yield beginning
        async for chunk in chunks:
            yield chunk

    return StreamingResponse(body(), status, {**headers, "Content-Length": str(size)})
