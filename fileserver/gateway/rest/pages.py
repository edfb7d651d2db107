"""The web page at ``/``, and ``/cluster``, the state of all servers in one answer.

The page consists of the files in ``page/``, which browsers use as they are. ``page/main.js`` is where it starts.
"""

from __future__ import annotations

import asyncio
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from ssl import SSLContext
from typing import Any, Final

import attrs
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route

from fileserver.config import Address, ClusterConfig
from fileserver.gateway.asyncio_channel import AsyncioChannel, open_channel
from fileserver.gateway.line_client import LineClient, Requester
from fileserver.gateway.rest.server_status import ask_status

_FOLDER: Final = Path(__file__).parents[1] / "page"
_TYPES: Final = {"css": "text/css", "html": "text/html", "js": "text/javascript", "svg": "image/svg+xml"}
_CONTENT_SECURITY_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; "
    # All servers of the cluster, also those that join while the page is open.
    "connect-src http: https:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)


def page_routes(config: ClusterConfig, server_id: int, client: LineClient, tls: SSLContext | None) -> list[BaseRoute]:
    """Return the routes of the page. ``client`` is that of this server."""
    files = {str(path.relative_to(_FOLDER)): path.read_bytes() for path in sorted(_FOLDER.rglob("*.*"))}
    # The files have another address when one of them changes, so browsers can keep them.
    folder = f"page/{sha256(b''.join(files.values())).hexdigest()[:12]}"
    modules = (name for name in files if name.endswith(".js"))
    start = files["index.html"].replace(b'"page/', f'"{folder}/'.encode())
    start_headers = {
        "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
        "Cross-Origin-Opener-Policy": "same-origin",
        "Referrer-Policy": "no-referrer",
        "Cache-Control": "no-cache",
        "Link": ", ".join(f"<{folder}/{name}>; rel=modulepreload" for name in modules),
    }

    async def index(_: Request) -> Response:
        return Response(start, headers=start_headers, media_type="text/html")

    async def file(request: Request) -> Response:
        content = files.get(request.path_params["name"])
        if content is None:
            raise HTTPException(HTTPStatus.NOT_FOUND)
        headers = {"Cache-Control": "public, max-age=31536000, immutable", "X-Content-Type-Options": "nosniff"}
        return Response(content, headers=headers, media_type=_TYPES[request.path_params["name"].rpartition(".")[2]])

    return [
        Route("/", index),
        Route(f"/{folder}/{{name:path}}", file),
        Route("/cluster", ClusterStates(config, server_id, client, tls).respond),
    ]


@attrs.define(eq=False)
class ClusterStates:
    """Asks all servers for their status. Requests that come meanwhile share the answer."""

    _config: ClusterConfig
    _server_id: int
    _client: LineClient
    _tls: SSLContext | None
    _members: list[dict[str, Any]] = attrs.field(factory=list, init=False)
    """The servers as this one last knew them."""
    _clients: dict[str, LineClient] = attrs.field(factory=dict, init=False)
    """Connections to the other servers, by address."""
    _question: asyncio.Task[list[dict[str, Any]]] | None = attrs.field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._members = [
            {"id": server.server_id, "client": str(server.client), "http": str(server.http), "voter": True}
            for server in self._config.servers
        ]

    async def respond(self, _: Request) -> Response:
        """Answer ``GET /cluster``."""
        if self._question is None or self._question.done():
            self._question = asyncio.create_task(self._ask_all())
        content = {
            "cluster": self._config.cluster,
            "id": self._server_id,
            "max_file_bytes": self._config.max_file_bytes,
            "keeps_history": self._config.history_bytes > 0,
            "servers": await asyncio.shield(self._question),
        }
        return JSONResponse(content, headers={"Cache-Control": "no-store"})

    async def _ask_all(self) -> list[dict[str, Any]]:
        own = await ask_status(self._client)
        if own["status"] is not None:
            self._members = own["status"]["servers"]
        others = [member for member in self._members if member["id"] != self._server_id]
        answers = await asyncio.gather(*(ask_status(self._client_of(member["client"])) for member in others))
        answer_of = {member["id"]: answer for member, answer in zip(others, answers, strict=True)}
        return [
            {key: member[key] for key in ("id", "http", "voter")} | answer_of.get(member["id"], own)
            for member in self._members
        ]

    def _client_of(self, address: str) -> LineClient:
        if address not in self._clients:
            connect = partial(self._connect, Address.parse(address))
            self._clients[address] = LineClient(self._config, connect)
        return self._clients[address]

    async def _connect(self, address: Address, _: Requester) -> AsyncioChannel:
        """Connect to another server. This server's certificate is also good for a client."""
        return await open_channel(address.host, address.port, self._tls)
