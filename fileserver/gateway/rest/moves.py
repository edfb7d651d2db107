"""``MOVE`` and ``COPY``, as in WebDAV (RFC 4918)."""

from __future__ import annotations

from http import HTTPStatus

from starlette.requests import Request
from starlette.responses import Response

from fileserver.gateway.line_client import LineConnection, Refused
from fileserver.gateway.rest import folders
from fileserver.gateway.rest.arguments import author, checked_name, destination, file_and_parameters, may_overwrite
from fileserver.gateway.rest.files import look
from fileserver.gateway.rest.problems import Problem
from fileserver.model.answers import Metadata
from fileserver.model.commands import ANY_VERSION, Check, Copy, Proposal, Rename
from fileserver.model.errors import NotFound, WrongVersion
from fileserver.model.files import Name
from fileserver.model.queries import Stat


async def move(request: Request, server: LineConnection) -> Response:
    """Rename a file, or a folder if the path ends in a slash."""
    name, target = _names(request)
    server.introduce(author(request))
    if name.endswith(b"/"):
        return await folders.move(request, server, name, target)
    return await _transfer(request, server, Rename(name, target))


async def copy(request: Request, server: LineConnection) -> Response:
    """Copy a file."""
    name, target = _names(request)
    if name.endswith(b"/"):
        raise Problem(HTTPStatus.BAD_REQUEST, "COPY takes one file; copy the files of a folder, or use bin/fs cp -r")
    server.introduce(author(request))
    return await _transfer(request, server, Copy(name, target))


def _names(request: Request) -> tuple[Name, Name]:
    """Return the source and the target. A folder's target is a folder too. Raises Problem."""
    name, _ = file_and_parameters(request)
    path = destination(request)
    target = checked_name(path.removesuffix(b"/") + b"/" if path and name.endswith(b"/") else path)
    if target == name:
        raise Problem(HTTPStatus.FORBIDDEN, "Destination is the same as the source; choose another path")
    return name, target


async def _transfer(request: Request, server: LineConnection, command: Rename | Copy) -> Response:
    """Look at both files, and execute the command in a transaction that checks what was seen."""
    overwrites = may_overwrite(request)
    while True:
        required = (await look(request, server, command.name, may_create=False)).required
        existed = await _exists(server, command.target)
        if existed and not overwrites:
            raise Problem(HTTPStatus.PRECONDITION_FAILED, "the destination exists, and Overwrite is F")
        checks = (
            Check(command.name, ANY_VERSION if required is None else required),
            Check(command.target, ANY_VERSION if existed else 0),
        )
        try:
            version = await server.ask(Proposal((*checks, command), is_transaction=True), int)
        except Refused as refusal:
            if not isinstance(refusal.error, WrongVersion | NotFound):
                raise
            continue  # Another client was faster. Looking again tells which condition fails, if any.
        # The result is the transaction's last version, and renaming ends by deleting the source.
        headers = {"ETag": f'"{version - isinstance(command, Rename)}"'}
        return Response(status_code=HTTPStatus.NO_CONTENT if existed else HTTPStatus.CREATED, headers=headers)


async def _exists(server: LineConnection, name: Name) -> bool:
    try:
        await server.ask(Stat(name), Metadata)
    except Refused as refusal:
        if not isinstance(refusal.error, NotFound):
            raise
        return False
    return True
