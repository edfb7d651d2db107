"""``/log/<version>``: what one change wrote, ``/replaced``: what one replaced, and ``/watch``: changes as they come."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse

from fileserver.client.core.failures import NoReplyError
from fileserver.gateway.line_client import LineConnection, Refused
from fileserver.gateway.rest.arguments import Prefix, checked_name, header_number, number, parameters
from fileserver.gateway.rest.content_responses import content_response, headers_of
from fileserver.gateway.rest.lists import Item, change_of
from fileserver.host.event_streams import MEDIA_TYPE
from fileserver.model.answers import Details, Done, Entry, EventPage, Progress, Watching
from fileserver.model.errors import NotFound
from fileserver.model.files import remaining_seconds
from fileserver.model.queries import GetProgress, Info, ReadEntry, Watch
from fileserver.protocol.requests import Unwatch

KEEP_ALIVE_SECONDS: Final = 15.0
"""How often to send something, so that proxies keep the connection, and clients notice if the server has gone."""
_RETRY_MS: Final = 1000
_COLLECT_SECONDS: Final = 0.05
"""How long to receive changes before a pause. The server sends hundreds at a time, so this is enough for all."""


async def read_change(request: Request, server: LineConnection) -> Response:
    """Return what one change wrote or appended."""
    parameters(request)
    version = number({"version": request.path_params["version"].encode()}, "version")
    event = (await server.ask(ReadEntry(version or 0), Entry)).event
    return await content_response(server, event.content, event.size, headers_of(event.version))


async def find_replaced(request: Request, server: LineConnection) -> Response:
    """Return the version of a file that can still be read although the log no longer has its content, or null."""
    name = checked_name(parameters(request, "path").get("path", b""))
    try:
        version = (await server.ask(Info(name, is_replaced=True), Details)).file.version
    except Refused as refusal:
        if not isinstance(refusal.error, NotFound):
            raise
        version = None
    return JSONResponse({"version": version}, headers={"Cache-Control": "no-cache"})


async def watch(request: Request, server: LineConnection) -> Response:
    """Send changes as server-sent events, beginning after the last one that the client knows."""
    given = parameters(request, "prefix", "after", "pause", "latest")
    last_id, after = header_number(request, "Last-Event-ID"), number(given, "after")
    if last_id is not None:
        after = last_id  # A browser that connects again repeats the query as it was.
    prefix = Prefix.parse(given)
    watching = await server.ask(Watch(after, prefix.stem, with_content=False), Watching)
    # Proxies would hold events back while they compress or buffer the stream.
    headers = {"Cache-Control": "no-store, no-transform", "X-Accel-Buffering": "no"}
    pause_seconds, latest = number(given, "pause") or 0, number(given, "latest") or 0
    events = _events(server, watching.after, prefix, pause_seconds, latest)
    return StreamingResponse(events, headers=headers, media_type=MEDIA_TYPE)


async def _events(
    server: LineConnection, version: int, prefix: Prefix, pause_seconds: int, latest: int
) -> AsyncIterator[str]:
    """Yield changes until the client or the server has gone. Clients continue by themselves after the last id.

    With ``latest``, skip all but this many of the changes that come during a pause, and say so.
    """
    yield f"retry: {_RETRY_MS}\nid: {version}\n\n"
    awaits_progress = False
    while True:
        try:
            async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                received = await server.receive()
        except TimeoutError:
            if awaits_progress:
                return
            awaits_progress = True
            with suppress(NoReplyError):  # Receiving fails as well.
                await server.send(GetProgress())
            continue
        except (Refused, NoReplyError):
            return
        if isinstance(received, Progress):
            # Only the id changes. Otherwise a client that waits for a rare change would fall behind the history.
            awaits_progress = False
            yield f": nothing new\nid: {received.version}\n\n"
        elif not pause_seconds:
            yield _selected(_changes(received), prefix)
        else:
            try:
                changes = [*_changes(received), *await _collect(server)]
                awaits_progress = False
                if latest and (skipped := len(changes) - latest) > 0:
                    yield _skipped(changes[skipped - 1]["version"], skipped)
                    del changes[:skipped]
                yield _selected(merged(changes), prefix)
                left_seconds: float = pause_seconds
                while left_seconds > KEEP_ALIVE_SECONDS:
                    await asyncio.sleep(KEEP_ALIVE_SECONDS)
                    left_seconds -= KEEP_ALIVE_SECONDS
                    yield ": paused\n"
                await asyncio.sleep(left_seconds)
                after = changes[-1]["version"]
                if latest and (skipped := await _newest_version(server) - latest - after) > 0:
                    after += skipped
                    yield _skipped(after, skipped)
                await server.ask(Watch(after, prefix.stem, with_content=False), Watching)
            except (Refused, NoReplyError):
                return


async def _collect(server: LineConnection) -> list[Item]:
    """Return the changes of the next moment, and end the watch. During the pause, changes cost the server nothing."""
    changes = []
    with suppress(TimeoutError):
        async with asyncio.timeout(_COLLECT_SECONDS):
            while True:
                changes += _changes(await server.receive())
    await server.send(Unwatch())
    while not isinstance(received := await server.receive(), Done):
        changes += _changes(received)
    return changes


async def _newest_version(server: LineConnection) -> int:
    watching = await server.ask(Watch(with_content=False), Watching)
    await server.send(Unwatch())
    while not isinstance(await server.receive(), Done):
        pass  # A change that has just been made.
    return watching.after


def merged(changes: Iterable[Item]) -> Iterable[Item]:
    """Return one change for each file, in the order of their versions: the last, with all that was appended."""
    by_name: dict[str, Item] = {}
    for change in changes:
        before = by_name.pop(change["name"], None)
        if before is not None and change["what"] == "append" and before["what"] in ("write", "append"):
            change = {**change, "what": before["what"], "size": before["size"] + change["size"]}
        by_name[change["name"]] = change
    return by_name.values()


def _changes(received: object) -> list[Item]:
    """Return the changes in what a watch has received; none if it is a late `Progress`."""
    if not isinstance(received, EventPage):
        return []
    now_us = received.clock_us
    return [
        {**change_of(each, now_us), "expires_in": remaining_seconds(each.deadline_us, now_us) or None}
        for each in received.events
    ]


def _selected(changes: Iterable[Item], prefix: Prefix) -> str:
    """Return the events for the changes with a prefix. Of the others that its stem selects, only the id is sent."""
    return "".join(
        _event(each) if each["path"].encode().startswith(prefix.path) else f"id: {each['version']}\n\n"
        for each in changes
    )


def _skipped(version: int, count: int) -> str:
    """Say that the changes up to a version aren't sent."""
    return _event({"version": version, "what": "skipped", "count": count})


def _event(change: Item) -> str:
    return f"id: {change['version']}\nevent: {change['what']}\ndata: {json.dumps(change)}\n\n"
