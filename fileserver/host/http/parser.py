"""Splits the input of one connection into HTTP/1.1 requests, without I/O and in bounded memory.

The input alternates between lines and content of an announced size::

    plain     REQUEST_LINE  HEADER...  content
    chunked   REQUEST_LINE  HEADER...  (CHUNK_SIZE  content  CHUNK_END)...  CHUNK_SIZE  TRAILER...

The result never depends on how the network splits the input, because a partial line is held back until it is complete.
:mod:`fileserver.host.http.heads` interprets the request line and the headers.
"""

from __future__ import annotations

import re
from collections import deque
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from fileserver.host.http.errors import Problem
from fileserver.host.http.heads import NOT_HTTP, TOKEN, Body, Head, HeadParser, headers_of, malformed

HEAD_BYTES_MAX: Final = 64 * 1024
"""The size of a request without its body. Proxies with their own sign-in add large cookies and headers."""
_QUEUED_MAX: Final = 2
"""The request that is being answered, and the head of the next."""
_FIELD_BYTES: Final = 150
"""What a parsed header takes besides its text."""
_SMALL_PIECE_BYTES: Final = 16 * 1024
_TEXT: Final = rb"[\t -~\x80-\xff]*+"
_match_headers: Final = re.compile(rb"(?:\S[^\r\n]*+\r?\n)*(?P<empty_line>\r?\n)?").match
# Chunks need both line ends. Otherwise a proxy might see other chunks than we do, and so miss a request.
_CHUNK_LINE: Final = rb"(?=[0-9a-fA-F])0*+(?P<size>[0-9a-fA-F]{0,16})(?:[ \t]*+;%b)?\r\n" % _TEXT
_match_chunk_line: Final = re.compile(_CHUNK_LINE).match
_match_trailer: Final = re.compile(rb"(?P<name>%b):[ \t]*+(?P<value>%b)\r\n" % (TOKEN, _TEXT)).match


class _Next(Enum):
    """The kind of line that the parser expects, once any announced content has arrived."""

    REQUEST_LINE = auto()
    HEADER = auto()
    CHUNK_SIZE = auto()
    CHUNK_END = auto()
    TRAILER = auto()


