"""What only the web page asks: the user's rights, folders' sizes, what an action would lose, and an admin's view."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from ssl import SSLContext
from typing import Any, Final

from fileserver.client.access.left_behind import Move, Setting, find_left_behind
from fileserver.client.errors import ClientError
from fileserver.client.history.losses import active_net, sizes_with_room
from fileserver.client.session import KnownServers, Session, expect, rule_set_in, status_in
from fileserver.gateway.asyncio_channel import open_channel
from fileserver.gateway.asyncio_driver import AsyncioDriver
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import wait_to_list
from fileserver.gateway.rest.arguments import Prefix, checked_name, parameters
from fileserver.gateway.rest.authentication import principal_of
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import STATUS_SECONDS, Upstream, ask_member, ask_status
from fileserver.host.http.errors import Problem
from fileserver.host.monitoring.top import combine, is_active
from fileserver.model import queries
from fileserver.model.admin import Top
from fileserver.model.answers import FilePage, Quotas, Status, Users
from fileserver.model.files import Name
from fileserver.model.health.status import ServerStatus
from fileserver.model.names import path_of, text_of
from fileserver.model.quotas import Quota

SIZED_FILES_MAX: Final = 100_000
"""The store has no folders, so their sizes take a listing. An open page mustn't keep a server busy with that."""
_match_size_and_count: Final = re.compile(rb"(\d{1,19})x(\d{1,19})").fullmatch


async def rights(_request: Request, upstream: Upstream) -> Response:
    """Answer ``GET /rights``."""
    found: Mapping[str, Any] = (await upstream.ask(queries.GetRights(), Status)).values
    paths = {level: [shown_path(each.encode()) for each in found[level]] for level in ("read", "write", "admin")}
    others = {key: each for key, each in found.items() if key != "user"}  # /session has that.
    return json_response(others | paths, "no-store")


async def folder_sizes(request: Request, upstream: Upstream) -> Response:
    """Answer ``GET /sizes`` with the readable bytes and files of each folder directly below a prefix."""
    prefix = Prefix.parse(parameters(request, "prefix"))
    sizes: dict[str, int] = {}
    counts: Counter[str] = Counter()
    files = 0
    folder = None
    query = queries.ListFiles(prefix.stem, limit=SIZED_FILES_MAX)
    await wait_to_list(request, upstream, query)
    listing = await upstream.download(query)
    async for page in listing.pages(FilePage):
        files += len(page.files)
        for name, file in page.files:
            path = path_of(name)
            end = path.find(b"/", len(prefix.path)) + 1 if path.startswith(prefix.path) else 0
            if folder := path[:end].decode():
                sizes[folder] = sizes.get(folder, 0) + file.size
                is_marker = path.endswith(b"/") and not file.size
                counts[folder] += not is_marker
    unfinished = folder if files == SIZED_FILES_MAX else None
    return json_response({"sizes": sizes, "files": counts, "unfinished": unfinished}, "no-store")


async def room_in_net(request: Request, upstream: Upstream) -> Response:
    """Answer ``GET /room`` with the safety net's days, and those of some sizes for which it has room."""
    counts: Counter[int] = Counter()
    for item in parameters(request, "sizes").get("sizes", b"").split(b","):
        match = _match_size_and_count(item)
        if match is None:
            raise Problem(
                HTTPStatus.BAD_REQUEST, "sizes must list sizes with their numbers of files, as in 100x3,900x1"
            )
        counts[int(match[1])] += int(match[2])
    net = await active_net(upstream)
    room = (
        {"days": 0, "sizes": []} if net is None else {"days": net.days, "sizes": sorted(sizes_with_room(net, counts))}
    )
    return json_response(room, "no-store")


