"""GetObject and HeadObject. A small object takes one request to the server; the rest of a large one is streamed."""

from __future__ import annotations

import math
import re
from collections.abc import AsyncGenerator
from contextlib import closing, suppress
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import NoReplyError
from fileserver.client.core.messages import Reply, expect
from fileserver.client.errors import GoneError, NoSuchFileError, NotAppliedError
from fileserver.gateway.http import content_types
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api import metadata
from fileserver.gateway.s3.api.call import S3Call, number
from fileserver.gateway.s3.api.conditions import Conditions, attempts, parse_date
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.answers import Excerpt
from fileserver.model.contents import bytes_of
from fileserver.model.files import MICROSECONDS, File
from fileserver.model.multipart import PARTS_MAX
from fileserver.model.queries import ReadRange
from fileserver.protocol.reply_parser import Streamed

_BEGINNING_BYTES: Final = 512 * 1024
"""How much is read on the connections that requests share."""
_CACHE_HEADERS: Final = ("ETag", "Last-Modified", "Cache-Control", "Expires")
_match_range: Final = re.compile(r"bytes=(?:([0-9]{1,30})-([0-9]{0,30})|-([0-9]{1,30}))", re.IGNORECASE).fullmatch


async def get_object(call: S3Call) -> Response:
    """Answer GetObject or HeadObject."""
    for _ in attempts():
        with suppress(GoneError, NoSuchFileError):  # The object was replaced between two reads.
            return await _get(call)
    raise AssertionError("the last attempt raises an error")


async def _get(call: S3Call) -> Response:
    request, target = call.request, call.target
    start, length = _likely_range(call)
    try:
        reply = await call.sender.session.call(ReadRange(target.name, start, length, None, True))
    except NoSuchFileError:
        await call.require_bucket(target)
        raise target.no_such_key() from None
    excerpt = expect(Excerpt, reply)
    file, headers = excerpt.file, _headers(call, excerpt.file)
    if (conditions := Conditions.parse(request.headers, is_read=True)) is not None:
        conditions = await conditions.for_object(call, target.name, file)
        conditions.check_unchanged(file)
        if conditions.is_known(file):
            return Response(304, {name: headers[name] for name in _CACHE_HEADERS if name in headers})
    part = _numbered_part(call, file, headers) if "partNumber" in call.query else _requested_range(call, file)
    first, size = part or (0, file.size)
    headers["Content-Length"] = str(size)
    if part is not None and size:  # No range can describe an empty part.
        headers["Content-Range"] = f"bytes {first}-{first + size - 1}/{file.size}"
    if request.headers.get("x-amz-checksum-mode", "").upper() == "ENABLED":
        headers |= _checksum_headers(call, file, size)
    response = Response(206 if "Content-Range" in headers else 200, headers)
    if request.method == "GET":
        beginning = bytes_of(excerpt.content)[:size] if first == start else b""
        rest = ReadRange(target.name, first + len(beginning), size - len(beginning), file.version)
        response.body = await stream(call, rest, beginning) if rest.length else beginning
    return response


def _headers(call: S3Call, file: File) -> dict[str, str]:
    headers = metadata.headers_for(file.attributes)
    headers["ETag"] = metadata.etag_of(file)
    headers["Last-Modified"] = metadata.http_date(file.modified_us)
    headers["Accept-Ranges"] = "bytes"
    if call.query:
        for key, name in metadata.CONTENT_HEADERS.items():
            if (text := call.query.get(f"response-{key}")) is not None:
                headers[name] = metadata.header_value(text)
    return headers | content_types.protection_for(headers["Content-Type"])


def _checksum_headers(call: S3Call, file: File, size: int) -> dict[str, str]:
    """Return the checksums of what is sent, if they are known. Their type is always that of the object."""
    whole = metadata.checksums_of(file.attributes)
    if "partNumber" in call.query and (part := metadata.part_checksums_of(file, int(call.query["partNumber"]))):
        return metadata.checksum_headers(part) | {"x-amz-checksum-type": metadata.checksum_type(whole) or ""}
    return metadata.checksum_headers(whole) if size == file.size else {}


