"""``/set``, ``/get`` and ``/delete``: files for people who type into a browser's address bar."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway.http import content_types
from fileserver.gateway.line_client import LineConnection
from fileserver.gateway.rest import kept_attributes
from fileserver.gateway.rest.arguments import author, checked_name, parameters
from fileserver.gateway.rest.content_responses import content_response
from fileserver.gateway.rest.files import delete_file, existing_file, look
from fileserver.gateway.rest.problems import Problem
from fileserver.model.answers import Contents
from fileserver.model.commands import Cas, Write
from fileserver.model.queries import Read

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
    before = await look(request, server, name)
    attributes = kept_attributes.after_replacing(name, before.attributes, (), request.headers)
    if before.required is None:
        await server.change(Write(name, given["val"], 0, attributes))
    else:
        with existing_file():
            await server.change(Cas(name, given["val"], before.required, 0, attributes))
    return Response("set value", headers=_HEADERS, media_type="text/plain")


async def get_value(request: Request, server: LineConnection) -> Response:
    """Return the content of a file."""
    file = (await server.ask(Read(_key(parameters(request, "key"))), Contents)).file
    return await content_response(server, file.content, file.size, {**_HEADERS}, content_types.TEXT)


async def delete_value(request: Request, server: LineConnection) -> Response:
    """Delete a file."""
    await delete_file(request, server, _key(parameters(request, "key")))
    return Response("deleted", headers=_HEADERS, media_type="text/plain")
