"""``/log/<version>``: what one change wrote, and ``/watch``: changes as they are made."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Final

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from fileserver.gateway.arguments import checked_name, header_number, number, parameters
from fileserver.gateway.content_responses import headers_of, whole_content
from fileserver.gateway.line_client import LineConnection, NoReplyError, Refused
from fileserver.gateway.routes.lists import Item, change_of
from fileserver.server.http.event_streams import MEDIA_TYPE

KEEP_ALIVE_SECONDS: Final = 15.0
"""How often to send something, so that proxies keep the connection, and clients notice if the server has gone."""
_RETRY_MS: Final = 1000
_COLLECT_SECONDS: Final = 0.05
"""How long to receive changes before a pause. The server sends hundreds at a time, so this is enough for all."""


async def read_change(request: Request, server: LineConnection) -> Response:
    """Return what one change wrote or appended."""
    parameters(request)
    version = number({"version": request.path_params["version"].encode()}, "version")
    reply = await server.request(b"entry", b"%d" % (version or 0))
    return await whole_content(server, reply, headers_of(reply.fields[0].decode()))


async def watch(request: Request, server: LineConnection) -> Response:
    """Send changes as server-sent events, beginning after the last one that the client knows."""
    given = parameters(request, "prefix", "after", "pause", "latest")
    last_id, after = header_number(request, "Last-Event-ID"), number(given, "after")
    if last_id is not None:
        after = last_id  # A browser that connects again repeats the query as it was.
    prefix = checked_name(given["prefix"]) if given.get("prefix") else b""
    reply = await server.request(b"follow", b"*" if after is None else b"%d" % after, prefix)
    # Proxies would hold events back while they compress or buffer the stream.
    headers = {"Cache-Control": "no-store, no-transform", "X-Accel-Buffering": "no"}
    pause_seconds, latest = number(given, "pause") or 0, number(given, "latest") or 0
    events = _events(server, reply.fields[0], prefix, pause_seconds, latest)
    return StreamingResponse(events, headers=headers, media_type=MEDIA_TYPE)


async def _events(
    server: LineConnection, version: bytes, prefix: bytes, pause_seconds: int, latest: int
) -> AsyncIterator[str]:
    """Yield changes until the client or the server has gone. Clients continue by themselves after the last id.

    With ``latest``, skip all but this many of the changes that come during a pause, and say so.
    """
    yield f"retry: {_RETRY_MS}\nid: {version.decode()}\n\n"
    awaits_progress = False
    while True:
        try:
            async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                word, *fields = (field.decode() for field in await server.next_line())
        except TimeoutError:
            if awaits_progress:
                return
            awaits_progress = True
            server.send_line(b"progress")
            continue
        except (Refused, NoReplyError):
            return
        if word == "PROGRESS":
            # Only the id changes. Otherwise a client that waits for a rare change would fall behind the history.
            awaits_progress = False
            yield f": nothing new\nid: {fields[0]}\n\n"
        elif not pause_seconds:
            yield _event(_change(fields))
        else:
            try:
                changes = [_change(fields), *await _collect(server)]
                awaits_progress = False
                if latest and (skipped := len(changes) - latest) > 0:
                    yield _skipped(changes[skipped - 1]["version"], skipped)
                    del changes[:skipped]
                yield "".join(map(_event, merged(changes)))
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
                server.send_line(b"follow %d %b" % (after, prefix))
                await server.next_line()
            except (Refused, NoReplyError):
                return


async def _collect(server: LineConnection) -> list[Item]:
    """Return the changes of the next moment, and end the watch. During the pause, changes cost the server nothing."""
    changes = []
    asyncio.get_running_loop().call_later(_COLLECT_SECONDS, server.send_line, b"unwatch")
    while (line := await server.next_line())[0] != b"OK":
        if line[0] != b"PROGRESS":  # A change can overtake this reply.
            changes.append(_change([field.decode() for field in line[1:]]))
    return changes


async def _newest_version(server: LineConnection) -> int:
    server.send_line(b"follow")
    _, newest = await server.next_line()
    server.send_line(b"unwatch")
    while (await server.next_line())[0] != b"OK":
        pass  # A change that has just been made.
    return int(newest)


def merged(changes: Iterable[Item]) -> Iterable[Item]:
    """Return one change for each file, in the order of their versions: the last, with all that was appended."""
    by_name: dict[str, Item] = {}
    for change in changes:
        before = by_name.pop(change["name"], None)
        if before is not None and change["what"] == "append" and before["what"] in ("write", "append"):
            change = {**change, "what": before["what"], "size": before["size"] + change["size"]}
        by_name[change["name"]] = change
    return by_name.values()


def _change(fields: Sequence[str]) -> Item:
    """Return a change that `follow` has sent."""
    return {**change_of(fields[:-1]), "expires_in": int(fields[-1]) or None}


def _skipped(version: int, count: int) -> str:
    """Say that the changes up to a version aren't sent."""
    return _event({"version": version, "what": "skipped", "count": count})


def _event(change: Item) -> str:
    return f"id: {change['version']}\nevent: {change['what']}\ndata: {json.dumps(change)}\n\n"
