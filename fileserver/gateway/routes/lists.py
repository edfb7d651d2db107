"""``/files`` and ``/log``: files and changes as JSON, which is made while the list arrives."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Any, Final, TypeAlias

import attrs
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from fileserver.gateway.arguments import name_filter, number, parameters
from fileserver.gateway.line_client import LineConnection
from fileserver.protocol.requests import NAME_BYTES_MAX

_ALL: Final = 10**15
_PREFIX_BYTES_MAX: Final = 200
"""Longer prefixes would make the request line too long. They are compared here."""
Item: TypeAlias = dict[str, Any]


@attrs.define(slots=True)
class _Page:
    """The files of a response: up to ``limit`` with this prefix whose names come after ``after``."""

    prefix: bytes
    after: bytes
    limit: int
    last_name: str | None = None
    has_more: bool = False

    def take(self, lines: Iterable[bytes]) -> list[Item]:
        """Return the files of some lines, which follow the lines before."""
        files: list[Item] = []
        for line in lines:
            name, version, size, exptime = line.split(b" ")
            if name <= self.after or not name.startswith(self.prefix):
                continue
            if not self.limit:
                self.has_more = True
                break
            self.limit -= 1
            self.last_name = name.decode()
            expires_in = int(exptime) or None
            files.append({"name": self.last_name, "version": int(version), "size": int(size), "expires_in": expires_in})
        return files


async def list_files(request: Request, server: LineConnection) -> Response:
    """List files by name."""
    given = parameters(request, "prefix", "after", "limit")
    limit = number(given, "limit")
    page = _Page(name_filter(given, "prefix"), name_filter(given, "after"), _ALL if limit is None else limit)
    start = _cut(max(page.prefix, page.after), NAME_BYTES_MAX) or b"!"
    # `after` itself may be in the list, and one more file tells whether there is a next page.
    await server.request(b"page", b"%d" % (page.limit + 2), start, _cut(page.prefix, _PREFIX_BYTES_MAX))
    return _response(server, "files", page.take, lambda: {"next": page.last_name if page.has_more else None})


async def list_changes(request: Request, server: LineConnection) -> Response:
    """List changes, oldest first."""
    given = parameters(request, "from", "to", "prefix", "client")
    first, last = number(given, "from"), number(given, "to")
    prefix, wanted_client = name_filter(given, "prefix"), name_filter(given, "client").decode()
    await server.request(b"log", b"%d" % (first or 0), b"%d" % (last or 0), _cut(prefix, _PREFIX_BYTES_MAX))

    def changes(lines: Iterable[bytes]) -> list[Item]:
        found = [change_of(line.decode().split(" ")) for line in lines]
        start = prefix.decode()
        return [each for each in found if each["name"].startswith(start) and wanted_client in ("", each["client"])]

    return _response(server, "changes", changes, dict)


def _cut(name: bytes, size_max: int) -> bytes:
    """Return the beginning of a name, in whole characters."""
    return name[:size_max].decode("utf-8", "ignore").encode()


def change_of(fields: Sequence[str]) -> Item:
    """Return a change for JSON; the fields are those of a line of the line protocol's ``log``."""
    version, what, name, size, age, client = fields
    numbers = {"size": int(size), "age": int(age)}
    return {"version": int(version), "what": what, "name": name, **numbers, "client": None if client == "-" else client}


def _response(
    server: LineConnection, key: str, take: Callable[[Iterable[bytes]], list[Item]], end: Callable[[], Item]
) -> Response:
    """Return an object with the items under ``key``, and what `end` returns after the last of them."""

    async def body() -> AsyncIterator[str]:
        yield f'{{"{key}": ['
        separator, rest = "", b""
        async for chunk in server.chunks():
            *lines, rest = (rest + chunk).split(b"\n")
            if items := take(lines):
                yield separator + ",\n".join(json.dumps(item, ensure_ascii=False) for item in items)
                separator = ",\n"
        yield "".join(["]", *(f', "{name}": {json.dumps(value)}' for name, value in end().items()), "}"])

    return StreamingResponse(body(), headers={"Cache-Control": "no-cache"}, media_type="application/json")
