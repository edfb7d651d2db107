"""``/files/<path>``: one file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

import attrs
from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway.http import content_types
from fileserver.gateway.line_client import LineConnection, Refused, Upload
from fileserver.gateway.rest import kept_attributes, uploads
from fileserver.gateway.rest.arguments import author, expires_in, file_and_parameters, number
from fileserver.gateway.rest.content_responses import add_type, content_response, headers_of
from fileserver.gateway.rest.preconditions import Preconditions, has_conditions, requested_range
from fileserver.gateway.rest.problems import Problem
from fileserver.gateway.rest.server_status import ClusterVersion
from fileserver.model.answers import Details, Excerpt
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, Append, Cas, Check, Delete, Touch, Write
from fileserver.model.contents import bytes_of
from fileserver.model.errors import Gone, NotFound, WrongVersion
from fileserver.model.files import VERSION_MAX, Attributes
from fileserver.model.queries import Info, ReadRange
from fileserver.model.versions import REAL_FILES_SINCE


async def read(request: Request, server: LineConnection) -> Response:
    """Answer a GET or HEAD."""
    name, given = file_and_parameters(request, "version")
    version = number(given, "version")
    if request.method == "GET" and not has_conditions(request.headers, or_range=True):
        answer = await server.ask(ReadRange(name, 0, VERSION_MAX, version, with_details=True), Excerpt)
        file, headers = answer.file, _headers(answer, version)
        return await content_response(server, answer.content, file.size, headers, attributes=file.attributes)
    while True:
        try:
            return await _read_conditionally(request, server, name, version)
        except Refused as refusal:
            if version is not None or not isinstance(refusal.error, Gone):
                raise
            # The file has changed since its conditions were checked, and that version isn't kept.


def _headers(answer: Excerpt, wanted_version: int | None) -> dict[str, str]:
    """Return the headers for a file. Only the current version has an expiry."""
    file = answer.file
    return headers_of(file.version, file.exptime(answer.clock_us) if wanted_version is None else 0, file.modified_us)


async def _read_conditionally(request: Request, server: LineConnection, name: bytes, version: int | None) -> Response:
    """Look at the file first, and then read what is wanted of that version."""
    conditions = Preconditions.parse(request.headers)
    query = ReadRange(name, 0, content_types.BEGINNING_BYTES, version, with_details=True)
    beginning = await server.ask(query, Excerpt)
    file, size, headers = beginning.file, beginning.file.size, _headers(beginning, version)
    media_type = content_types.type_of(bytes_of(beginning.content), file.attributes)
    if conditions.has_dates and version is None:
        details = await server.ask(Info(name), Details)
        conditions = attrs.evolve(conditions, renamed_us=details.renamed_us_of(file))
    conditions.check_unchanged(file)
    if conditions.is_known(file):
        return Response(status_code=HTTPStatus.NOT_MODIFIED, headers=headers)
    if request.method == "HEAD":
        add_type(headers, media_type)
        return Response(headers={**headers, "Content-Length": str(size)})
    part = requested_range(request.headers, file)
    first, length = part or (0, size)
    content = (await server.ask(ReadRange(name, first, length, file.version), Excerpt)).content
    if part is None:
        return await content_response(server, content, length, headers, media_type)
    headers["Content-Range"] = f"bytes {first}-{first + length - 1}/{size}"
    return await content_response(server, content, length, headers, media_type, HTTPStatus.PARTIAL_CONTENT)


@attrs.frozen(slots=True)
class Before:
    """A file before it is changed."""

    version: int | None
    """None if it doesn't exist."""
    size: int
    required: int | None
    """Which version the change has to find; see :meth:`Preconditions.required_version`."""
    attributes: Attributes = ()


async def look(request: Request, server: LineConnection, name: bytes, *, may_create: bool = True) -> Before:
    """Look at a file that is to be changed. Raises Problem if the request's conditions aren't met."""
    conditions = Preconditions.parse(request.headers)
    try:
        details = await server.ask(Info(name), Details)
        file, conditions = details.file, attrs.evolve(conditions, renamed_us=details.renamed_us)
    except Refused as refusal:
        if not (may_create and isinstance(refusal.error, NotFound)):
            raise
        conditions.check(None)
        return Before(None, 0, conditions.required_version(None))
    conditions.check(file)
    return Before(file.version, file.size, conditions.required_version(file), file.attributes)


def _changed(version: int, *, existed: bool) -> Response:
    return Response(status_code=HTTPStatus.OK if existed else HTTPStatus.CREATED, headers={"ETag": f'"{version}"'})


