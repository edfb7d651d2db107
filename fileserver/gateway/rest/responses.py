"""Responses that consist of content or JSON."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Final

from fileserver.client.session import Download
from fileserver.gateway.http import content_types
from fileserver.gateway.http.messages import Response
from fileserver.gateway.rest import encodings
from fileserver.gateway.upstreams import content_of
from fileserver.host.http.responses import http_date
from fileserver.model.files import MICROSECONDS, Attributes

_to_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def json_response(content: object, caching: str, media_type: str = "application/json") -> Response:
    """Return a successful response. ``caching`` is its ``Cache-Control``."""
    return Response(HTTPStatus.OK, {"Cache-Control": caching, "Content-Type": media_type}, _to_json(content).encode())


def headers_of(version: int, expires_in: int = 0, modified_us: int = 0) -> dict[str, str]:
    """Return the headers that describe a file."""
    headers = {"ETag": f'"{version}"', "Cache-Control": "no-cache", "Accept-Ranges": "bytes"}
    if modified_us:
        headers["Last-Modified"] = http_date(modified_us // MICROSECONDS)
    if expires_in:
        headers["Expires-In"] = str(expires_in)
    return headers


def add_type(headers: dict[str, str], beginning: bytes, attributes: Attributes = ()) -> dict[str, str]:
    """Add the headers for the type and encoding of content that begins like this, and return all of them."""
    headers["Content-Type"] = media_type = content_types.type_of(beginning[: content_types.BEGINNING_BYTES], attributes)
    if media_type.startswith(content_types.DOWNLOADED):
        headers["Content-Disposition"] = "attachment"
    if attributes:
        encodings.add_header(headers, attributes)
    return headers


async def content_response(download: Download, headers: dict[str, str], attributes: Attributes = ()) -> Response:
    """Return a response with the content of a download. Unless the headers have its type, add that."""
    beginning = await download.read()
    while download.streamed_bytes and len(beginning) < content_types.BEGINNING_BYTES:
        beginning += await download.read()
    if "Content-Type" not in headers:
        add_type(headers, beginning, attributes)
    headers["Content-Length"] = str(len(beginning) + download.streamed_bytes)
    return Response(HTTPStatus.OK, headers, content_of(download, beginning))
