"""``POST /files/<path>?incr=N``: atomic counters."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import GoneError, NoSuchFileError, VersionError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import FOLDER_WITH_CONTENT, author, exptime, file_and_parameters, refuse_body
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.preconditions import is_conditional_change
from fileserver.gateway.rest.routes.files import look
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem, problem_with
from fileserver.model.answers import Excerpt
from fileserver.model.commands import KEEP_EXPTIME, AddToCounter, Check
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import Reason
from fileserver.model.files import COUNTER_BYTES_MAX, COUNTER_MAX, COUNTER_MIN, Name, parse_counter
from fileserver.model.queries import ReadRange

_ATTEMPTS_MAX: Final = 100


async def increment(request: Request, upstream: Upstream) -> Response:
    """Add to a counter, and return the new number as text."""
    name, given = file_and_parameters(request, "incr", "append", "expires_in")
    if name.endswith(b"/"):
        raise Problem(HTTPStatus.BAD_REQUEST, FOLDER_WITH_CONTENT)
    await refuse_body(request, "an increment takes no content; put the amount into the URL, as in ?incr=5")
    seconds = exptime(request, given)
    if seconds is None or seconds == KEEP_EXPTIME:  # An existing counter always keeps its deadline.
        seconds = 0
    command = AddToCounter(name, _amount(given), seconds)
    upstream.author = author(request)
    if is_conditional_change(request.headers):
        return await _add_conditionally(request, upstream, command)
    outcome = announce(upstream, Outcome(Shape.COUNTED, HTTPStatus.OK))
    return outcome.response(await upstream.change(command))


def _amount(given: Mapping[str, bytes]) -> int:
    text = given["incr"] or b"1"
    amount = parse_counter(text)
    if amount is None:
        why = f"incr must be an integer from {COUNTER_MIN} to {COUNTER_MAX}; it is {text.decode(errors='replace')!r}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return amount


async def _add_conditionally(request: Request, upstream: Upstream, command: AddToCounter) -> Response:
    """Add to the version that meets the request's conditions.

    A transaction returns only a version, which may no longer be readable a moment later. So the old number is read
    first, and the transaction checks that it is still current. An attempt that loses this race changes nothing.
    """
    for _attempt in range(_ATTEMPTS_MAX):
        file, _ = await look(request, upstream, command.name)
        with suppress(VersionError, NoSuchFileError, GoneError):
            old_number = await _number_in(upstream, command.name, file.version)
            outcome = announce(upstream, Outcome(Shape.COUNTED, HTTPStatus.OK, old_number + command.amount))
            return outcome.response(await upstream.change(Check(command.name, file.version), command))
    why = "nothing was changed: other clients keep changing the counter; try again, or leave out the If- headers"
    raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, {"Retry-After": "1"})


async def _number_in(upstream: Upstream, name: Name, version: int) -> int:
    """Return the number in a version of a counter. Version 0 is a missing file, which counts as 0."""
    if version == 0:
        return 0
    excerpt = await upstream.ask(ReadRange(name, 0, COUNTER_BYTES_MAX, version, with_details=True), Excerpt)
    number = parse_counter(bytes_of(excerpt.content))
    if number is None:
        raise problem_with(HTTPStatus.BAD_REQUEST, Reason.NOT_A_COUNTER)
    return number
