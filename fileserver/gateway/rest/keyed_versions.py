"""Idempotency keys for the requests that can take several changes: purges, and reverts of folders."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from fileserver.client.errors import BadRequestError, GoneError, NoSuchFileError, VersionError
from fileserver.client.history.mount_locks import patiently
from fileserver.client.history.purging import purge_fully
from fileserver.client.session import Reply, expect
from fileserver.gateway.http.messages import Response
from fileserver.gateway.rest.idempotency import KeyedUpstream, Repetition, UnsupportedKey, announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.rest.undo_session import UndoSession
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import ANY_VERSION, CheckUnlocked, Proposal, Purge
from fileserver.model.errors import Reason
from fileserver.model.queries import Info
from fileserver.protocol.requests import Request

PURGED: Final = Outcome(Shape.VERSION_COUNT, HTTPStatus.NO_CONTENT)
_TOO_LARGE: Final = "this revert needs several transactions; revert smaller folders, or leave out the key"


class Rehearsal(UndoSession):
    """A session that holds back its one change. So a revert's response is known before anything is changed."""

    def __init__(self, upstream: Upstream) -> None:
        super().__init__(upstream)
        self.proposal: Proposal | None = None

    async def call(self, request: Request, /) -> Reply:
        """See `AnySession.call`."""
        if type(request) is not Proposal:
            return await super().call(request)
        if all(type(command) is CheckUnlocked for command in request.commands):
            return 0  # The change itself has these checks too.
        if self.proposal is not None:
            raise UnsupportedKey(_TOO_LARGE)
        self.proposal = request
        return 0


async def revert_folder(upstream: Upstream, proposal: Proposal, result: dict[str, object]) -> int:
    """Make the change that a `Rehearsal` has held back, and return its result."""
    if proposal.is_transaction:
        outcome = Outcome.fixed(json_response(result, "no-store"))
    else:
        outcome = Outcome(Shape.FOLDER_REVERTED, HTTPStatus.OK, result)
    announce(upstream, outcome)
    try:
        return expect(int, await patiently(upstream, lambda: upstream.call(proposal)))
    except (NoSuchFileError, VersionError):
        why = "nothing was changed: another client has just changed the folder; try again"
        raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, {"Retry-After": "1"}) from None
    except BadRequestError as error:
        if error.reason is Reason.TOO_MUCH_WORK:
            raise UnsupportedKey(_TOO_LARGE) from None
        raise


async def purge(upstream: KeyedUpstream, command: Purge) -> Response:
    """Purge in steps that each have a receipt. A repetition skips those that are done, and finishes the rest."""
    if command.version != ANY_VERSION:
        return await _purge_one(upstream, command)

    async def take_step(step: Purge) -> Reply:
        if upstream.has_receipt:
            upstream.next_step()
        try:
            return await upstream.change(step)
        except Repetition as repetition:
            if repetition.outcome != PURGED:  # The first attempt was refused at this step.
                raise
            return repetition.result

    announce(upstream, PURGED)
    return PURGED.response(await purge_fully(command, upstream.call, take_step))


async def _purge_one(upstream: KeyedUpstream, command: Purge) -> Response:
    """Purge a version. The store doesn't count one that only the history has, and a tombstone can't be read."""
    try:
        await upstream.call(Info(command.name, version=command.version))
        outcome = Outcome.fixed(PURGED.response(1))
    except (GoneError, NoSuchFileError):
        outcome = Outcome(Shape.TOMBSTONE_PURGED, HTTPStatus.NO_CONTENT)
    announce(upstream, outcome)
    return outcome.response(await upstream.change(command))
