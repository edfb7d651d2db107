"""``PUT /files/<path>?lock``: the predecessor of ``/locks``, which ignores the queue."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import VersionError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import bodies
from fileserver.gateway.rest.arguments import author, expires_in
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import Cas
from fileserver.model.files import Name
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock

_UNSUITABLE_HEADERS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since", "File-Mode", "Keep-Attributes")


async def acquire(
    request: Request, upstream: Upstream, name: Name, given: Mapping[str, bytes], size_max: int
) -> Response:
    """Take a lock if it is free. The body tells others who holds it, and defaults to the client's name."""
    _refuse_misuse(request, name, given)
    seconds = expires_in(request, given)
    if not seconds:
        raise Problem(HTTPStatus.BAD_REQUEST, "a lock needs Expires-In: the seconds of its lease, 1 or more")
    upstream.author = holder = author(request)
    body = await bodies.receive(request, min(size_max, bodies.SMALL_BYTES_MAX))
    command = Cas(name, body.content or holder.name[:size_max], 0, seconds, (LOCK_MARK,))
    outcome = announce(upstream, Outcome(Shape.VERSION, HTTPStatus.CREATED))
    try:
        return outcome.response(await upstream.change(command))
    except VersionError as error:
        details = await upstream.lookup(name)
        if details is None or is_lock(details.file):
            why = "the lock is held; try again once it is released or has expired"
        else:
            why = "this isn't a lock but an ordinary file; use another path"
        raise Problem(HTTPStatus.PRECONDITION_FAILED, why, {"ETag": f'"{error.version}"'}) from None


def _refuse_misuse(request: Request, name: Name, given: Mapping[str, bytes]) -> None:
    if given["lock"] not in (b"", b"true"):
        raise Problem(HTTPStatus.BAD_REQUEST, "lock is only true or false; send ?lock, and the seconds in Expires-In")
    if name.endswith(b"/"):
        raise Problem(HTTPStatus.BAD_REQUEST, "a lock is a file, so its path can't end in a slash")
    for header in _UNSUITABLE_HEADERS:
        value = request.headers.get(header.lower())
        if value is not None and (header, value) != ("If-None-Match", "*"):
            why = f"?lock only takes a free lock, so leave out {header}; PATCH with If-Match renews one"
            raise Problem(HTTPStatus.BAD_REQUEST, why)
