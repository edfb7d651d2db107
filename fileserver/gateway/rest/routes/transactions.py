"""``POST /transaction``: several changes and checks at one instant."""

from __future__ import annotations

from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import BadRequestError, DeniedError, NoSuchFileError, VersionError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.rest.arguments import author, parameters, stated_size
from fileserver.gateway.rest.digests import verified
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.problems import problem_for
from fileserver.gateway.rest.transaction_steps import body_limit, parse_steps
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import Proposal
from fileserver.model.errors import Reason

_COPIES: Final = 3
"""How many times its size a body takes while it is parsed and sent on."""


class _FailedCondition(Problem):
    """A file doesn't have the version that a step requires."""

    def __init__(self, path: str, version: int) -> None:
        self._path: Final = path
        self._version: Final = version
        state = f"has version {version}" if version else "doesn't exist"
        super().__init__(HTTPStatus.PRECONDITION_FAILED, f"nothing was changed: {self._path} {state}")

    def document(self) -> dict[str, str | int]:
        return {**super().document(), "path": self._path, "version": self._version}


async def execute(request: Request, upstream: Upstream, size_max: int) -> Response:
    """Apply all steps of a transaction, or none."""
    parameters(request)
    upstream.author = author(request)
    commands = parse_steps(await _receive(request, body_limit(size_max)), size_max)
    outcome = announce(upstream, Outcome(Shape.TRANSACTION, HTTPStatus.OK))
    try:
        return outcome.response(await upstream.call(Proposal(commands, is_transaction=True)))
    except VersionError as error:
        raise _FailedCondition(error.name, error.version) from None
    except NoSuchFileError as error:
        raise _FailedCondition(error.name, 0) from None
    except BadRequestError as error:
        if isinstance(error, DeniedError) or not error.name:
            raise
        problem = problem_for(error)
        raise Problem(problem.status, f"{error.name}: {problem.detail}", reason=problem.reason) from None


async def _receive(request: Request, bytes_max: int) -> bytearray:
    """Return the whole body. Raises Problem as soon as it is too large, or the gateway lacks the memory."""

    def check(size_bytes: int) -> None:
        if size_bytes > bytes_max:
            why = f"a transaction's JSON is limited to {bytes_max} bytes; PUT large files first, and rename them in it"
            raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why, reason=Reason.TRANSACTION_TOO_LARGE)

    async def arriving() -> AsyncIterator[bytes]:
        while piece := await request.receive():
            yield piece

    check(stated_size(request.headers))
    body = bytearray()
    async for piece in verified(arriving(), request):
        check(len(body) + len(piece))
        body += piece
        if len(body) > SMALL_BYTES_MAX:
            request.admit(_COPIES * len(body))
    return body
