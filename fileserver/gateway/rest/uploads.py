"""The contents that clients send."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from http import HTTPStatus

import attrs
from starlette.requests import Request

from fileserver.gateway.line_client import CHUNK_BYTES, Upload
from fileserver.gateway.rest.digests import verified
from fileserver.gateway.rest.problems import Problem


@attrs.frozen(slots=True)
class Limits:
    """What clients are allowed."""

    file_bytes: int
    silence_seconds: float
    """How long a client may stop in the middle of a content."""


async def receive(request: Request, limits: Limits, present_bytes: int = 0) -> Upload:
    """Receive the content of a request. Large content is passed on while it arrives.

    Raises:
        Problem: the file, which has ``present_bytes`` now, would become too large. If possible, this comes before the
            content is sent.
    """
    size_max = limits.file_bytes
    too_large = Problem(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the file would become larger than {size_max} bytes, which is the limit"
    )
    content = verified(arriving(request, limits.silence_seconds), request.headers)
    if "content-range" in request.headers:  # RFC 9110, 14.5. Otherwise a part would replace the whole file.
        raise Problem(HTTPStatus.BAD_REQUEST, "a part of a file can't be written; leave out Content-Range")
    if "transfer-encoding" not in request.headers:
        size = int(request.headers.get("content-length", 0))
        if present_bytes + size > size_max:
            raise too_large
        if size > CHUNK_BYTES:
            return Upload(size, content)
        return Upload(size, None, b"".join([chunk async for chunk in content]))
    beginning = bytearray()

    async def limited() -> AsyncIterator[bytes]:
        size = present_bytes
        async for chunk in content:
            if (size := size + len(chunk)) > size_max:
                raise too_large
            yield chunk

    async def all_chunks() -> AsyncIterator[bytes]:
        yield bytes(beginning)
        async for chunk in chunks:
            yield chunk

    async for chunk in (chunks := limited()):
        beginning += chunk
        if len(beginning) > CHUNK_BYTES:
            return Upload(None, all_chunks())
    return Upload(len(beginning), None, bytes(beginning))


async def arriving(request: Request, silence_seconds: float) -> AsyncIterator[bytes]:
    """Yield the content as it arrives. Raises Problem if the client stops."""
    chunks = request.stream()
    while True:
        try:
            async with asyncio.timeout(silence_seconds):
                chunk = await anext(chunks, None)
        except TimeoutError:
            why = f"nothing was changed: the content is incomplete, and nothing came for {silence_seconds:g} s"
            raise Problem(HTTPStatus.REQUEST_TIMEOUT, why, {"Connection": "close"}) from None
        if chunk is None:
            return
        yield chunk
