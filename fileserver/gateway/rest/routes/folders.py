"""Changes of all files with a prefix."""

from __future__ import annotations

from contextlib import suppress
from http import HTTPStatus

from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.client.session import Reply, expect, files_in
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import Prefix, author, checked_name, may_overwrite, parameters
from fileserver.gateway.rest.preconditions import refuse_conditions
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, Delete, DeleteAll, Proposal, RenameAll
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.names import name_of
from fileserver.model.queries import ListFiles


async def move(request: Request, upstream: Upstream, folder: Name, target: Name) -> Response:
    """Rename a folder. Unlike in WebDAV, overwriting a folder keeps those of its files that aren't replaced."""
    refuse_conditions(request.headers)
    overwrites = may_overwrite(request)
    try:
        return _moved(await upstream.change(RenameAll(folder, target, merges=False)), HTTPStatus.CREATED)
    except VersionError:
        if not overwrites:
            raise Problem(HTTPStatus.PRECONDITION_FAILED, "the destination exists, and Overwrite is F") from None
    return _moved(await upstream.change(RenameAll(folder, target)), HTTPStatus.NO_CONTENT)


def _moved(reply: Reply, status: HTTPStatus) -> Response:
    if not (count := expect(int, reply)):
        raise Problem(HTTPStatus.NOT_FOUND, "there is no such folder")
    return Response(status, {"File-Count": str(count)})


async def delete(request: Request, upstream: Upstream) -> Response:
    """Answer ``DELETE /files?prefix=``."""
    given = parameters(request, "prefix")
    if not given.get("prefix"):
        raise Problem(HTTPStatus.BAD_REQUEST, Reason.EMPTY_PREFIX.text())
    name = checked_name(given["prefix"])
    prefix = Prefix.parse(given)
    refuse_conditions(request.headers)
    upstream.author = author(request)
    if prefix.is_exact:
        count = await upstream.ask(Proposal((DeleteAll(name),)), int)
    else:
        count = await _delete_listed(upstream, prefix)
    return Response(HTTPStatus.NO_CONTENT, {"File-Count": str(count)})


async def _delete_listed(upstream: Upstream, prefix: Prefix) -> int:
    """List the files with a prefix, and delete them in one transaction.

    `DeleteAll` compares names, so for the prefix ``100%`` it would also delete ``100 days``, alias ``100%20days``.
    """
    query = ListFiles(prefix.stem, name_of(prefix.path), TRANSACTION_COMMANDS_MAX + 1)
    while True:
        commands = [Delete(name) for name, _ in files_in(await upstream.call(query)) if prefix.selects(name)]
        if len(commands) > TRANSACTION_COMMANDS_MAX:
            raise Problem(HTTPStatus.BAD_REQUEST, Reason.TOO_MANY_FILES.text(TRANSACTION_COMMANDS_MAX))
        with suppress(NoSuchFileError):  # Another client has deleted one of them.
            if commands:
                await upstream.change(*commands)
            return len(commands)