def _likely_range(call: S3Call) -> tuple[int, int]:
    """Return the first byte and the length to read before the object's size is known."""
    if call.request.method == "HEAD" or "partNumber" in call.query:
        return 0, 0
    text = call.request.headers.get("range")
    if text is None or (match := _match_range(text)) is None:
        return 0, _BEGINNING_BYTES
    if match[3]:
        return 0, 0
    first = int(match[1])
    return first, max(0, min(int(match[2]) - first + 1, _BEGINNING_BYTES)) if match[2] else _BEGINNING_BYTES


def _requested_range(call: S3Call, file: File) -> tuple[int, int] | None:
    """Return the first byte and the length; None for the whole object, as for a malformed range or several."""
    text = call.request.headers.get("range")
    if text is None or (match := _match_range(text)) is None:
        return None
    if_range = call.request.headers.get("if-range")
    if (
        if_range not in (None, metadata.etag_of(file))
        and parse_date(if_range or "") != file.modified_us // MICROSECONDS
    ):
        return None
    if match[3]:
        first, end = max(file.size - int(match[3]), 0), file.size
    elif match[2] and int(match[2]) < int(match[1]):
        return None
    else:
        first, end = int(match[1]), min(int(match[2] or file.size) + 1, file.size)
    if first >= end:
        why, headers = "The requested range is not satisfiable", {"Content-Range": f"bytes */{file.size}"}
        raise S3Error("InvalidRange", why, headers, RangeRequested=text, ActualObjectSize=file.size)
    return first, end - first


def _numbered_part(call: S3Call, file: File, headers: dict[str, str]) -> tuple[int, int]:
    """Return the first byte and the length of a part, and add the number of parts to the headers."""
    wanted = number("partNumber", call.query["partNumber"], 1, PARTS_MAX)
    if "range" in call.request.headers:
        raise S3Error("InvalidRequest", "A request can't have both Range and partNumber.")
    if sizes := metadata.parts_of(file):
        headers["x-amz-mp-parts-count"] = str(len(sizes))
    sizes = sizes or [file.size]
    if wanted > len(sizes):
        why = "The requested partnumber is not satisfiable"
        raise S3Error("InvalidPartNumber", why, PartNumberRequested=wanted, ActualPartCount=len(sizes))
    return sum(sizes[: wanted - 1]), sizes[wanted - 1]


async def stream(call: S3Call, query: ReadRange, beginning: bytes = b"") -> AsyncGenerator[bytes, None]:
    """Begin to read on a separate connection, and return ``beginning`` and the content in pieces. Close the result.

    Once this has returned, the server keeps the content, even if the file is replaced.
    """
    pieces = _pieces(call, query, beginning)
    await anext(pieces)
    return pieces


async def _pieces(call: S3Call, query: ReadRange, beginning: bytes) -> AsyncGenerator[bytes, None]:
    """Yield nothing as soon as the server has answered, and then the content."""
    session = call.sender.session

    async def begin(connection: Connection) -> tuple[Connection, Reply]:
        read = Call(query)
        read.is_relayed = True
        await connection.exchange((read,), session.timeout_seconds, 0)
        if read.error is not None:
            raise read.error
        return connection, read.reply

    connection, reply = await session.open(query, begin)
    with closing(connection):
        yield b""
        if not isinstance(reply, Streamed):
            yield beginning + bytes_of(expect(Excerpt, reply).content)
            return
        if beginning:
            yield beginning
        left_bytes = reply.size_bytes
        while left_bytes:
            try:
                piece = expect(bytes, await connection.stream.receive(math.inf, whole=False))
            except NoReplyError as error:  # That is how the server says that it can't read the content.
                raise NotAppliedError(str(error)) from error
            left_bytes -= len(piece)
            yield piece
