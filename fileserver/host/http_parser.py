"""Parses the HTTP/1.1 requests of one connection with httptools, without I/O and in bounded memory."""

from __future__ import annotations

import re
from collections import deque
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple

import attrs
import httptools

from fileserver.host.problems import Problem

HEAD_BYTES_MAX: Final = 64 * 1024
"""The size of a request without its body. Proxies with their own sign-in add large cookies and headers."""
NOT_HTTP = "this port speaks HTTP; the line protocol is on the client port, 8080 unless configured otherwise"
_METHODS: Final = "GET, HEAD, PUT, POST, PATCH, DELETE, MOVE, COPY, OPTIONS"
_SLICE_BYTES: Final = 16 * 1024
"""How much to parse at once, unless it is known to be content. This bounds the pipelined requests in memory."""
_match_bare_line: Final = re.compile(rb"[\r\n]*+[^\r\n]++(?=\n)").match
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


class RequestParser:
    """Feed it bytes, and take `requests`. It stays at most one slice ahead of the second request."""

    def __init__(self) -> None:
        self.requests: Final[deque[Head]] = deque()
        """The unanswered requests. Call `feed` again after removing one."""
        self.failure: Problem | None = None
        """Why nothing more is parsed. This is the answer that follows those to the complete requests."""
        self.unparsed = b""
        self.is_in_head = False
        self.body = Body(is_complete=True)
        """The body of the newest request."""
        self._parser = self._new_parser()
        self._is_first = True
        self._framing_bytes = 0  # Parsed since the last head or piece of content.
        self._target = b""
        self._fields: list[tuple[bytes, bytes]] = []

    def feed(self, data: bytes = b"") -> None:
        """Parse what has arrived, as far as there is room."""
        if self.failure:
            return None
        self.unparsed += data
        while self.unparsed and len(self.requests) < 2:
            size = self.body.missing_bytes or min(_SLICE_BYTES, HEAD_BYTES_MAX - self._framing_bytes)
            data, self.unparsed = self.unparsed[:size], self.unparsed[size:]
            self._framing_bytes += len(data)
            if self._is_first and _is_other_protocol(data):
                return self._refuse(HTTPStatus.BAD_REQUEST, NOT_HTTP)
            self._is_first = False
            if self.body.is_complete and not self._fields and (line := _match_bare_line(data)):
                data = b"%b\r%b" % (line[0], data[line.end() :])  # The parser's leniency covers only the other lines.
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                self._decline_upgrade(data[upgrade.args[0] :])
            except httptools.HttpParserInvalidMethodError:
                if b" HTTP/" not in data:
                    self._refuse(HTTPStatus.BAD_REQUEST, NOT_HTTP)
                self.stop(Problem(HTTPStatus.METHOD_NOT_ALLOWED, "the method is unknown", {"Allow": _METHODS}))
            except httptools.HttpParserError as error:
                self._refuse(HTTPStatus.BAD_REQUEST, f"malformed HTTP: {error}")
            if self._framing_bytes >= HEAD_BYTES_MAX:
                why = f"the request's line and headers are too long; the limit is {HEAD_BYTES_MAX} bytes"
                self._refuse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, why)
        return None

    def stop(self, problem: Problem) -> None:
        """Parse nothing more. The first reason counts."""
        self.failure, self.unparsed = self.failure or problem, b""

    def _refuse(self, status: HTTPStatus, why: str) -> None:
        self.stop(Problem(status, why))

    def _new_parser(self) -> httptools.HttpRequestParser:
        parser = httptools.HttpRequestParser(self)
        parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # Lines that are typed into nc end in LF.
        return parser

    def _decline_upgrade(self, rest: bytes) -> None:
        """Parse the head again without ``Upgrade``, which makes the parser skip the body. Java's client sends it."""
        method, version = self._parser.get_method(), self._parser.get_http_version().encode()
        if method == b"CONNECT":
            self._refuse(HTTPStatus.METHOD_NOT_ALLOWED, "this is not a proxy")
        elif not self.failure:
            fields = b"".join(b"%b: %b\r\n" % field for field in self._fields if field[0].lower() != b"upgrade")
            self.unparsed = b"%b %b HTTP/%b\r\n%b\r\n%b%b" % (
                method,
                self._target,
                version,
                fields,
                rest,
                self.unparsed,
            )
            self._parser, self._framing_bytes = self._new_parser(), 0

    def on_message_begin(self) -> None:
        """See httptools."""
        self.is_in_head, self._target, self._fields = True, b"", []

    def on_url(self, piece: bytes) -> None:
        """See httptools."""
        self._target += piece

    def on_header(self, name: bytes, value: bytes) -> None:
        """See httptools."""
        self._fields.append((name, value))

    def on_headers_complete(self) -> None:
        """Check and queue the request."""
        parser = self._parser
        if parser.should_upgrade() or self.failure:
            return None
        (headers, repeated), is_current = _headers_of(self._fields), parser.get_http_version() == "1.1"
        if not _is_host(headers["host"]) if "host" in headers else is_current:  # RFC 9112, 3.2
            return self._refuse(HTTPStatus.BAD_REQUEST, "a request needs exactly one Host: header, with a valid host")
        if "transfer-encoding" in headers:
            if not is_current:  # RFC 9112, 6.1
                return self._refuse(HTTPStatus.BAD_REQUEST, "HTTP/1.0 has no Transfer-Encoding")
            if headers["transfer-encoding"].lower() != "chunked":
                return self._refuse(HTTPStatus.NOT_IMPLEMENTED, "the only supported Transfer-Encoding is chunked")
            # A proxy might see other chunks than we do in a body with bare line feeds, and so miss a request.
            parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=False)
        awaits_continue = "expect" in headers and is_current and headers["expect"].lower() == "100-continue"
        self.body = Body(int(headers.get("content-length", "").lstrip("0") or 0), awaits_continue)
        path, _, query = self._target.partition(b"?")
        if not path.startswith(b"/"):  # Servers have to accept what clients send to proxies (RFC 9112, 3.2).
            host, _, rest = path.partition(b"://")[2].partition(b"/")
            path = b"/" + rest
            if host:  # This host overrides the header.
                headers["host"] = host.decode("latin-1")
        method, keeps_alive = parser.get_method().decode(), parser.should_keep_alive()
        self.requests.append(Head(method, path, query, headers, repeated, is_current, keeps_alive, self.body))
        self.is_in_head, self._framing_bytes, self._fields = False, 0, []  # Any further fields are trailers.
        return None

    def on_body(self, piece: bytes) -> None:
        """See httptools."""
        body = self.body
        if self.failure:
            return
        self._framing_bytes = 0
        if body.missing_bytes:
            body.missing_bytes -= len(piece)
        body.size_bytes += len(piece)
        if body.pieces and len(body.pieces[-1]) + len(piece) <= _SLICE_BYTES:
            body.pieces[-1] += piece  # Tiny chunks would take many times their size. Large ones aren't copied.
        else:
            body.pieces.append(piece)

    def on_message_complete(self) -> None:
        """See httptools."""
        if self._fields and not self.is_in_head:
            self.body.trailers.update(_headers_of(self._fields)[0])
        self.body.is_complete = True


def _is_other_protocol(beginning: bytes) -> bool:
    """Return whether the first line isn't HTTP. The parser would wait for the headers of ``GET name``."""
    line, line_end, _ = beginning.lstrip(b"\r\n").partition(b"\n")
    return bool(line_end) and b" HTTP/" not in line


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
