"""``/log``: the changes that an undo would select, as JSON, which is made while the list arrives."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Final

import attrs

from fileserver.client.history.changes import Part, change_as_json, describe_beginning, listing_for, read_part
from fileserver.gateway.http.budget import STREAM_BYTES
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import wait_for_slot
from fileserver.gateway.rest.arguments import Prefix, number, parameters
from fileserver.gateway.rest.instants import describe
from fileserver.gateway.rest.problems import DetailedProblem
from fileserver.gateway.rest.routes.lists import Item, encode_members, list_response
from fileserver.gateway.rest.routes.undo import mistake_in
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import BEGINNING, Instant
from fileserver.model.keeping.undo import ListedChange
from fileserver.model.names import stored_name
from fileserver.model.queries import ListChanges
from fileserver.model.values import replace

_OF_UNDO: Final = ("since", "until", "by")
_AT_ONCE: Final = 200
"""How many changes are encoded before other requests get a turn."""


async def list_changes(request: Request, upstream: Upstream) -> Response:
    """List changes, oldest first."""
    given = parameters(request, "from", "to", "prefix", "client", "limit", *_OF_UNDO)
    first = number(given, "from") or 0
    query = replace(await _selection(given, upstream), first=first, last=number(given, "to") or VERSION_MAX)
    await wait_for_slot(request, upstream, STREAM_BYTES)
    part = await read_part(upstream, query)
    if first and query.is_unfiltered and part.known_since != BEGINNING:  # A poller must not miss changes silently.
        why = f"{describe_beginning(part.known_since)}; use since instead of from to get the changes that are known"
        raise DetailedProblem(HTTPStatus.GONE, why, {"known_since": describe(part.known_since)})
    page = _Page(Prefix.parse(given), number(given, "limit") or VERSION_MAX)
    return list_response(page.batches(upstream, part), "changes", _encoded, page.end)


async def _selection(given: Mapping[str, bytes], upstream: Upstream) -> ListChanges:
    if given.keys().isdisjoint(_OF_UNDO):
        client = stored_name(given.get("client", b"")) or None
        return ListChanges(by=client, is_unfiltered=True, name=Prefix.parse(given).stem)
    if "client" in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "client can't be combined with since, until or by; use by instead")
    return await listing_for(upstream, mistake_in({"prefix": b"", "since": b"1", **given}))


@attrs.define
class _Page:
    """The changes of a response."""

    _prefix: Prefix
    _left: int
    _known_since: Instant = BEGINNING
    _next: int | None = None

    async def batches(self, upstream: Upstream, part: Part) -> AsyncIterator[list[ListedChange]]:
        """Yield the changes up to the limit, beginning with a first part."""
        while True:
            self._known_since = max(self._known_since, part.known_since)
            changes = [each for each in part.changes if self._prefix.is_exact or self._prefix.selects(each.name)]
            if len(changes) > self._left:
                self._next = changes[self._left].version
                del changes[self._left :]
            self._left -= len(changes)
            for start in range(0, len(changes), _AT_ONCE):
                yield changes[start : start + _AT_ONCE]
                await upstream.sleep(0)
            if self._next is not None or part.rest is None:
                return
            part = await read_part(upstream, part.rest)

    def end(self) -> list[bytes]:
        """Return what follows the changes."""
        fields: Item = {} if self._next is None else {"next": self._next}
        if self._known_since != BEGINNING:
            fields |= {"truncated_at": self._known_since.version, "known_since": describe(self._known_since)}
        return [encode_members(fields)]


def _encoded(changes: list[ListedChange]) -> list[str]:
    return [change_as_json(each) for each in changes]
