"""Turns what callers pass into the fields of requests, and explains a wrong type in one line."""

from __future__ import annotations

import operator
import re
from collections.abc import Iterable
from typing import TypeAlias

from fileserver.client.errors import BadRequestError
from fileserver.config import Address
from fileserver.model.names import is_forbidden

ServerList: TypeAlias = str | Address | Iterable[str | Address]
"""Text can list several addresses, separated by commas or spaces."""
Content: TypeAlias = bytes | bytearray | memoryview | str

_NAME_BYTES_MAX = 250
CLIENT_BYTES_MAX = 64
_breaks_the_line = re.compile(rb"[\x00-\x20\x7f]").search


def parse_servers(servers: ServerList) -> tuple[Address, ...]:
    """Return the addresses. Raises ValueError if there are none, or if one is malformed."""
    if isinstance(servers, str | bytes | Address) or not isinstance(servers, Iterable):
        servers = [servers]
    addresses = tuple(address for each in servers for address in _addresses(each))
    if not addresses:
        raise ValueError("a client needs at least one server")
    return addresses


def _addresses(server: str | Address) -> Iterable[Address]:
    if isinstance(server, Address):
        return [server]
    if not isinstance(server, str):
        raise TypeError(f"a server must be given as 'host:port' or as an Address, not as {server!r}")
    return map(Address.parse, server.replace(",", " ").split())


def check_timeout(seconds: float) -> float:
    """Return the timeout if it is a number; ``math.inf`` is one."""
    try:
        is_valid = seconds >= 0
    except TypeError:
        raise TypeError(f"timeout_seconds must be a number, not {seconds!r}") from None
    if not is_valid:
        raise ValueError(f"timeout_seconds can't be {seconds!r}")
    return seconds


def encode_name(name: bytes | str) -> bytes:
    """Encode a name. Only what would break the request line is refused here; the server checks the rest."""
    if not isinstance(name, str | bytes | bytearray | memoryview):
        raise TypeError(f"a name must be str or bytes, not {type(name).__name__}")
    try:
        encoded = name.encode() if isinstance(name, str) else bytes(name)
    except UnicodeEncodeError:
        raise BadRequestError(f"a name must be valid UTF-8: {name!a}") from None
    if not 1 <= len(encoded) <= _NAME_BYTES_MAX:
        raise BadRequestError(f"a name must have 1 to {_NAME_BYTES_MAX} bytes, not {len(encoded)}")
    if _breaks_the_line(encoded):
        raise BadRequestError(f"a name can't have white space or control characters: {encoded!r}")
    return encoded


def encode_client(name: bytes | str) -> bytes:
    """Encode the name of a client. It is checked here, because it is sent together with the first change."""
    encoded = encode_name(name)
    if len(encoded) > CLIENT_BYTES_MAX or any(map(is_forbidden, encoded.decode("utf-8", "surrogateescape"))):
        raise BadRequestError(f"a client's name must have 1 to {CLIENT_BYTES_MAX} bytes of printable UTF-8: {name!r}")
    return encoded


def encode_content(content: Content) -> bytes:
    """Encode text as UTF-8. What could change while it is being sent, such as a bytearray, is copied."""
    if isinstance(content, bytes):
        return content
    if isinstance(content, str):
        return content.encode()
    try:
        return memoryview(content).tobytes()
    except TypeError:
        raise TypeError(f"content must be str or bytes, not {type(content).__name__}") from None


def encode_version(version: int) -> bytes:
    """Encode a version."""
    return _whole_number("the version", version)


def encode_seconds(seconds: int) -> bytes:
    """Encode the time until a file expires. Rounded down, half a second would be 0, which means never."""
    return _whole_number("expires_in_seconds", seconds)


def _whole_number(meaning: str, number: int) -> bytes:
    try:
        return b"%d" % operator.index(number)
    except TypeError:
        raise TypeError(f"{meaning} must be a whole number, not {number!r}") from None
