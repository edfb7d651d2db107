"""``/files`` and ``/log``: files and changes as JSON, which is made while the list arrives."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from typing import Any, Final, TypeAlias, TypeVar

import attrs
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from fileserver.gateway.arguments import name_filter, number, parameters
from fileserver.gateway.line_client import LineConnection
from fileserver.model.answers import EventPage, FilePage
from fileserver.model.events import Event
from fileserver.model.files import MICROSECONDS, NAME_BYTES_MAX
from fileserver.model.queries import ListFiles, Log

T = TypeVar("T")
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

    def take(self, page: FilePage) -> list[Item]:
        """Return those of the next files that belong to the response."""
        files: list[Item] = []
        for name, file in page.files:
            if name <= self.after or not name.startswith(self.prefix):
                continue
            if not self.limit:
                self.has_more = True
                break
            self.limit -= 1
            self.last_name = name.decode()
            expires_in = file.exptime(page.clock_us) or None
            files.append({"name": self.last_name, "version": file.version, "size": file.size, "expires_in": expires_in})
        return files


async def list_files(request: Request, server: LineConnection) -> Response:
    """List files by name."""
    given = parameters(request, "prefix", "after", "limit")
    limit = number(given, "limit")
    page = _Page(name_filter(given, "prefix"), name_filter(given, "after"), _ALL if limit is None else limit)
    start = _cut(max(page.prefix, page.after), NAME_BYTES_MAX) or b"!"
    # `after` itself may be in the list, and one more file tells whether there is a next page.
    pages = await server.pages(ListFiles(_cut(page.prefix, _PREFIX_BYTES_MAX), start, page.limit + 2), FilePage)
    return _response(pages, "files", page.take, lambda: {"next": page.last_name if page.has_more else None})


async def list_changes(request: Request, server: LineConnection) -> Response:
    """List changes, oldest first."""
    given = parameters(request, "from", "to", "prefix", "client")
    first, last = number(given, "from"), number(given, "to")
    prefix, client = name_filter(given, "prefix"), name_filter(given, "client")
    pages = await server.pages(Log(first or 0, last or 0, _cut(prefix, _PREFIX_BYTES_MAX)), EventPage)

    def changes(page: EventPage) -> list[Item]:
        wanted = [each for each in page.events if each.name.startswith(prefix) and client in (b"", each.client)]
        return [change_of(each, page.clock_us) for each in wanted]

    return _response(pages, "changes", changes, dict)


def _cut(name: bytes, size_max: int) -> bytes:
    """Return the beginning of a name, in whole characters."""
    return name[:size_max].decode("utf-8", "ignore").encode()


def change_of(event: Event, clock_us: int) -> Item:
    """Return an event for JSON."""
    return {
        "version": event.version,
        "what": event.kind.name.lower(),
        "name": event.name.decode(),
        "size": event.size,
        "age": (clock_us - event.clock_us) // MICROSECONDS,
        "client": event.client.decode() or None,
    }


def _response(pages: AsyncIterator[T], key: str, take: Callable[[T], list[Item]], end: Callable[[], Item]) -> Response:
    """Return an object with the items under ``key``, and what `end` returns after the last of them."""

    async def body() -> AsyncIterator[str]:
        yield f'{{"{key}": ['
        separator = ""
        async for page in pages:
            if items := take(page):
                yield separator + ",\n".join(json.dumps(item, ensure_ascii=False) for item in items)
                separator = ",\n"
        yield "".join(["]", *(f', "{name}": {json.dumps(value)}' for name, value in end().items()), "}"])

    return StreamingResponse(body(), headers={"Cache-Control": "no-cache"}, media_type="application/json")
