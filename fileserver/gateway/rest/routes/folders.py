"""Changes of all files with a prefix."""

from __future__ import annotations

from contextlib import suppress
from http import HTTPStatus
from typing import Final

from fileserver.client.access.left_behind import Move, refuse_lost_protection
from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.client.explicit_prefixes import explicit_prefix
from fileserver.client.selection.journals import check_prefix
from fileserver.client.session import files_in
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import wait_to_list
from fileserver.gateway.rest.arguments import Prefix, author, checked_name, may_overwrite, parameters
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.preconditions import refuse_conditions
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem, problem_with
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, Delete, DeleteAll, RenameAll
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.names import name_of, path_of
from fileserver.model.queries import ListFiles

_DELETED: Final = Outcome(Shape.FILE_COUNT, HTTPStatus.NO_CONTENT)


async def move(request: Request, upstream: Upstream, folder: Name, target: Name, *, allows_loss: bool) -> Response:
    """Rename a folder. Unlike in WebDAV, overwriting a folder keeps those of its files that aren't replaced."""
    refuse_conditions(request.headers)
    overwrites = may_overwrite(request)
    if not allows_loss:
        await refuse_lost_protection(upstream, Move(folder, target))
    try:
        return await _rename(upstream, RenameAll(folder, target, merges=False), HTTPStatus.CREATED)
    except VersionError:
        if not overwrites:
            raise Problem(HTTPStatus.PRECONDITION_FAILED, "the destination exists, and Overwrite is F") from None
    merge = RenameAll(folder, target)
    await check_prefix(upstream, merge)
    return await _rename(upstream, merge, HTTPStatus.NO_CONTENT)


async def _rename(upstream: Upstream, command: RenameAll, status: HTTPStatus) -> Response:
    outcome = announce(upstream, Outcome(Shape.FOLDER_MOVED, status))
    return outcome.response(await upstream.change(command))


async def delete(request: Request, upstream: Upstream) -> Response:
    """Answer ``DELETE /files?prefix=``."""
    given = parameters(request, "prefix")
    if not given.get("prefix"):
        raise problem_with(HTTPStatus.BAD_REQUEST, Reason.EMPTY_PREFIX)
    name = explicit_prefix(checked_name(given["prefix"]))
    prefix = Prefix.parse({"prefix": path_of(name)})
    refuse_conditions(request.headers)
    upstream.author = author(request)
    if not prefix.is_exact:
        return await _delete_listed(request, upstream, prefix)
    outcome = announce(upstream, _DELETED)
    return outcome.response(await upstream.change(DeleteAll(name)))


async def _delete_listed(request: Request, upstream: Upstream, prefix: Prefix) -> Response:
    """List the files with a prefix, and delete them in one transaction.

    `DeleteAll` compares names, so for the prefix ``100%`` it would also delete ``100 days``, alias ``100%20days``.
    """
    query = ListFiles(prefix.stem, name_of(prefix.path), TRANSACTION_COMMANDS_MAX + 1)
    await wait_to_list(request, upstream, query)
    while True:
        commands = [Delete(name) for name, _ in files_in(await upstream.call(query)) if prefix.selects(name)]
        if len(commands) > TRANSACTION_COMMANDS_MAX:
            raise problem_with(HTTPStatus.BAD_REQUEST, Reason.TOO_MANY_FILES, TRANSACTION_COMMANDS_MAX)
        response = _DELETED.response(len(commands))
        announce(upstream, Outcome.fixed(response))
        with suppress(NoSuchFileError):  # Another client has deleted one of them.
            if commands:
                await upstream.change(*commands)
            return response