async def left_behind(request: Request, upstream: Upstream) -> Response:
    """Answer ``GET /left-behind`` with the settings that a folder would lose or gain at another path."""
    given = parameters(request, "from", "to")
    paths = [given.get("from", b""), given.get("to", b"")]
    if not all(path.endswith(b"/") for path in paths):
        raise Problem(HTTPStatus.BAD_REQUEST, "from and to must be the paths of folders, with their final slashes")
    found = await find_left_behind(upstream, [Move(*map(checked_name, paths))])
    settings = [*map(_setting_item, found.settings)]
    added = [*map(_setting_item, found.added)]
    return json_response({"settings": settings, "added": added, "is_complete": found.is_complete}, "no-store")


def _setting_item(setting: Setting) -> dict[str, str]:
    return {"kind": setting.kind, "prefix": shown_path(setting.prefix), "text": setting.text}


async def admin_view(request: Request, upstream: Upstream, *, tls: SSLContext | None) -> Response:
    """Answer ``GET /admin`` with what ``bin/fs top`` shows, what grants access, and the quotas.

    The page lists the users less often than the rest, so it asks for ``?without_users``.
    """
    without_users = request.raw_query == b"without_users"
    own = (await upstream.ask(Top(), Status)).values  # First, so that only admins make this server call others.
    status = status_in(await upstream.call(queries.GetStatus()))
    others = [server_id for server_id in status.addresses if server_id != status.id]
    ask = partial(_ask_other, upstream, ours=status, sign_in=principal_of(request).sign_in, tls=tls)
    answers = await asyncio.gather(*map(ask, others))
    picture = combine({status.id: own} | dict(zip(others, answers, strict=True)))
    picture["clients"] = [*filter(is_active, picture["clients"])]
    picture["folders"] = [each | {"folder": shown_path(each["folder"].encode())} for each in picture["folders"]]
    picture["locks"] = [each | {"path": shown_path(each["path"].encode())} for each in picture["locks"]]
    public = rule_set_in(await upstream.call(queries.ListRules())).summarized_permissions()
    picture["public"] = [{"level": level.decode(), "prefix": shown_path(at)} for level, at in public]
    picture["quotas"] = [*map(quota_item, (await upstream.ask(queries.ListQuotas(), Quotas)).quotas)]
    if not without_users:
        picture["users"] = await _describe_users(upstream)
    return json_response(picture, "no-store")


async def _describe_users(upstream: Upstream) -> list[dict[str, Any]]:
    secrets: Mapping[str, Any] = (await upstream.ask(queries.ListSecrets(), Status)).values
    return [
        {
            "name": user.name.decode(),
            "permissions": [
                {"level": level.decode(), "prefix": shown_path(prefix)} for level, prefix in user.permissions
            ],
            "limit": user.requests_per_second or None,
            "has_token": bool(user.token),
            **secrets.get(user.name.decode(), {}),
        }
        for user in (await upstream.ask(queries.ListUsers(is_complete=True), Users)).users
    ]


def quota_item(quota: Quota) -> dict[str, Any]:
    """Describe a quota and its use."""
    return {
        "prefix": shown_path(quota.prefix),
        "bytes": quota.used_bytes,
        "bytes_max": quota.bytes_max or None,
        "files": quota.used_files,
        "files_max": quota.files_max or None,
    }


async def _ask_other(
    upstream: Upstream, server_id: int, ours: ServerStatus, sign_in: queries.SignIn | None, tls: SSLContext | None
) -> Mapping[str, Any] | str:
    """Return another server's answer, or why it failed. One that can't be asked over its link gets the token."""
    if (relayed := await ask_member(upstream, server_id, Top())) is not None:
        return relayed
    address = ours.addresses[server_id]
    driver = AsyncioDriver(partial(open_channel, address.host, address.port, tls))
    known = KnownServers([address], cluster_id=ours.cluster_id)
    session = Session(driver, known, STATUS_SECONDS, retry=False, greeting=[sign_in] if sign_in else [])
    try:
        found = await ask_status(session)
        if found["status"] is None:
            return str(found["why"])
        return expect(Status, await session.call(Top())).values
    except ClientError as error:
        return str(error) if sign_in else "it needs a token; a certificate counts only at the page's own server"
    finally:
        await session.close()


def shown_path(name: Name) -> str:
    """Return the path of a name or prefix as text."""
    return text_of(path_of(name))
