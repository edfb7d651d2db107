"""Responses that consist of content."""

from __future__ import annotations

from collections.abc import AsyncIterator
from http import HTTPStatus

from starlette.responses import Response, StreamingResponse

from fileserver.gateway import content_types
from fileserver.gateway.line_client import LineConnection
from fileserver.model.contents import Content, bytes_of


def headers_of(version: int, expires_in: int = 0) -> dict[str, str]:
    """Return the headers that describe a file."""
    headers = {"ETag": f'"{version}"', "Cache-Control": "no-cache", "Accept-Ranges": "bytes", **content_types.HEADERS}
    return {**headers, "Expires-In": str(expires_in)} if expires_in else headers


async def content_response(
    server: LineConnection,
    content: Content | None,
    size: int,
    headers: dict[str, str],
    media_type: str | None = None,
    status: HTTPStatus = HTTPStatus.OK,
) -> Response:
    """Return a response with the content of the last answer, which the server is still sending if it is large.

    Without ``media_type``, the beginning of the content decides.
    """
    beginning, chunks = bytes_of(content or b""), server.chunks()
    while len(beginning) < min(size, content_types.BEGINNING_BYTES):
        beginning += await anext(chunks)
    headers["Content-Type"] = media_type or content_types.type_of(beginning[: content_types.BEGINNING_BYTES])
    if len(beginning) == size:
        return Response(beginning, status, headers)

    async def body() -> AsyncIterator[bytes]:
        yield beginning
        async for chunk in chunks:
            yield chunk

    return StreamingResponse(body(), status, {**headers, "Content-Length": str(size)})
