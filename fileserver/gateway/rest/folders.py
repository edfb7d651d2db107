"""Changes of all files with a prefix."""

from __future__ import annotations

from http import HTTPStatus

from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway.line_client import LineConnection, Refused
from fileserver.gateway.rest.arguments import Prefix, author, checked_name, may_overwrite, parameters
from fileserver.gateway.rest.preconditions import refuse_conditions
from fileserver.gateway.rest.problems import Problem
from fileserver.model.answers import FilePage
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, Delete, DeleteAll, Proposal, RenameAll
from fileserver.model.errors import Invalid, NotFound, Reason, WrongVersion
from fileserver.model.files import Name
from fileserver.model.names import name_of
from fileserver.model.queries import ListFiles


async def move(request: Request, server: LineConnection, folder: Name, target: Name) -> Response:
    """Rename a folder. Unlike in WebDAV, overwriting a folder keeps those of its files that aren't replaced."""
    refuse_conditions(request.headers)
    overwrites = may_overwrite(request)
    try:
        return _moved(await server.change(RenameAll(folder, target, merges=False)), HTTPStatus.CREATED)
    except Refused as refusal:
        if not isinstance(refusal.error, WrongVersion):
            raise
    if not overwrites:
        raise Problem(HTTPStatus.PRECONDITION_FAILED, "the destination exists, and Overwrite is F")
    return _moved(await server.change(RenameAll(folder, target)), HTTPStatus.NO_CONTENT)


def _moved(count: int, status: HTTPStatus) -> Response:
    if not count:
        raise Problem(HTTPStatus.NOT_FOUND, "there is no such folder")
    return Response(status_code=status, headers={"File-Count": str(count)})


async def delete(request: Request, server: LineConnection) -> Response:
    """Answer ``DELETE /files?prefix=``."""
    given = parameters(request, "prefix")
    if not given.get("prefix"):
        raise Refused(Invalid(Reason.EMPTY_PREFIX))
    name, prefix = checked_name(given["prefix"]), Prefix.parse(given)
    refuse_conditions(request.headers)
    server.introduce(author(request))
    count = await server.change(DeleteAll(name)) if prefix.is_exact else await _delete_listed(server, prefix)
    return Response(status_code=HTTPStatus.NO_CONTENT, headers={"File-Count": str(count)})


async def _delete_listed(server: LineConnection, prefix: Prefix) -> int:
    """List the files with a prefix, and delete them in one transaction.

    `DeleteAll` compares names, so for the prefix ``100%`` it would also delete ``100 days``, alias ``100%20days``.
    """
    query = ListFiles(prefix.stem, name_of(prefix.path), TRANSACTION_COMMANDS_MAX + 1)
    while True:
        pages = await server.pages(query, FilePage)
        commands = [Delete(name) async for page in pages for name, _ in page.files if prefix.selects(name)]
        if len(commands) > TRANSACTION_COMMANDS_MAX:
            raise Refused(Invalid(Reason.TOO_MANY_FILES, (TRANSACTION_COMMANDS_MAX,)))
        try:
            if commands:
                await server.ask(Proposal(tuple(commands), is_transaction=True), int)
        except Refused as refusal:
            if not isinstance(refusal.error, NotFound):
                raise
        else:
            return len(commands)
