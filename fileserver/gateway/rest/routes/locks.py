"""``/locks/<path>``: the lock of the Python client and ``bin/fs lock``.

Everything that safety depends on is required, and no failure reveals a version that could be mistaken for a token.
"""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import bodies
from fileserver.gateway.rest.arguments import author, expires_in, file_and_parameters, number
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.lock_attempt import ACQUIRED, Lines, LockAttempt
from fileserver.gateway.rest.lock_saved_places import LONG_WAIT_SECONDS, SavedPlaces
from fileserver.gateway.rest.outcomes import Outcome
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import Cas, Delete, TouchVersion
from fileserver.model.files import Name
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock

WAIT_SECONDS_MAX: Final = 60
_UNSUITABLE_HEADERS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since", "File-Mode", "Keep-Attributes")
_LOST: Final = "nothing was changed: this token doesn't hold the lock, which may have expired or been released"


async def acquire(
    request: Request, upstream: Upstream, lines: Lines, saved_places: SavedPlaces, size_max: int
) -> Response:
    """Answer a POST. The body tells others who holds the lock, and defaults to the client's name."""
    name, given = _lock_and_parameters(request, "expires_in", "wait")
    lease_seconds = _lease_seconds(request, given)
    wait_seconds = number(given, "wait") if "wait" in given else 0
    if wait_seconds is None or wait_seconds > WAIT_SECONDS_MAX:
        why = f"wait must be 0 to {WAIT_SECONDS_MAX} seconds; to wait longer, send another request"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    upstream.author = holder = author(request)
    body = await bodies.receive(request, min(size_max, bodies.SMALL_BYTES_MAX))
    creation = Cas(name, body.content or holder.name[:size_max], 0, lease_seconds, (LOCK_MARK,))
    # Only the body tells the clients on one machine apart.
    keeps_place = bool(body.content) and wait_seconds >= LONG_WAIT_SECONDS
    attempt = LockAttempt(request, upstream, lines, saved_places if keeps_place else None, creation)
    token = await attempt.acquire(wait_seconds)
    if token is None:
        why = "the lock is held, or others are ahead in its queue; try again, and use wait to queue for it"
        raise Problem(HTTPStatus.CONFLICT, why)
    return ACQUIRED.response(token)


async def renew(request: Request, upstream: Upstream) -> Response:
    """Answer a PATCH."""
    name, given = _lock_and_parameters(request, "token", "expires_in")
    return await _change_as_holder(request, upstream, TouchVersion(name, _lease_seconds(request, given), _token(given)))


async def release(request: Request, upstream: Upstream) -> Response:
    """Answer a DELETE."""
    name, given = _lock_and_parameters(request, "token")
    return await _change_as_holder(request, upstream, Delete(name, _token(given)))


async def _change_as_holder(request: Request, upstream: Upstream, command: TouchVersion | Delete) -> Response:
    upstream.author = author(request)
    details = await upstream.lookup(command.name)
    if details is None or details.file.version != command.if_version or not is_lock(details.file):
        raise Problem(HTTPStatus.CONFLICT, _LOST)
    outcome = announce(upstream, Outcome.fixed(Response(HTTPStatus.NO_CONTENT)))
    try:
        return outcome.response(await upstream.change(command))
    except (NoSuchFileError, VersionError):
        raise Problem(HTTPStatus.CONFLICT, _LOST) from None


def _lock_and_parameters(request: Request, *known: str) -> tuple[Name, Mapping[str, bytes]]:
    name, given = file_and_parameters(request, *known, route=b"/locks/")
    if name.endswith(b"/"):
        raise Problem(HTTPStatus.BAD_REQUEST, "a lock is a file, so its path can't end in a slash")
    for header in _UNSUITABLE_HEADERS:
        if header.lower() in request.headers:
            raise Problem(HTTPStatus.BAD_REQUEST, f"{header} doesn't apply to locks; leave it out")
    return name, given


def _lease_seconds(request: Request, given: Mapping[str, bytes]) -> int:
    seconds = expires_in(request, given)
    if not seconds:
        raise Problem(HTTPStatus.BAD_REQUEST, "the URL needs expires_in: the length of the lease, at least one second")
    return seconds


def _token(given: Mapping[str, bytes]) -> int:
    token = number(given, "token")
    if not token:
        raise Problem(HTTPStatus.BAD_REQUEST, "the URL needs token: the positive number that the lock's POST returned")
    return token
