"""``/set``, ``/get`` and ``/delete``: files for people who type into a browser's address bar."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.client.session import expect
from fileserver.gateway.http import content_types
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import attribute_headers, encodings
from fileserver.gateway.rest.arguments import FOLDER_WITH_CONTENT, author, checked_name, exptime, parameters
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome
from fileserver.gateway.rest.responses import content_response
from fileserver.gateway.rest.routes.files import existing_file, look, prepare_deletion
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem, problem_with
from fileserver.model.answers import Excerpt
from fileserver.model.commands import Cas, Write
from fileserver.model.errors import Reason
from fileserver.model.files import VERSION_MAX
from fileserver.model.queries import ReadRange

_HEADERS: Final = {"Cache-Control": "no-store", "Content-Type": content_types.TEXT}


def _key(given: Mapping[str, bytes]) -> bytes:
    if not given.get("key"):
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter key is missing")
    return checked_name(given["key"])


async def set_value(request: Request, upstream: Upstream, size_max: int) -> Response:
    """Write a file."""
    given = parameters(request, "key", "val")
    name = _key(given)
    if "val" not in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter val is missing")
    if given["val"] and name.endswith(b"/"):
        raise Problem(HTTPStatus.BAD_REQUEST, FOLDER_WITH_CONTENT)
    if len(given["val"]) > size_max:  # The server would close the connection, which other requests share.
        raise problem_with(HTTPStatus.BAD_REQUEST, Reason.CONTENT_TOO_LARGE, size_max)
    seconds = exptime(request, given) or 0
    upstream.author = author(request)
    old, required = await look(request, upstream, name)
    attributes = attribute_headers.after_replacing(name, old.attributes, (), request.headers)
    response = Response(HTTPStatus.OK, {**_HEADERS}, b"set value")
    announce(upstream, Outcome.fixed(response))
    if required is None:
        await upstream.change(Write(name, given["val"], seconds, attributes))
    else:
        with existing_file():
            await upstream.change(Cas(name, given["val"], required, seconds, attributes))
    return response


async def get_value(request: Request, upstream: Upstream) -> Response:
    """Return the content of a file."""
    name = _key(parameters(request, "key"))
    download = await upstream.download(ReadRange(name, 0, VERSION_MAX, None, with_details=True))
    headers = {**_HEADERS}
    encodings.add_header(headers, expect(Excerpt, download.item).file.attributes)
    return await content_response(download, headers)


async def delete_value(request: Request, upstream: Upstream) -> Response:
    """Delete a file."""
    command, _ = await prepare_deletion(request, upstream, _key(parameters(request, "key")))
    response = Response(HTTPStatus.OK, {**_HEADERS}, b"deleted")
    announce(upstream, Outcome.fixed(response))
    await upstream.change(command)
    return response
