"""The content that clients send. Large content is passed on while it arrives, at the pace of the slower side."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from http import HTTPStatus
from typing import Final

import attrs

from fileserver.client.session import Reply, Upload
from fileserver.gateway.http.messages import Request
from fileserver.gateway.rest.arguments import stated_size
from fileserver.gateway.rest.digests import verified
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import Command
from fileserver.model.errors import Reason

SMALL_BYTES_MAX: Final = 64 * 1024
_FORM_DELIMITER: Final = b"--"
_LOOK_SECONDS: Final = 0.2
"""How often to look whether the server has refused an upload while the client is silent."""


@attrs.frozen(slots=True)
class Body:
    """Content that is being received."""

    content: bytes = b""
    """All of it if it is small, else its beginning."""
    rest: AsyncIterator[bytes] | None = None
    """None if it is small."""
    size: int | None = None
    """The size of large content, if the client has announced one."""

    async def peek(self, size: int) -> Body:
        """Return a replacement for this body, whose `content` has at least ``size`` bytes if there are that many."""
        content = self.content
        while self.rest is not None and len(content) < size and (piece := await anext(self.rest, b"")):
            content += piece
        return attrs.evolve(self, content=content)

    async def send(self, upstream: Upstream, commands: Sequence[Command]) -> Reply:
        """Execute commands, the last of which has `content`. Large content can be sent only once."""
        if self.rest is None:
            return await upstream.change(*commands)
        with await upstream.upload(commands, self.size) as upload:
            piece: bytes | None = self.content
            while piece is not None:
                await upload.send(piece)
                piece = await _next_piece(self.rest, upload)
            return await upload.commit()


async def _next_piece(pieces: AsyncIterator[bytes], upload: Upload) -> bytes | None:
    receiving = asyncio.ensure_future(anext(pieces, None))
    try:
        while True:
            done, _ = await asyncio.wait([receiving], timeout=_LOOK_SECONDS)
            if done:
                return receiving.result()
            await upload.send(b"")  # This raises if the server has refused the upload in the meantime.
    finally:
        if not receiving.cancel():
            receiving.exception()  # The server's refusal takes precedence, and asyncio would log this one.


async def receive(request: Request, size_max: int, present_bytes: int = 0) -> Body:
    """Receive the content of a request if it is small, and otherwise at most its beginning.

    Raises:
        Problem: the file, which has ``present_bytes`` now, would become too large. If possible, this comes before the
            content is sent.
    """

    def check(size: int) -> None:
        if present_bytes + size > size_max:
            why = f"the file would become larger than {size_max} bytes, which is the limit"
            raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why, reason=Reason.TOO_LARGE)

    async def arriving() -> AsyncIterator[bytes]:
        size = 0
        while piece := await request.receive():
            size += len(piece)
            check(size)
            yield piece

    pieces = verified(arriving(), request)
    announced_bytes = stated_size(request.headers)
    check(announced_bytes)
    if announced_bytes > SMALL_BYTES_MAX:
        await request.wait_to_upload(announced_bytes)
        return Body(b"", pieces, announced_bytes)
    beginning = bytearray()
    async for piece in pieces:
        beginning += piece
        if len(beginning) > SMALL_BYTES_MAX:
            return Body(bytes(beginning), pieces)
    return Body(bytes(beginning))


async def receive_file(request: Request, size_max: int, present_bytes: int = 0) -> Body:
    """Receive content as `receive` does, but refuse a form, whose envelope would end up in the file."""
    body = await receive(request, size_max, present_bytes)
    if request.headers.get("content-type", "").startswith("multipart/form-data;"):
        body = await body.peek(len(_FORM_DELIMITER))
        if body.content.startswith(_FORM_DELIMITER):
            why = "the body is a multipart form; send the file's bytes themselves, as with curl -T instead of -F"
            raise Problem(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, why)
    return body
