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

from fileserver.client.session import Session
from fileserver.config import Address, ClusterConfig
from fileserver.gateway.asyncio_channel import open_channel
from fileserver.gateway.asyncio_driver import AsyncioDriver
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import path_of_url
from fileserver.gateway.rest.problems import nothing_at
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import STATUS_SECONDS, Principal, Upstream, Upstreams, ask_member, ask_status
from fileserver.host.http.responses import SANDBOX
from fileserver.model.queries import GetStatus

_FOLDER: Final = Path(__file__).parents[2] / "page"
_TYPES: Final = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
_CONTENT_SECURITY_POLICY: Final = (
    # No blob: URLs, because they have the page's origin.
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    # All servers of the cluster, also those that join while the page is open.
    "connect-src http: https:; media-src http: https:; frame-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)


class PageFiles:
    """Serves the files of the page."""

    def __init__(self) -> None:
        files = {str(path.relative_to(_FOLDER)): path.read_bytes() for path in sorted(_FOLDER.rglob("*.*"))}
        # The files have another address when one of them changes, so browsers can keep them.
        folder = f"page/{sha256(b''.join(files.values())).hexdigest()[:12]}"
        self._files: Final = {f"/{folder}/{name}": content for name, content in files.items()}
        # In a Link header, this list would overflow the buffer that nginx reserves for headers.
        modules = [name for name in files if name.endswith(".js")]
        preloads = "".join(f'<link rel="modulepreload" href="page/{name}" />\n' for name in modules)
        html = files["index.html"].decode().replace("</head>", f"{preloads}</head>")
        self._start: Final = html.replace('"page/', f'"{folder}/').encode()

    async def index(self, _request: Request, _upstream: Upstream) -> Response:
        """Answer ``GET /``."""
        headers = {
            "Content-Type": _TYPES["html"],
            "Cross-Origin-Opener-Policy": "same-origin",
            "Referrer-Policy": "no-referrer",
            "Cache-Control": "no-cache",
        }
        return Response(HTTPStatus.OK, headers, self._start, _CONTENT_SECURITY_POLICY)

    async def file(self, request: Request, _upstream: Upstream) -> Response:
        """Answer ``GET /page/...``."""
        if (path := path_of_url(request)) not in self._files:
            raise nothing_at(path)
        headers = {
            "Content-Type": _TYPES[path.rpartition(".")[2]],
            "Cache-Control": "public, max-age=31536000, immutable",
        }
        policy = f"{SANDBOX}; style-src 'unsafe-inline'"  # The icon contains its colours.
        return Response(HTTPStatus.OK, headers, self._files[path], policy)


class ClusterStates:
    """Asks all servers for their status. Requests that come meanwhile share the answer."""

    def __init__(self, config: ClusterConfig, server_id: int, own: Upstreams, tls: SSLContext | None) -> None:
        self._config: Final = config
        self._server_id: Final = server_id
        self._own: Final = own
        self._tls: Final = tls
        self._members: list[dict[str, Any]] = [
            {"id": server.server_id, "client": str(server.client), "http": str(server.http), "voter": True}
            for server in config.servers
        ]
        """The members in this server's latest status."""
        self._sessions: Final[dict[str, Session]] = {}
        """The sessions with the other servers, by address."""
        self._question: asyncio.Task[list[dict[str, Any]]] | None = None

    async def respond(self, _request: Request, _upstream: Upstream) -> Response:
        """Answer ``GET /cluster``."""
        if self._question is None or self._question.done():
            self._question = asyncio.create_task(self._ask_all())
        content = {
            "cluster": self._config.cluster,
            "id": self._server_id,
            "max_file_bytes": self._config.max_file_bytes,
            "keeps_history": self._config.history_bytes > 0,
            "history_bytes": self._config.history_bytes,
            "servers": await asyncio.shield(self._question),
        }
        return json_response(content, "no-store")

    async def _ask_all(self) -> list[dict[str, Any]]:
        with self._own.open(Principal()) as upstream:
            own = await ask_status(upstream)
        if own["status"] is not None:
            self._members = own["status"]["servers"]
        others = [member for member in self._members if member["id"] != self._server_id]
        answers = await asyncio.gather(*(self._ask(member, may_relay=own["status"] is not None) for member in others))
        answer_of = {member["id"]: answer for member, answer in zip(others, answers, strict=True)}
        return [
            {key: member[key] for key in ("id", "http", "voter")} | answer_of.get(member["id"], own)
            for member in self._members
        ]

    async def _ask(self, member: dict[str, Any], *, may_relay: bool) -> dict[str, Any]:
        with self._own.open(Principal()) as upstream:
            found = await ask_member(upstream, member["id"], GetStatus()) if may_relay else None
        if found is None:
            return await ask_status(self._session_with(member["client"]))
        return {"status": None, "why": found} if isinstance(found, str) else {"status": found}

    def _session_with(self, client_address: str) -> Session:
        """Return the session with another server. This server's certificate is also good for a client."""
        if client_address not in self._sessions:
            address = Address.parse(client_address)
            driver = AsyncioDriver(partial(open_channel, address.host, address.port, self._tls))
            self._sessions[client_address] = Session(driver, [address], 2 * STATUS_SECONDS, retry=False)
        return self._sessions[client_address]
