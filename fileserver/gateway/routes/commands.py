"""``/set``, ``/get`` and ``/delete``: files for people who type into a browser's address bar."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway import content_types
from fileserver.gateway.arguments import author, checked_name, parameters
from fileserver.gateway.content_responses import send_content
from fileserver.gateway.line_client import LineConnection
from fileserver.gateway.problems import Problem

_HEADERS: Final = {"Cache-Control": "no-store", **content_types.HEADERS}


def _key(given: Mapping[str, bytes]) -> bytes:
    if not given.get("key"):
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter key is missing")
    return checked_name(given["key"])


async def set_value(request: Request, server: LineConnection) -> Response:
    """Write a file."""
    given = parameters(request, "key", "val")
    name = _key(given)
    if "val" not in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter val is missing")
    server.introduce(author(request))
    await server.request(b"write", name, b"%d" % len(given["val"]), content=given["val"])
    return Response("set value", headers=_HEADERS, media_type="text/plain")


async def get_value(request: Request, server: LineConnection) -> Response:
    """Return the content of a file."""
    reply = await server.request(b"read", _key(parameters(request, "key")))
    return await send_content(server, reply.size, HTTPStatus.OK, {**_HEADERS}, content_types.TEXT)


async def delete_value(request: Request, server: LineConnection) -> Response:
    """Delete a file."""
    name = _key(parameters(request, "key"))
    server.introduce(author(request))
    await server.request(b"delete", name)
    return Response("deleted", headers=_HEADERS, media_type="text/plain")
