"""The contents that clients send."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from tempfile import SpooledTemporaryFile
from typing import IO, Final

import attrs
from starlette.requests import Request

from fileserver.gateway.line_client import CHUNK_BYTES, Upload
from fileserver.gateway.problems import Problem

_IN_MEMORY_BYTES: Final = 1 << 20


@attrs.frozen(slots=True)
class Limits:
    """What clients are allowed."""

    file_bytes: int
    silence_seconds: float
    """How long a client may stop in the middle of a content."""


@asynccontextmanager
async def received(request: Request, limits: Limits, present_bytes: int = 0) -> AsyncIterator[Upload]:
    """Receive the content of a request. A large one is passed on while it arrives.

    The line protocol needs the size first. Content that is sent in chunks without a size is collected in a temporary
    file, as proxies do.

    Raises:
        Problem: the file, which has ``present_bytes`` now, would become too large. If possible, this comes before the
            content is sent.
    """
    size_max = limits.file_bytes
    too_large = Problem(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the file would become larger than {size_max} bytes, which is the limit"
    )
    content = arriving(request, limits.silence_seconds)
    if "content-range" in request.headers:  # RFC 9110, 14.5. Otherwise a part would replace the whole file.
        raise Problem(HTTPStatus.BAD_REQUEST, "a part of a file can't be written; leave out Content-Range")
    if "transfer-encoding" not in request.headers:
        size = int(request.headers.get("content-length", 0))
        if present_bytes + size > size_max:
            raise too_large
        if size > CHUNK_BYTES:
            yield Upload(size, content)
        else:
            yield Upload(size, None, b"".join([chunk async for chunk in content]))
        return
    with SpooledTemporaryFile(_IN_MEMORY_BYTES) as file:
        async for chunk in content:
            if present_bytes + file.tell() + len(chunk) > size_max:
                raise too_large
            try:
                file.write(chunk)
            except OSError as error:
                why = f"no room for a temporary file ({error.strerror}): set TMPDIR, or send Content-Length"
                raise Problem(HTTPStatus.INSUFFICIENT_STORAGE, why) from error
        size = file.tell()
        file.seek(0)
        yield Upload(size, _chunks(file))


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


async def _chunks(file: IO[bytes]) -> AsyncIterator[bytes]:
    while chunk := file.read(CHUNK_BYTES):
        yield chunk