class RequestParser:
    """Feed it bytes, and take `requests`. It pauses after the head of the second request."""

    def __init__(self) -> None:
        self.requests: Final[deque[Head]] = deque()
        """The unanswered requests. Call `feed` again after removing one."""
        self.failure: Problem | None = None
        """Why nothing more is parsed. This is the answer that follows those to the complete requests."""
        self.unparsed = b""
        """Input that is held back because `requests` is full."""
        self.is_in_head = False
        self.body = Body(is_complete=True)
        """The body of the newest request."""
        self._next = _Next.REQUEST_LINE
        self._partial_line = b""
        self._content_bytes = 0  # Missing from the current body or chunk.
        self._framing_bytes = 0  # Parsed since the last head or piece of content.
        self._largest_head_bytes = 0
        self._beginning = b""  # The first bytes of the newest request, even if its first line is malformed.
        self._head_parser: Final = HeadParser()
        self._trailers: list[tuple[bytes, bytes]] = []

    @property
    def is_head_request(self) -> bool:
        """Whether the unfinished or refused request has the method HEAD, whose response must have no content."""
        return self.is_in_head and self._beginning == b"HEAD "

    @property
    def held_bytes(self) -> int:
        """Roughly how much memory the unanswered input takes."""
        size_bytes = len(self.unparsed) + len(self._partial_line) + self._framing_bytes
        fields = self._head_parser.field_count + len(self._trailers)
        for head in self.requests:
            size_bytes += head.body.size_bytes
            fields += len(head.headers)
        return size_bytes + len(self.requests) * self._largest_head_bytes + fields * _FIELD_BYTES

    def feed(self, data: bytes = b"") -> None:
        """Parse what has arrived, until `requests` is full."""
        if self.failure:
            return
        data = self._partial_line + self.unparsed + data
        self._partial_line = b""
        at = 0
        size = len(data)
        try:
            while at < size and len(self.requests) < _QUEUED_MAX:
                if self._content_bytes:
                    at = self._parse_content(data, at)
                else:
                    at = self._parse_lines(data, at)
        except Problem as problem:
            self.stop(problem.with_traceback(None))
        else:
            self.unparsed = data[at:]

    def stop(self, problem: Problem) -> None:
        """Parse nothing more. The first reason counts."""
        if self.failure is None:
            self.failure = problem
        self.unparsed = b""

    def drop_bodies(self) -> None:
        """Free the content that has arrived, after `stop`, if no request will be executed any more."""
        for head in self.requests:
            head.body.pieces = []
            head.body.size_bytes = 0

    # Each of these methods parses from ``at`` on, and returns where it has stopped. Lines must end before ``limit``.

    def _parse_lines(self, data: bytes, at: int) -> int:
        limit = at + HEAD_BYTES_MAX - self._framing_bytes
        if self._next is _Next.REQUEST_LINE:
            if at < limit and data[at] in b"\r\n":
                return self._skip_empty_lines(data, at, limit)
            self.is_in_head = True
            self._beginning = data[at : at + 5]
            # Refuse binary protocols by their first byte. A TLS client, for example, may never send a line feed.
            starts_with_text = b"!" <= self._beginning < b"\x7f"
            if at < limit and not starts_with_text:
                raise Problem(HTTPStatus.BAD_REQUEST, NOT_HTTP)

        line_feed = data.find(b"\n", at, limit)
        if line_feed < 0:
            return self._hold_partial_line(data, at, limit)
        end = line_feed + 1
        match self._next:
            case _Next.REQUEST_LINE:
                self._framing_bytes += end - at
                self._head_parser.begin(data[at:end])
                self._next = _Next.HEADER
                if data.find(b"\n", end, limit) >= 0:  # The headers usually arrive together with this line.
                    return self._parse_headers(data, end, limit)
            case _Next.HEADER:
                return self._parse_headers(data, at, limit)
            case _Next.CHUNK_SIZE:
                return self._parse_chunks(data, at)
            case _Next.CHUNK_END:
                if data[at:end] != b"\r\n":
                    raise malformed("a chunk must have its stated size, and end with CR LF")
                self._framing_bytes = 0
                self._next = _Next.CHUNK_SIZE
            case _Next.TRAILER:
                self._framing_bytes += end - at
                self._add_trailer(data[at:end])
        return end

    def _skip_empty_lines(self, data: bytes, at: int, limit: int) -> int:
        """Skip the empty lines that may precede a request (RFC 9112, 2.2). They count towards its size."""
        window = data[at:limit]
        skipped_bytes = len(window) - len(window.lstrip(b"\r\n"))
        self._framing_bytes += skipped_bytes
        return at + skipped_bytes

    def _hold_partial_line(self, data: bytes, at: int, limit: int) -> int:
        if len(data) >= limit:
            why = f"the request's line and headers are too long; the limit is {HEAD_BYTES_MAX} bytes"
            raise Problem(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, why)
        self._partial_line = data[at:]
        return len(data)

    def _parse_headers(self, data: bytes, at: int, limit: int) -> int:
        """Parse all complete header lines, and queue the request if the empty line follows."""
        lines = _match_headers(data, at, limit)
        assert lines is not None, "the pattern also matches nothing"
        end = lines.end()
        if end == at:
            raise malformed("a header must be a single line like Name: value")
        self._framing_bytes += end - at
        self._head_parser.feed(data[at:end])
        if lines["empty_line"]:
            head = self._head_parser.finish()
            self.requests.append(head)
            self.body = head.body
            self.is_in_head = False
            if self._framing_bytes > self._largest_head_bytes:
                self._largest_head_bytes = self._framing_bytes
            self._framing_bytes = 0
            self._content_bytes = head.body.missing_bytes
            is_chunked = "transfer-encoding" in head.headers
            self._next = _Next.CHUNK_SIZE if is_chunked else _Next.REQUEST_LINE
        return end

    def _parse_chunks(self, data: bytes, at: int) -> int:
        """Take all whole chunks in one loop, since there can be tens of thousands."""
        line = _match_chunk_line(data, at)
        if line is None:
            raise malformed("a chunk must begin with its size in hexadecimal, and CR LF")
        pieces = []
        while line is not None:
            at = line.end()
            size = int(line["size"] or b"0", 16)  # The pattern strips leading zeros.
            if size == 0:
                self._next = _Next.TRAILER
                break
            end = at + size
            if data[end : end + 2] != b"\r\n":  # The chunk is incomplete or malformed. The main loop finds out which.
                self._content_bytes = size
                self._next = _Next.CHUNK_END
                break
            pieces.append(data[at:end])
            at = end + 2
            line = _match_chunk_line(data, at, at + HEAD_BYTES_MAX)
        self._framing_bytes = 0
        if pieces:
            self._add_content(b"".join(pieces))
        return at

    def _parse_content(self, data: bytes, at: int) -> int:
        size = self._add_content(data[at : at + self._content_bytes])
        self._content_bytes -= size
        if self._next is _Next.REQUEST_LINE:  # The body has a Content-Length, so it ends with this content.
            self.body.missing_bytes = self._content_bytes
            self.body.is_complete = not self._content_bytes
        return at + size

    # The body

    def _add_content(self, piece: bytes) -> int:
        """Add a piece to the body, and return its size."""
        body = self.body
        size = len(piece)
        body.size_bytes += size
        if body.pieces and len(body.pieces[-1]) + size <= _SMALL_PIECE_BYTES:
            body.pieces[-1] += piece  # Tiny pieces would take many times their size. Large ones aren't copied.
        else:
            body.pieces.append(piece)
        return size

    def _add_trailer(self, line: bytes) -> None:
        if field := _match_trailer(line):
            self._trailers.append((field["name"], field["value"]))
        elif line == b"\r\n":
            trailers, _ = headers_of(self._trailers)
            self.body.trailers.update(trailers)
            self.body.is_complete = True
            self._next = _Next.REQUEST_LINE
            self._framing_bytes = 0
            self._trailers = []
        else:
            raise malformed("the last chunk must be followed by any trailers and an empty line, each with CR LF")
