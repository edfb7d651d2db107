"""``MOVE`` and ``COPY``, as in WebDAV (RFC 4918)."""

from __future__ import annotations

from http import HTTPStatus
from urllib.parse import quote

from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.client.selection.journals import check_file, guards_for
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import (
    author,
    checked_name,
    destination,
    file_and_parameters,
    may_overwrite,
    switch,
)
from fileserver.gateway.rest.idempotency import announce
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.routes import folders
from fileserver.gateway.rest.routes.files import look
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import ANY_VERSION, Check, Copy, Rename
from fileserver.model.files import Name
from fileserver.model.names import path_of


async def move(request: Request, upstream: Upstream) -> Response:
    """Rename a file, or a folder if the path ends in a slash."""
    name, given = file_and_parameters(request, "allow_loss")
    allows_loss = switch(given, "allow_loss")
    target = _target(request, name)
    upstream.author = author(request)
    if name.endswith(b"/"):
        return await folders.move(request, upstream, name, target, allows_loss=allows_loss)
    return await _transfer(request, upstream, Rename(name, target))


async def copy(request: Request, upstream: Upstream) -> Response:
    """Copy a file."""
    name, _ = file_and_parameters(request)
    target = _target(request, name)
    if name.endswith(b"/"):
        raise Problem(
            HTTPStatus.BAD_REQUEST, "COPY takes one file; copy the files of a folder, or use quintet-fs cp -r"
        )
    upstream.author = author(request)
    return await _transfer(request, upstream, Copy(name, target))


def _target(request: Request, name: Name) -> Name:
    """Return the target for a source. A folder's target is a folder too. Raises Problem."""
    path = destination(request)
    if path and name.endswith(b"/"):
        path = path.removesuffix(b"/") + b"/"
    target = checked_name(path)
    if target == name:
        raise Problem(HTTPStatus.FORBIDDEN, "Destination is the same as the source; choose another path")
    if target.endswith(b"/") and not name.endswith(b"/"):
        example = quote(path_of(target + name.rpartition(b"/")[2]))
        raise Problem(HTTPStatus.BAD_REQUEST, f"Destination is a folder; add the file's name, as in /files/{example}")
    return target


async def _transfer(request: Request, upstream: Upstream, command: Rename | Copy) -> Response:
    """Look at both files, and execute the command in a transaction that checks what was seen."""
    overwrites = may_overwrite(request)
    shape = Shape.RENAMED if isinstance(command, Rename) else Shape.VERSION
    guards = guards_for(command)
    while True:
        _, required = await look(request, upstream, command.name, may_create=False)
        existed = await upstream.lookup(command.target) is not None
        if existed and not overwrites:
            raise Problem(HTTPStatus.PRECONDITION_FAILED, "the destination exists, and Overwrite is F")
        if not guards:
            await check_file(upstream, command)
        checks = (
            *guards,
            Check(command.name, ANY_VERSION if required is None else required),
            Check(command.target, ANY_VERSION if existed else 0),
        )
        outcome = announce(upstream, Outcome(shape, HTTPStatus.NO_CONTENT if existed else HTTPStatus.CREATED))
        try:
            return outcome.response(await upstream.change(*checks, command))
        except (VersionError, NoSuchFileError):
            # Another client was faster, or there is a journal. Looking again tells which condition fails, if any.
            guards = []
