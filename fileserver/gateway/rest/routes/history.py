"""``/log/<version>``: what one change wrote, ``/replaced``: what one replaced, and ``/watch``: changes as they come."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote_to_bytes

from fileserver.client.errors import ClientError
from fileserver.client.session import Download, expect
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import Prefix, checked_name, header_number, number, parameters, path_of_url
from fileserver.gateway.rest.preconditions import check_unchanged, conditions_in
from fileserver.gateway.rest.problems import nothing_at
from fileserver.gateway.rest.responses import content_response, headers_of, json_response
from fileserver.gateway.rest.routes.lists import Item
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.host.http.event_streams import CONTENT_TYPE
from fileserver.model.answers import EventContent, EventPage, Watching, WatchProgress
from fileserver.model.files import MICROSECONDS, File, remaining_seconds
from fileserver.model.names import path_of
from fileserver.model.queries import GetProgress, ReadEntry, Watch
from fileserver.protocol.details import format_date

KEEP_ALIVE_SECONDS: Final = 15.0
"""How often to send something, so that proxies keep the connection, and clients notice if the server has gone."""
_RETRY_MS: Final = 1000
_COLLECT_SECONDS: Final = 0.05
"""How long to receive changes before a pause. The server sends hundreds at a time, so this is enough for all."""


async def read_change(request: Request, upstream: Upstream) -> Response:
    """Return what one change wrote or appended."""
    parameters(request)
    version = unquote_to_bytes(request.raw_path).removeprefix(b"/log/")
    if not version or b"/" in version:
        raise nothing_at(path_of_url(request))
    wanted = number({"version": version}, "version") or 0
    if "if-match" in request.headers:  # Browsers add this when they resume a download.
        check_unchanged(conditions_in(request.headers), File(wanted, 0, 0, b""))
    download = await upstream.download(ReadEntry(wanted))
    return await content_response(download, headers_of(expect(EventContent, download.item).event.version))


async def find_replaced(request: Request, upstream: Upstream) -> Response:
    """Return the version of a file that can still be read although the log no longer has its content, or null."""
    name = checked_name(parameters(request, "path").get("path", b""))
    details = await upstream.lookup(name, is_replaced=True)
    return json_response({"version": None if details is None else details.file.version}, "no-cache")


async def watch(request: Request, upstream: Upstream) -> Response:
    """Send changes as server-sent events, beginning after the last one that the client knows."""
    given = parameters(request, "prefix", "after", "pause", "latest")
    last_id = header_number(request, "Last-Event-ID")
    after = number(given, "after")
    if last_id is not None:
        after = last_id  # A browser that connects again repeats the query as it was.
    prefix = Prefix.parse(given)
    pause_seconds = number(given, "pause") or 0
    latest = number(given, "latest") or 0
    if last_id is not None and last_id > await _newest_version(upstream, prefix.stem):
        # Waiting for that version would silently skip all changes up to it.
        why = f"the cluster hasn't reached version {last_id}, so it may have been replaced; list the files again"
        raise Problem(HTTPStatus.GONE, why)
    download = await _watch_after(upstream, after, prefix)
    # Proxies would hold events back while they compress or buffer the stream.
    headers = {"Cache-Control": "no-store, no-transform", "X-Accel-Buffering": "no", "Content-Type": CONTENT_TYPE}
    return Response(HTTPStatus.OK, headers, _events(upstream, download, prefix, pause_seconds, latest))


async def _watch_after(upstream: Upstream, version: int | None, prefix: Prefix) -> Download:
    return await upstream.download(Watch(version, prefix.stem, with_content=False, with_dates=True))


async def _events(
    upstream: Upstream, watch: Download, prefix: Prefix, pause_seconds: int, latest: int
) -> AsyncGenerator[bytes, None]:
    """Yield changes until the client or the server has gone. Clients continue by themselves after the last id.

    With ``latest``, skip all but this many of the changes that come during a pause, and say so.
    """
    yield b"retry: %d\nid: %d\n\n" % (_RETRY_MS, expect(Watching, watch.item).after)
    awaits_progress = False
    with suppress(ClientError):
        while True:
            try:
                async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                    received = await watch.receive(math.inf)
            except TimeoutError:
                if awaits_progress:
                    return
                awaits_progress = True
                await watch.send(GetProgress())
                continue
            if isinstance(received, WatchProgress):
                # Only the id changes. Otherwise a client that waits for a rare change would fall behind the history.
                awaits_progress = False
                yield b": nothing new\nid: %d\n\n" % received.version
            elif not pause_seconds:
                yield _selected(_changes(received), prefix)
            else:
                changes = [*_changes(received), *await _collect(watch)]
                awaits_progress = False
                skipped = len(changes) - latest
                if latest and skipped > 0:
                    yield _skipped(changes[skipped - 1]["version"], skipped)
                    del changes[:skipped]
                yield _selected(merged(changes), prefix)
                left_seconds: float = pause_seconds
                while left_seconds > KEEP_ALIVE_SECONDS:
                    await asyncio.sleep(KEEP_ALIVE_SECONDS)
                    left_seconds -= KEEP_ALIVE_SECONDS
                    yield b": paused\n"
                await asyncio.sleep(left_seconds)
                after = changes[-1]["version"]
                if latest:
                    skipped = await _newest_version(upstream) - latest - after
                    if skipped > 0:
                        after += skipped
                        yield _skipped(after, skipped)
                watch = await _watch_after(upstream, after, prefix)


async def _collect(watch: Download) -> list[Item]:
    """Return the changes of the next moment, and end the watch. During the pause, changes cost the server nothing."""
    changes = []
    with suppress(TimeoutError):
        async with asyncio.timeout(_COLLECT_SECONDS):
            while True:
                changes += _changes(await watch.receive())
    for item in await watch.unwatch():
        changes += _changes(item)
    return changes


async def _newest_version(upstream: Upstream, prefix: bytes = b"") -> int:
    watch = await upstream.download(Watch(None, prefix, with_content=False))
    version = expect(Watching, watch.item).after
    await watch.unwatch()
    return version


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
    """Return the changes in what a watch has received; none if it is a late `WatchProgress`."""
    if not isinstance(received, EventPage):
        return []
    now_us = received.clock_us
    return [
        {
            "version": each.version,
            "what": each.kind.name.lower(),
            "name": each.name.decode(),
            "path": path_of(each.name).decode(),
            "size": each.size,
            "age": (now_us - each.clock_us) // MICROSECONDS,
            "date": format_date(date_us),
            "client": each.client.decode() or None,
            "expires_in": remaining_seconds(each.deadline_us, now_us) or None,
        }
        for each, date_us in zip(received.events, received.dates_us, strict=True)
    ]


def _selected(changes: Iterable[Item], prefix: Prefix) -> bytes:
    """Return the events for the changes with a prefix. Of the others that its stem selects, only the id is sent."""
    return "".join(
        _event(each) if each["path"].encode().startswith(prefix.path) else f"id: {each['version']}\n\n"
        for each in changes
    ).encode()


def _skipped(version: int, count: int) -> bytes:
    """Say that the changes up to a version aren't sent."""
    return _event({"version": version, "what": "skipped", "count": count}).encode()


def _event(change: Item) -> str:
    return f"id: {change['version']}\nevent: {change['what']}\ndata: {json.dumps(change)}\n\n"
