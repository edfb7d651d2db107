"""Parses the HTTP/1.1 requests of one connection, without I/O and in bounded memory.

The result never depends on how the input is split: this module finds the ends of lines, heads and bodies, and decides
only about whole lines. httptools checks the head, and never sees content.
"""

from __future__ import annotations

import re
from collections import deque
from enum import Enum, auto
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple

import attrs
import httptools

from fileserver.host.http.errors import Problem

HEAD_BYTES_MAX: Final = 64 * 1024
"""The size of a request without its body. Proxies with their own sign-in add large cookies and headers."""
NOT_HTTP = "this port speaks HTTP; the line protocol is on the client port, 8080 unless configured otherwise"
_METHODS: Final = "GET, HEAD, PUT, POST, PATCH, DELETE, MOVE, COPY, OPTIONS"
_SMALL_PIECE_BYTES: Final = 16 * 1024
_TOKEN: Final = rb"[-\w!#$%&'*+.^`|~]++"
_TEXT: Final = rb"[\t -~\x80-\xff]*+"
# Lines that are typed into nc end in a bare line feed.
_match_request_line: Final = re.compile(rb"(%b) ++(\S++) ++HTTP/(\d)\.(\d)\r?\n" % _TOKEN).match
_match_headers: Final = re.compile(rb"(?:\S[^\r\n]*+\r?\n)*(\r?\n)?").match
# Chunks need both line ends. Otherwise a proxy might see other chunks than we do, and so miss a request.
_CHUNK_LINE: Final = rb"(?=[0-9a-fA-F])0*+([0-9a-fA-F]{0,16})(?:[ \t]*+;%b)?\r\n" % _TEXT
_match_chunk_line: Final = re.compile(_CHUNK_LINE).match
_match_trailer: Final = re.compile(rb"(%b):[ \t]*+(%b)\r\n" % (_TOKEN, _TEXT)).match
_is_host: Final = re.compile(r'[^\s/?#@,<>"]*').fullmatch


@attrs.define(eq=False, weakref_slot=False)
class Body:
    """The part of a request's body that has arrived and hasn't been taken."""

    missing_bytes: int = 0
    """How much has yet to arrive, if that is known."""
    awaits_continue: bool = False
    is_complete: bool = False
    pieces: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    """Of the pieces together."""
    trailers: dict[str, str] = attrs.field(factory=dict)


class Head(NamedTuple):
    """A request whose line and headers have arrived."""

    method: str
    raw_path: bytes
    raw_query: bytes
    headers: dict[str, str]
    """By lower-case name, decoded as Latin-1. Repeated ones are joined with commas, or semicolons for cookies."""
    repeated: frozenset[str]
    """The names of the headers that were sent more than once."""
    is_current: bool
    """Whether the client speaks HTTP/1.1, and not 1.0."""
    keeps_alive: bool
    body: Body


class _Next(Enum):
    """The kind of line that the parser expects, once any announced content has arrived."""

    REQUEST_LINE = auto()
    HEADER = auto()
    CHUNK_SIZE = auto()
    CHUNK_END = auto()
    TRAILER = auto()


