"""``/files``: files as JSON, which is made while the list arrives."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from http import HTTPStatus
from json.encoder import encode_basestring as _quoted
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Final, TypeAlias, TypeVar

import attrs

from fileserver.client.session import Download, expect
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import wait_to_list
from fileserver.gateway.rest.arguments import Prefix, compared_path, number, parameters
from fileserver.gateway.rest.instants import Past, describe, describe_unknown, skips_unknown
from fileserver.gateway.rest.routes.archives import zip_response
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.answers import FilePage
from fileserver.model.files import FOLDER
from fileserver.model.keeping.kept import NO_FATE, Instant, Partly, Unknown
from fileserver.model.locks.lock_marks import is_held_lock
from fileserver.model.names import name_of, path_of, stored_name
from fileserver.model.queries import ListFiles
from fileserver.protocol.details import encode_whole_fate, format_date
from fileserver.protocol.reply_parser import End

T = TypeVar("T")
_ALL: Final = 10**15
_FOLDERS_IN_MEMORY_BYTES: Final = 256 * 1024
to_json: Final = json.JSONEncoder(ensure_ascii=False).encode
Item: TypeAlias = dict[str, Any]


@attrs.define(slots=True)
class _Page:
    """The entries of a response: up to ``limit`` files and folders with this prefix, after the path ``after``."""

    prefix: Prefix
    after: bytes
    limit: int
    folders: IO[bytes] | None
    """The items of a JSON array, which follows the files. None if the list has the files of all folders instead."""
    instant: Instant | None = None
    """None for the present."""
    unknown: Unknown | None = None
    """None unless unknown files are skipped."""
    last_name: str | None = None
    has_more: bool = False

    def query(self) -> ListFiles:
        """Return the query for the entries. Lists are in order of path, so those with the prefix come first."""
        start = name_of(max(self.prefix.path, self.after))
        at: int | Partly | None = None
        if self.instant is not None:
            version = self.instant.version
            at = version if self.unknown is None else Partly(version)
        # `after` itself may be in the list, and one more entry tells whether there is a next page.
        limit = self.limit + 2
        with_folders = self.folders is not None
        stem = self.prefix.stem
        return ListFiles(stem, start, limit, with_details=True, with_folders=with_folders, at=at, with_fates=True)

    def take(self, page: FilePage) -> list[str]:
        """Return the JSON of those next files that belong to the response, and keep the folders for the `end`."""
        files: list[str] = []
        for name, file in page.files:
            path = path_of(name)
            if path <= self.after or not path.startswith(self.prefix.path):
                continue
            if not self.limit:
                self.has_more = True
                break
            self.limit -= 1
            self.last_name = name.decode()
            if self.folders is not None and file == FOLDER:
                separator = ", " if self.folders.tell() else ""
                self.folders.write(f"{separator}{_quoted(path.decode())}".encode())
                continue
            expires_in = file.exptime(page.clock_us) if self.instant is None else 0
            modified = format_date(file.modified_us)
            fate = encode_whole_fate(page.fates.get(name, NO_FATE))
            lock = '"lock": true, ' if expires_in and is_held_lock(name, file) else ""
            files.append(
                f'{{"name": {_quoted(self.last_name)}, "path": {_quoted(path.decode())}, '
                f'"version": {file.version}, "size": {file.size}, "expires_in": {expires_in or "null"}, '
                f'"modified": {_quoted(modified) if modified else "null"}, {lock}{fate}}}'
            )
        return files

    def end(self, download: Download) -> Iterator[bytes]:
        """Yield the members that follow the files, once all have been received."""
        if self.folders is not None:
            self.folders.seek(0)
            yield b', "folders": ['
            yield from iter(partial(self.folders.read, _FOLDERS_IN_MEMORY_BYTES), b"")
            yield b"]"
        fields: Item = {"version": expect(End, download.item).version}
        if self.instant is not None:
            fields["version"] = self.instant.version
            fields["at"] = describe(self.instant)
        if self.unknown is not None:
            fields |= describe_unknown(self.unknown)
        fields["next"] = self.last_name if self.has_more else None
        yield encode_members(fields)


async def list_files(request: Request, upstream: Upstream) -> Response:
    """List files by path. ``after`` and ``next`` are names."""
    given = parameters(request, "prefix", "after", "limit", "delimiter", "format", "at", "skip_unknown")
    form = given.get("format")
    delimiter = given.get("delimiter")
    limit = number(given, "limit")
    if form == b"zip":
        return await zip_response(request, upstream)
    if form and form != b"json":
        raise Problem(HTTPStatus.BAD_REQUEST, f"format must be json or zip; it is {form.decode('utf-8', 'replace')!r}")
    if delimiter and delimiter != b"/":
        raise Problem(HTTPStatus.BAD_REQUEST, f"delimiter must be /; it is {delimiter.decode('utf-8', 'replace')!r}")
    after = compared_path(stored_name(given.get("after", b"")))
    folders = None
    if delimiter:
        folders = SpooledTemporaryFile(_FOLDERS_IN_MEMORY_BYTES)  # noqa: SIM115 - it outlasts this function
        request.cleanups.append(folders.close)
    page = _Page(Prefix.parse(given), after, _ALL if limit is None else limit, folders)
    partly = skips_unknown(given)
    if "at" in given:
        past = Past(upstream, page.prefix.stem)
        found = await past.find(given, partly=partly)
        page.instant = found.instant
        if partly:
            page.unknown = found.unknown or Unknown()
        async with past.explaining():
            await wait_to_list(request, upstream, page.query())
            download = await upstream.download(page.query())
    else:
        await wait_to_list(request, upstream, page.query())
        download = await upstream.download(page.query())
    return list_response(download.pages(FilePage), "files", page.take, lambda: page.end(download))


def encode_members(fields: Item) -> bytes:
    """Return further members of a JSON object, each after a comma."""
    return "".join(f', "{name}": {to_json(value)}' for name, value in fields.items()).encode()


def list_response(
    pages: AsyncIterator[T], key: str, take: Callable[[T], list[str]], end: Callable[[], Iterable[bytes]]
) -> Response:
    """Return an object with the items under ``key``, and the members that `end` returns after the last of them."""

    async def body() -> AsyncGenerator[bytes, None]:
        yield f'{{"{key}": ['.encode()
        separator = ""
        async for page in pages:
            text = ",\n".join(take(page))
            del page  # Hundreds of responses can wait at once, and their pages would permanently fragment the heap.
            if text:
                yield (separator + text).encode()
                separator = ",\n"
        piece = b"]"
        for more in end():
            if len(piece) >= _FOLDERS_IN_MEMORY_BYTES:
                yield piece
                piece = b""
            piece += more
        yield piece + b"}"

    return Response(HTTPStatus.OK, {"Cache-Control": "no-cache", "Content-Type": "application/json"}, body())
