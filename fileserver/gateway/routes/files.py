"""``/files/<name>``: one file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

import attrs
from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway import content_types, uploads
from fileserver.gateway.arguments import author, expires_in, file_and_parameters, number
from fileserver.gateway.content_responses import headers_of, send_content, whole_content
from fileserver.gateway.line_client import Content, LineConnection, Refused, Reply
from fileserver.gateway.preconditions import CONDITIONAL, Preconditions, requested_range
from fileserver.gateway.problems import Problem


async def read(request: Request, server: LineConnection) -> Response:
    """Answer a GET or HEAD."""
    name, given = file_and_parameters(request, "version")
    wanted = number(given, "version")
    version = () if wanted is None else (b"%d" % wanted,)
    if request.method == "GET" and not any(header in request.headers for header in CONDITIONAL):
        reply = await server.request(b"read", name, *version)
        current, _, seconds = (field.decode() for field in reply.fields)
        return await whole_content(server, reply, headers_of(current, "0" if version else seconds))
    while True:
        try:
            return await _read_conditionally(request, server, name, version)
        except Refused as error:
            if version or error.word != "ERR_GONE":
                raise
            # The file has changed since its conditions were checked, and that version isn't kept.


async def _read_conditionally(
    request: Request, server: LineConnection, name: bytes, version: tuple[bytes, ...]
) -> Response:
    """Look at the file first, and then read what is wanted of that version."""
    conditions = Preconditions.parse(request.headers)
    reply = await server.request(b"range", name, b"0", b"%d" % content_types.BEGINNING_BYTES, *version)
    current, _, seconds, size_text = (field.decode() for field in reply.fields)
    media_type = content_types.type_of(await server.read(content_types.BEGINNING_BYTES))
    size = int(size_text)
    headers = headers_of(current, "0" if version else seconds)
    conditions.check_match(current)
    if conditions.is_known(current):
        return Response(status_code=HTTPStatus.NOT_MODIFIED, headers=headers)
    if request.method == "HEAD":
        return Response(headers={**headers, "Content-Type": media_type, "Content-Length": size_text})
    part = requested_range(request.headers, current, size)
    first, length = part or (0, size)
    await server.request(b"range", name, b"%d" % first, b"%d" % length, current.encode())
    if part is None:
        return await send_content(server, length, HTTPStatus.OK, headers, media_type)
    headers["Content-Range"] = f"bytes {first}-{first + length - 1}/{size}"
    return await send_content(server, length, HTTPStatus.PARTIAL_CONTENT, headers, media_type)


@attrs.frozen(slots=True)
class _Before:
    """A file before it is changed."""

    version: str | None
    """None if it doesn't exist."""
    size: int
    required: bytes | None
    """Which version the change has to find; see :meth:`Preconditions.required_version`."""


async def _look(request: Request, server: LineConnection, name: bytes, *, may_create: bool = True) -> _Before:
    """Look at a file that is to be changed. Raises Problem if the request's conditions aren't met."""
    conditions = Preconditions.parse(request.headers)
    version, size = None, 0
    try:
        reply = await server.request(b"stat", name)
        version, size = reply.fields[0].decode(), int(reply.fields[1])
    except Refused as error:
        if error.word != "ERR_FILE_NOT_FOUND" or not may_create:
            raise
    conditions.check(version)
    return _Before(version, size, conditions.required_version(version))


def _changed(before: _Before, version: bytes) -> Response:
    status = HTTPStatus.CREATED if before.version is None else HTTPStatus.OK
    return Response(status_code=status, headers={"ETag": f'"{version.decode()}"'})


async def write(request: Request, server: LineConnection, limits: uploads.Limits) -> Response:
    """Answer a PUT."""
    name, given = file_and_parameters(request, "expires_in")
    seconds = b"%d" % (expires_in(request, given) or 0)
    server.introduce(author(request))
    before = await _look(request, server, name)
    async with uploads.received(request, limits) as upload:
        end = b"%d" % upload.size, seconds
        if before.required is not None:
            with _existing_file():
                reply = await server.request(b"cas", name, before.required, *end, content=upload.data)
        elif isinstance(upload.data, bytes):
            return await _create_or_replace(server, name, before, end, upload.data)
        else:
            reply = await server.request(b"write", name, *end, content=upload.data)
    return _changed(before, reply.fields[0])


async def _create_or_replace(
    server: LineConnection, name: bytes, before: _Before, end: tuple[bytes, ...], content: bytes
) -> Response:
    """Write a file so that of several clients who do it at the same time, only one is told that it is new.

    That takes a second attempt if the first one finds another state than expected. Large content can't be sent twice.
    """
    while True:
        try:
            expected = b"0" if before.version is None else b"*"
            reply = await server.request(b"cas", name, expected, *end, content=content)
        except Refused as error:
            if error.word not in ("ERR_VERSION", "ERR_FILE_NOT_FOUND"):
                raise
            before = attrs.evolve(before, version=error.text or None)
        else:
            return _changed(before, reply.fields[0])


async def append(request: Request, server: LineConnection, limits: uploads.Limits) -> Response:
    """Answer a POST."""
    name, given = file_and_parameters(request, "append", "expires_in")
    if "append" not in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "POST needs ?append after the name; use PUT to write a whole file")
    seconds = expires_in(request, given)
    server.introduce(author(request))
    before = await _look(request, server, name)
    async with uploads.received(request, limits, before.size) as upload:
        command = [b"append", name, b"%d" % upload.size, *([] if seconds is None else [b"%d" % seconds])]
        reply = await _conditionally(server, name, before.required, *command, content=upload.data)
    return _changed(before, reply.fields[0])


async def touch(request: Request, server: LineConnection) -> Response:
    """Answer a PATCH, which changes nothing but the expiry."""
    name, given = file_and_parameters(request, "expires_in")
    seconds = expires_in(request, given)
    if seconds is None:
        raise Problem(HTTPStatus.BAD_REQUEST, "PATCH needs Expires-In: the seconds from now, or 0 for never")
    if "transfer-encoding" in request.headers or request.headers.get("content-length", "0") != "0":
        raise Problem(HTTPStatus.BAD_REQUEST, "PATCH changes only when a file expires; use PUT or POST for content")
    before = await _look(request, server, name, may_create=False)
    await _conditionally(server, name, before.required, b"touch", name, b"%d" % seconds)
    return Response(headers={"ETag": f'"{before.version}"'})


async def _conditionally(
    server: LineConnection, name: bytes, required: bytes | None, *command: bytes, content: Content | None = None
) -> Reply:
    """Make a change if the file has the required version."""
    if required is None:
        return await server.request(*command, content=content)
    try:
        with _existing_file():
            await server.request(b"begin")
            await server.request(b"check", name, required)
            await server.request(*command, content=content)
            return await server.request(b"commit")
    except BaseException:
        server.close()  # That ends the transaction.
        raise


@contextmanager
def _existing_file() -> Iterator[None]:
    """Say that a condition isn't met if the file has been deleted since it was checked."""
    try:
        yield
    except Refused as error:
        if error.word != "ERR_FILE_NOT_FOUND":
            raise
        raise Problem(HTTPStatus.PRECONDITION_FAILED, "the file was deleted by another client") from None


async def delete(request: Request, server: LineConnection) -> Response:
    """Answer a DELETE."""
    name, _ = file_and_parameters(request)
    server.introduce(author(request))
    required = None
    if any(header in request.headers for header in CONDITIONAL):
        required = (await _look(request, server, name, may_create=False)).required
    await server.request(b"delete", name, *([] if required in (None, b"*") else [required]))
    return Response(status_code=HTTPStatus.NO_CONTENT)