async def write(request: Request, server: LineConnection, limits: uploads.Limits, cluster: ClusterVersion) -> Response:
    """Answer a PUT."""
    name, given = file_and_parameters(request, "expires_in")
    seconds = expires_in(request, given) or 0
    server.introduce(author(request))
    attributes = content_types.attributes_for(request.headers.get("content-type"))
    kept_attributes.after_replacing(name, (), attributes, request.headers)  # A bad header comes before a condition.
    before = await look(request, server, name)
    attributes = kept_attributes.after_replacing(name, before.attributes, attributes, request.headers)
    if attributes and not await cluster.has_reached(REAL_FILES_SINCE, server):
        attributes = ()  # During a rolling upgrade, the file is stored as the last release would store it.
    upload = await uploads.receive(request, limits)
    existed = before.version is not None
    if before.required is not None:
        with existing_file():
            version = await server.change(Cas(name, upload.content, before.required, seconds, attributes), upload)
    elif upload.chunks is None:
        return await _create_or_replace(server, name, upload.content, seconds, attributes, exists=existed)
    else:
        version = await server.change(Write(name, b"", seconds, attributes), upload)
    return _changed(version, existed=existed)


async def _create_or_replace(
    server: LineConnection, name: bytes, content: bytes, seconds: int, attributes: Attributes, *, exists: bool
) -> Response:
    """Write a file so that of several clients who do it at the same time, only one is told that it is new.

    That takes a second attempt if the first one finds another state than expected. Large content can't be sent twice.
    """
    while True:
        try:
            version = await server.change(Cas(name, content, ANY_VERSION if exists else 0, seconds, attributes))
        except Refused as refusal:
            if not isinstance(refusal.error, WrongVersion | NotFound):
                raise
            exists = isinstance(refusal.error, WrongVersion)
        else:
            return _changed(version, existed=exists)


async def append(request: Request, server: LineConnection, limits: uploads.Limits) -> Response:
    """Answer a POST."""
    name, given = file_and_parameters(request, "append", "expires_in")
    if "append" not in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "POST needs ?append after the name; use PUT to write a whole file")
    seconds = expires_in(request, given)
    server.introduce(author(request))
    before = await look(request, server, name)
    upload = await uploads.receive(request, limits, before.size)
    command = Append(name, upload.content, limits.file_bytes, KEEP_EXPTIME if seconds is None else seconds)
    version = await _conditionally(server, before.required, command, upload)
    return _changed(version, existed=before.version is not None)


async def touch(request: Request, server: LineConnection) -> Response:
    """Answer a PATCH, which changes nothing but the expiry."""
    name, given = file_and_parameters(request, "expires_in")
    seconds = expires_in(request, given)
    if seconds is None:
        raise Problem(HTTPStatus.BAD_REQUEST, "PATCH needs Expires-In: the seconds from now, or 0 for never")
    if "transfer-encoding" in request.headers or request.headers.get("content-length", "0") != "0":
        raise Problem(HTTPStatus.BAD_REQUEST, "PATCH changes only when a file expires; use PUT or POST for content")
    before = await look(request, server, name, may_create=False)
    await _conditionally(server, before.required, Touch(name, seconds))
    return Response(headers={"ETag": f'"{before.version}"'})


async def _conditionally(
    server: LineConnection, required: int | None, command: Append | Touch, upload: Upload | None = None
) -> int:
    """Make a change if the file has the required version, and return the result."""
    if required is None:
        return await server.change(command, upload)
    with existing_file():
        return await server.commit((Check(command.name, required), command), upload)


@contextmanager
def existing_file() -> Iterator[None]:
    """Say that a condition isn't met if the file has been deleted since it was checked."""
    try:
        yield
    except Refused as refusal:
        if not isinstance(refusal.error, NotFound):
            raise
        raise Problem(HTTPStatus.PRECONDITION_FAILED, "the file was deleted by another client") from None


async def delete(request: Request, server: LineConnection) -> Response:
    """Answer a DELETE."""
    name, _ = file_and_parameters(request)
    attributes = await delete_file(request, server, name)
    return Response(status_code=HTTPStatus.NO_CONTENT, headers=kept_attributes.mode_headers(name, attributes))


async def delete_file(request: Request, server: LineConnection, name: bytes) -> Attributes:
    """Delete a file if the request's conditions are met. If there are any, return the attributes that it had."""
    server.introduce(author(request))
    before = Before(None, 0, None)
    if has_conditions(request.headers):
        before = await look(request, server, name, may_create=False)
    await server.change(Delete(name, ANY_VERSION if before.required is None else before.required))
    return before.attributes
