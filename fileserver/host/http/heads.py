"""Turns a request line and its headers into a `Head`, and determines how the body is framed.

httptools checks the syntax. It gets only whole lines, from :mod:`fileserver.host.http.parser`, and never sees a body.
"""

from __future__ import annotations

import re
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple

import attrs
import httptools

from fileserver.host.http.errors import Problem

NOT_HTTP = "this port speaks HTTP; the line protocol is on the client port, 8080 unless configured otherwise"
_METHODS: Final = "GET, HEAD, PUT, POST, PATCH, DELETE, MOVE, COPY, OPTIONS"
TOKEN: Final = rb"[-\w!#$%&'*+.^`|~]++"
# Lines that are typed into nc end in a bare line feed.
_match_request_line: Final = re.compile(
    rb"(?P<method>%b) ++(?P<target>\S++) ++HTTP/(?P<major>\d)\.(?P<minor>\d)\r?\n" % TOKEN
).match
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
    """The total size of `pieces`."""
    taken_bytes: int = 0
    """How much the API has received already."""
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
    is_http_1_1: bool
    """Whether the client speaks HTTP/1.1, and not 1.0."""
    keeps_alive: bool
    body: Body


class HeadParser:
    """Parses one head after another: call `begin`, `feed` and `finish` for each. All three raise Problem."""

    _parser: httptools.HttpRequestParser

    def __init__(self) -> None:
        self._method = b""
        self._target = b""
        self._is_http_1_1 = True
        self._fields: list[tuple[bytes, bytes]] = []

    @property
    def field_count(self) -> int:
        """How many headers of an unfinished head have arrived."""
        return len(self._fields)

    def begin(self, line: bytes) -> None:
        """Parse the request line."""
        parts = _match_request_line(line)
        if parts is None:
            if b" HTTP/" not in line:
                raise Problem(HTTPStatus.BAD_REQUEST, NOT_HTTP)
            raise malformed("the first line must be like GET /path HTTP/1.1, with blanks in the path written as %20")
        if parts["major"] != b"1":
            raise Problem(HTTPStatus.HTTP_VERSION_NOT_SUPPORTED, "this version of HTTP isn't supported; use HTTP/1.1")
        self._method = parts["method"]
        self._target = parts["target"]
        self._is_http_1_1 = parts["minor"] != b"0"  # Later minor versions are compatible (RFC 9110, 2.5).
        if self._method == b"CONNECT":
            raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, "this is not a proxy", {"Allow": _METHODS})
        # The previous parser may still be waiting for a body, so each head needs a new one.
        self._parser = httptools.HttpRequestParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True, lenient_transfer_encoding=True)
        version = b"1.1" if self._is_http_1_1 else b"1.0"
        self.feed(b"%b %b HTTP/%b\r\n" % (self._method, self._target, version))

    def feed(self, lines: bytes) -> None:
        """Parse one or more whole lines."""
        try:
            self._parser.feed_data(lines)
        except httptools.HttpParserUpgrade:
            pass  # Java's client offers HTTP/2. Answering as usual declines the offer.
        except httptools.HttpParserInvalidMethodError:
            raise Problem(HTTPStatus.NOT_IMPLEMENTED, f"the method is unknown; the methods are {_METHODS}") from None
        except httptools.HttpParserError as error:
            raise malformed(str(error)) from None

    def on_header(self, name: bytes, value: bytes) -> None:
        """See httptools."""
        self._fields.append((name, value))

    def finish(self) -> Head:
        """Validate and return the head, after its empty line has been fed."""
        headers, repeated = headers_of(self._fields)
        self._fields = []
        is_http_1_1 = self._is_http_1_1

        if "host" in headers:
            is_host_valid = _is_host(headers["host"]) is not None
        else:
            is_host_valid = not is_http_1_1  # RFC 9112, 3.2
        if not is_host_valid:
            raise Problem(HTTPStatus.BAD_REQUEST, "a request needs exactly one Host: header, with a valid host")

        body = Body()
        if "transfer-encoding" in headers:
            self._check_transfer_encoding(headers)
        elif "content-length" in headers:
            body.missing_bytes = _content_length(headers["content-length"])
            body.is_complete = body.missing_bytes == 0
        else:
            body.is_complete = True
        if is_http_1_1 and "expect" in headers:
            body.awaits_continue = headers["expect"].lower() == "100-continue"

        path, _, query = self._target.partition(b"?")
        if not path.startswith(b"/"):  # Servers have to accept what clients send to proxies (RFC 9112, 3.2).
            _, _, after_scheme = path.partition(b"://")
            host, _, rest = after_scheme.partition(b"/")
            path = b"/" + rest
            if host:  # This host overrides the header.
                headers["host"] = host.decode("latin-1")

        keeps_alive = is_http_1_1
        if "connection" in headers:
            options = headers["connection"].lower().replace(",", " ").split()
            if "close" in options:
                keeps_alive = False
            elif "keep-alive" in options:
                keeps_alive = True
        return Head(self._method.decode(), path, query, headers, repeated, is_http_1_1, keeps_alive, body)

    def _check_transfer_encoding(self, headers: dict[str, str]) -> None:
        """Accept only plain chunking. If a proxy framed the body differently, a request could be smuggled in it."""
        if not self._is_http_1_1:  # RFC 9112, 6.1
            raise Problem(HTTPStatus.BAD_REQUEST, "HTTP/1.0 has no Transfer-Encoding")
        if "content-length" in headers:
            raise malformed("a request can't have both Transfer-Encoding and Content-Length")
        if headers["transfer-encoding"].lower() != "chunked":
            raise Problem(HTTPStatus.NOT_IMPLEMENTED, "the only supported Transfer-Encoding is chunked")


def malformed(why: str) -> Problem:
    """Return the problem for a syntax error."""
    return Problem(HTTPStatus.BAD_REQUEST, f"malformed HTTP: {why}")


def _content_length(text: str) -> int:
    try:
        return int(text.lstrip("0") or text[:1])  # Python refuses thousands of digits, even zeros.
    except ValueError:
        raise malformed("Content-Length must be one number") from None


def headers_of(fields: list[tuple[bytes, bytes]]) -> tuple[dict[str, str], frozenset[str]]:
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
