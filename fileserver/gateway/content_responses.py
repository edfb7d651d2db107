"""Responses that consist of a content."""

from __future__ import annotations

from collections.abc import AsyncIterator
from http import HTTPStatus

from starlette.responses import Response, StreamingResponse

from fileserver.gateway import content_types
from fileserver.gateway.line_client import CHUNK_BYTES, LineConnection, Reply


def headers_of(version: str, expires_in: str = "0") -> dict[str, str]:
    """Return the headers that describe a file."""
    headers = {"ETag": f'"{version}"', "Cache-Control": "no-cache", "Accept-Ranges": "bytes", **content_types.HEADERS}
    return headers if expires_in == "0" else {**headers, "Expires-In": expires_in}


async def whole_content(server: LineConnection, reply: Reply, headers: dict[str, str]) -> Response:
    """Return the content that belongs to a reply."""
    beginning = await server.read(content_types.BEGINNING_BYTES)
    return await send_content(server, reply.size, HTTPStatus.OK, headers, content_types.type_of(beginning), beginning)


async def send_content(
    server: LineConnection, size: int, status: HTTPStatus, headers: dict[str, str], media_type: str, read: bytes = b""
) -> Response:
    """Return a response with the content that the server is sending, of which ``read`` has been taken already."""
    headers["Content-Type"] = media_type
    if size <= CHUNK_BYTES:
        return Response(read + await server.read(size), status, headers)

    async def body() -> AsyncIterator[bytes]:
        yield read
        async for chunk in server.chunks():
            yield chunk

    return StreamingResponse(body(), status, {**headers, "Content-Length": str(size)})
