"""Reads a POST form: first its fields, whose sender is still unknown, and then its file, piece by piece."""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error
from fileserver.host.http.limits import UNAUTHENTICATED_BYTES_MAX

if TYPE_CHECKING:
    from multipart import MultipartSegment

FIELDS_BYTES_MAX: Final = 20 * 1024
"""Amazon's limit for everything that precedes the file's content."""
OVERHEAD_BYTES_MAX: Final = UNAUTHENTICATED_BYTES_MAX
"""For everything but the file's content."""
_PARTS_MAX: Final = 1000
_FILENAME: Final = "${filename}"
_REPEATABLE: Final = ("x-amz-meta-", "x-ignore-")
_must_not_be_ignored: Final = re.compile(
    r"file\Z|content-md5|if-|x-amz-(checksum-|server-side-encryption|object-lock-)"
).match


class Form:
    """The body of a request in ``multipart/form-data``. Its methods raise S3Error, and Problem as the request does."""

    def __init__(self, request: Request) -> None:
        import multipart  # noqa: PLC0415 - most gateways never get a form

        self.fields: Final[dict[str, str]] = {}
        """The fields before the file, by lower-case name, with the file's name in place of ``${filename}``."""
        self.file_bytes = 0
        """How much of the file has been returned."""
        self._receive: Final = request.receive
        self._events: Final[deque[MultipartSegment | bytes | None]] = deque()
        """Each part is a segment, the pieces of its content, and None."""
        self._unparsed = b""
        self._parsed_bytes = 0
        self._has_ended = False
        _, options = multipart.parse_options_header(request.headers.get("content-type", ""))
        with _parsing():
            boundary = options.get("boundary", "").encode("latin-1")
            self._parser: Final = multipart.PushMultipartParser(boundary, max_segment_count=_PARTS_MAX)

    async def receive_fields(self, seconds: float) -> None:
        """Receive everything up to the file's content, within a time limit."""
        try:
            async with asyncio.timeout(seconds):
                part = await self._next_part()
                while (name := str(part.name).lower()) != "file":
                    await self._receive_field(name)
                    part = await self._next_part()
        except TimeoutError:
            raise S3Error("RequestTimeout", f"The fields of the form didn't arrive within {seconds:g} s.") from None
        filename = re.split(r"[/\\]", part.filename or "")[-1]
        if sum(value.count(_FILENAME) for value in self.fields.values()) * len(filename) > FIELDS_BYTES_MAX:
            raise _fields_too_large()
        self.fields.update({name: value.replace(_FILENAME, filename) for name, value in self.fields.items()})

    async def receive_file(self) -> bytes:
        """Return the next piece of the file; nothing once the whole form has arrived and is well-formed."""
        if self._has_ended:
            return b""
        while not self._events:
            await self._parse_more()
        piece = self._events.popleft()
        if isinstance(piece, bytes):
            self.file_bytes += len(piece)
            return piece
        await self._skip_rest()
        self._has_ended = True
        return b""

    async def _next_part(self) -> MultipartSegment:
        part = await self._next_before_file()
        assert part is not None
        assert not isinstance(part, bytes)
        return part

    async def _receive_field(self, name: str) -> None:
        content = bytearray()
        while True:
            piece = await self._next_before_file()
            if not isinstance(piece, bytes):
                break
            content += piece
        try:
            value = content.decode()
        except UnicodeDecodeError:
            why = f"The field {name} isn't UTF-8. If it is the file, name it file."
            raise S3Error("InvalidArgument", why, ArgumentName=name) from None
        if name in self.fields and not name.startswith(_REPEATABLE):
            raise S3Error("InvalidArgument", f"The form has the field {name} twice.", ArgumentName=name)
        self.fields[name] = f"{self.fields[name]},{value}" if name in self.fields else value

    async def _next_before_file(self) -> MultipartSegment | bytes | None:
        while not self._events:
            if self._parsed_bytes >= FIELDS_BYTES_MAX:
                raise _fields_too_large()
            if not await self._parse_more(FIELDS_BYTES_MAX - self._parsed_bytes):
                raise S3Error("InvalidArgument", "The form needs a field named file.", ArgumentName="file")
        return self._events.popleft()

    async def _skip_rest(self) -> None:
        """Ignore the fields after the file, as Amazon does. A form's submit button is usually among them."""
        while True:
            if self._parsed_bytes - self.file_bytes > OVERHEAD_BYTES_MAX:
                raise S3Error("MaxMessageLengthExceeded", "The fields after the file are too large. Leave them out.")
            while self._events:
                part = self._events.popleft()
                if part is not None and not isinstance(part, bytes) and _must_not_be_ignored(str(part.name).lower()):
                    why = f"The field {part.name} follows the file. Send one file, after all other fields."
                    raise S3Error("InvalidArgument", why, ArgumentName=str(part.name))
            if not await self._parse_more():
                return

    async def _parse_more(self, size_max: int | None = None) -> bool:
        """Parse the next piece of the body, or a part of it. Return False at the end of a complete form."""
        if not self._unparsed:
            self._unparsed = await self._receive()
        data = self._unparsed[:size_max]
        self._unparsed = self._unparsed[len(data) :]
        self._parsed_bytes += len(data)
        with _parsing():
            self._events.extend(self._parser.parse(data))
        return bool(data)


@contextmanager
def _parsing() -> Iterator[None]:
    try:
        yield
    except ValueError as error:  # The base class of the parser's errors.
        why = f"The body isn't well-formed multipart/form-data: {error.args[0]}."
        raise S3Error("MalformedPOSTRequest", why) from None


def _fields_too_large() -> S3Error:
    why = f"The fields before the file can have {FIELDS_BYTES_MAX} bytes. The file's field must be named file."
    return S3Error("MaxPostPreDataLengthExceededError", why, MaxPostPreDataLengthBytes=FIELDS_BYTES_MAX)