class RequestParser:
    """Feed it bytes, and take `requests`. It pauses after the head of the second request."""

    _parser: httptools.HttpRequestParser

    def __init__(self) -> None:
        self.requests: Final[deque[Head]] = deque()
        """The unanswered requests. Call `feed` again after removing one."""
        self.failure: Problem | None = None
        """Why nothing more is parsed. This is the answer that follows those to the complete requests."""
        self.unparsed = b""
        """What waits for room in `requests`."""
        self.is_in_head = False
        self.body = Body(is_complete=True)
        """The body of the newest request."""
        self._next = _Next.REQUEST_LINE
        self._partial_line = b""
        self._content_bytes = 0  # Missing from the current body or chunk.
        self._framing_bytes = 0  # Parsed since the last head or piece of content.
        self._beginning = self._method = self._target = b""
        self._is_current = True
        self._fields: list[tuple[bytes, bytes]] = []

    @property
    def is_head_request(self) -> bool:
        """Whether the unfinished or refused request has the method HEAD, whose response must have no content."""
        return self.is_in_head and self._beginning == b"HEAD "

    def feed(self, data: bytes = b"") -> None:
        """Parse what has arrived, as far as there is room."""
        if self.failure:
            return
        data = self._partial_line + self.unparsed + data
        self._partial_line = b""
        at = 0
        size = len(data)
        try:
            while at < size and len(self.requests) < 2:
                at = self._parse_content(data, at) if self._content_bytes else self._parse_lines(data, at)
        except Problem as problem:
            self.stop(problem.with_traceback(None))
        else:
            self.unparsed = data[at:]

    def stop(self, problem: Problem) -> None:
        """Parse nothing more. The first reason counts."""
        self.failure = self.failure or problem
        self.unparsed = b""

    # Each of these methods parses from ``at`` on, and returns where it has stopped. Lines must end before ``limit``.

    def _parse_lines(self, data: bytes, at: int) -> int:
        limit = at + HEAD_BYTES_MAX - self._framing_bytes
        kind = self._next
        if kind is _Next.REQUEST_LINE:
            if data[at] in b"\r\n" and at < limit:  # Empty lines may precede a request (RFC 9112, 2.2).
                skipped = data[at:limit]
                end = at + len(skipped) - len(skipped.lstrip(b"\r\n"))
                self._framing_bytes += end - at
                return end
            self.is_in_head = True
            self._beginning = data[at : at + 5]
            if at < limit and not b"!" <= self._beginning < b"\x7f":  # TLS, for example, may never end a line.
                raise Problem(HTTPStatus.BAD_REQUEST, NOT_HTTP)
        if not (end := data.find(b"\n", at, limit) + 1):
            if len(data) >= limit:
                why = f"the request's line and headers are too long; the limit is {HEAD_BYTES_MAX} bytes"
                raise Problem(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, why)
            self._partial_line = data[at:]
            return len(data)
        if kind is _Next.HEADER:
            return self._parse_headers(data, at, limit)
        self._framing_bytes += end - at
        if kind is _Next.REQUEST_LINE:
            self._begin_head(data[at:end])
        elif kind is _Next.TRAILER:
            self._add_trailer(data[at:end])
        elif kind is _Next.CHUNK_SIZE:
            return self._parse_chunks(data, at)
        elif data[at:end] == b"\r\n":
            self._next = _Next.CHUNK_SIZE
            self._framing_bytes = 0
        else:
            raise _malformed("a chunk must have its stated size, and end with CR LF")
        return end

    def _parse_headers(self, data: bytes, at: int, limit: int) -> int:
        lines = _match_headers(data, at, limit)
        assert lines is not None, "the pattern also matches nothing"
        if (end := lines.end()) == at:
            raise _malformed("a header must be a single line like Name: value")
        self._framing_bytes += end - at
        self._check(data[at:end])
        if lines[1]:
            self._end_head()
        return end

    def _parse_chunks(self, data: bytes, at: int) -> int:
        """Take all whole chunks in one loop, since there can be tens of thousands."""
        if not (line := _match_chunk_line(data, at)):
            raise _malformed("a chunk must begin with its size in hexadecimal, and CR LF")
        pieces = []
        while line is not None:
            at = line.end()
            size = int(line[1] or b"0", 16)
            if not size or data[at + size : at + size + 2] != b"\r\n":
                self._next = _Next.CHUNK_END if size else _Next.TRAILER
                self._content_bytes = size
                break
            pieces.append(data[at : at + size])
            at += size + 2
            line = _match_chunk_line(data, at, at + HEAD_BYTES_MAX)
        self._framing_bytes = 0
        if pieces:
            self._add_content(b"".join(pieces))
        return at

    def _parse_content(self, data: bytes, at: int) -> int:
        size = self._add_content(data[at : at + self._content_bytes])
        self._content_bytes -= size
        if self._next is _Next.REQUEST_LINE:
            self.body.missing_bytes = self._content_bytes
            self.body.is_complete = not self._content_bytes
        return at + size

    # The head

    def _begin_head(self, line: bytes) -> None:
        if not (parts := _match_request_line(line)):
            if b" HTTP/" not in line:
                raise Problem(HTTPStatus.BAD_REQUEST, NOT_HTTP)
            raise _malformed("the first line must be like GET /path HTTP/1.1, with blanks in the path written as %20")
        if parts[3] != b"1":
            raise Problem(HTTPStatus.HTTP_VERSION_NOT_SUPPORTED, "this version of HTTP isn't supported; use HTTP/1.1")
        self._method = parts[1]
        self._target = parts[2]
        self._is_current = parts[4] != b"0"  # Later minor versions are compatible (RFC 9110, 2.5).
        if self._method == b"CONNECT":
            raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, "this is not a proxy", {"Allow": _METHODS})
        self._next = _Next.HEADER
        self._parser = httptools.HttpRequestParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True, lenient_transfer_encoding=True)
        self._check(b"%b %b HTTP/1.%d\r\n" % (self._method, self._target, self._is_current))

    def _check(self, lines: bytes) -> None:
        try:
            self._parser.feed_data(lines)
        except httptools.HttpParserUpgrade:
            pass  # Java's client offers HTTP/2. Answering as usual declines the offer.
        except httptools.HttpParserInvalidMethodError:
            raise Problem(HTTPStatus.NOT_IMPLEMENTED, f"the method is unknown; the methods are {_METHODS}") from None
        except httptools.HttpParserError as error:
            raise _malformed(str(error)) from None

    def on_header(self, name: bytes, value: bytes) -> None:
        """See httptools."""
        self._fields.append((name, value))

    def _end_head(self) -> None:
        """Check and queue the request."""
        headers, repeated = _headers_of(self._fields)
        is_current = self._is_current
        if not _is_host(headers["host"]) if "host" in headers else is_current:  # RFC 9112, 3.2
            raise Problem(HTTPStatus.BAD_REQUEST, "a request needs exactly one Host: header, with a valid host")
        if is_chunked := "transfer-encoding" in headers:
            if not is_current:  # RFC 9112, 6.1
                raise Problem(HTTPStatus.BAD_REQUEST, "HTTP/1.0 has no Transfer-Encoding")
            if "content-length" in headers:
                raise _malformed("a request can't have both Transfer-Encoding and Content-Length")
            if headers["transfer-encoding"].lower() != "chunked":
                raise Problem(HTTPStatus.NOT_IMPLEMENTED, "the only supported Transfer-Encoding is chunked")
        size = self._content_bytes = _content_length(headers["content-length"]) if "content-length" in headers else 0
        awaits_continue = "expect" in headers and is_current and headers["expect"].lower() == "100-continue"
        self.body = Body(size, awaits_continue, not (size or is_chunked))
        path, _, query = self._target.partition(b"?")
        if not path.startswith(b"/"):  # Servers have to accept what clients send to proxies (RFC 9112, 3.2).
            host, _, rest = path.partition(b"://")[2].partition(b"/")
            path = b"/" + rest
            if host:  # This host overrides the header.
                headers["host"] = host.decode("latin-1")
        options = headers["connection"].lower().replace(",", " ").split() if "connection" in headers else []
        method = self._method.decode()
        keeps_alive = "close" not in options and (is_current or "keep-alive" in options)
        self.requests.append(Head(method, path, query, headers, repeated, is_current, keeps_alive, self.body))
        self.is_in_head = False
        self._framing_bytes = 0
        self._fields = []
        self._next = _Next.CHUNK_SIZE if is_chunked else _Next.REQUEST_LINE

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
            self._fields.append((field[1], field[2]))
        elif line == b"\r\n":
            self.body.trailers.update(_headers_of(self._fields)[0])
            self.body.is_complete = True
            self._next = _Next.REQUEST_LINE
            self._framing_bytes = 0
            self._fields = []
        else:
            raise _malformed("the last chunk must be followed by any trailers and an empty line, each with CR LF")


def _malformed(why: str) -> Problem:
    return Problem(HTTPStatus.BAD_REQUEST, f"malformed HTTP: {why}")


def _content_length(text: str) -> int:
    try:
        return int(text.lstrip("0") or text[:1])  # Python refuses thousands of digits, even zeros.
    except ValueError:
        raise _malformed("Content-Length must be one number") from None


def _headers_of(fields: list[tuple[bytes, bytes]]) -> tuple[dict[str, str], frozenset[str]]:
    """Return the values by name, and the names that are repeated."""
    headers = {_name_of(name): value.decode("latin-1").rstrip(" \t") for name, value in fields}
    if len(headers) == len(fields):
        return headers, frozenset()
    values: dict[str, list[str]] = {name: [] for name in headers}
    for name, value in fields:
        values[_name_of(name)].append(value.decode("latin-1").rstrip(" \t"))
    joined = {name: (";" if name == "cookie" else ",").join(each) for name, each in values.items()}
    return joined, frozenset(name for name, each in values.items() if len(each) > 1)


@lru_cache(maxsize=64)
def _name_of(sent: bytes) -> str:
    return sent.decode("latin-1").lower()
