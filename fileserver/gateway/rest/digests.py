"""The checksums that a client of the HTTP port can send with content: those of RFC 1864, 3230 and 9530."""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Final

from fileserver.gateway.http.messages import Request
from fileserver.host.http.errors import Problem

_HEADERS: Final = ("content-digest", "repr-digest", "digest")
_ALGORITHMS: Final = {"md5": "md5", "sha": "sha1", "sha-256": "sha256", "sha-512": "sha512"}


class CorruptContent(Problem):
    """The content that has arrived isn't what the client meant to send."""


def verified(content: AsyncIterator[bytes], request: Request) -> AsyncIterator[bytes]:
    """Return content that raises Problem in place of its end unless it matches the headers. Raises Problem."""
    headers = request.headers
    if any(name in headers.get("trailer", "").lower() for name in ("content-md5", *_HEADERS)):
        raise Problem(HTTPStatus.BAD_REQUEST, "a checksum in a trailer can't be verified; send it in a header")
    stated = [("md5", value) for value in _members(headers, "content-md5")]
    for header in _HEADERS:
        members = [each.partition("=") for each in _members(headers, header)]
        values = [(name.lower(), value.partition(";")[0].strip(":")) for name, _, value in members]
        known = [(name, value) for name, value in values if name in _ALGORITHMS]
        if members and not known:
            raise Problem(HTTPStatus.BAD_REQUEST, f"{header} must have one of the algorithms {', '.join(_ALGORITHMS)}")
        stated += known
    return _hashed(content, stated) if stated else content


async def verify(body: bytes, request: Request) -> None:
    """Raise Problem if a request has the checksum of something else than its body, such as the source of a copy."""

    async def pieces() -> AsyncIterator[bytes]:
        yield body

    if not request.headers.keys().isdisjoint(("content-md5", *_HEADERS)):
        async for _ in verified(pieces(), request):
            pass


def _members(headers: Mapping[str, str], name: str) -> list[str]:
    return [each.strip() for each in headers[name].split(",")] if name in headers else []


async def _hashed(content: AsyncIterator[bytes], stated: list[tuple[str, str]]) -> AsyncIterator[bytes]:
    hashes = {name: hashlib.new(_ALGORITHMS[name], usedforsecurity=False) for name, _ in stated}
    async for piece in content:
        for each in hashes.values():
            each.update(piece)
        yield piece
    for name, value in stated:
        if (actual := b64encode(hashes[name].digest()).decode()) != value:
            why = f"nothing was changed: the content's {name} is {actual}, not {value}"
            raise CorruptContent(HTTPStatus.BAD_REQUEST, why)
