"""The application: all routes of the HTTP port."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from ssl import SSLContext

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from fileserver.config import ClusterConfig
from fileserver.gateway.line_client import Connect, LineClient
from fileserver.gateway.rest import commands, files, folders, history, lists, moves, problems
from fileserver.gateway.rest.authentication import session_route
from fileserver.gateway.rest.guard import Guard
from fileserver.gateway.rest.openapi import DESCRIPTION
from fileserver.gateway.rest.pages import page_routes
from fileserver.gateway.rest.probes import Probes
from fileserver.gateway.rest.resources import Handler, Resource
from fileserver.gateway.rest.server_status import ClusterVersion
from fileserver.gateway.rest.uploads import Limits


def make_app(
    config: ClusterConfig, server_id: int, probes: Probes, connect: Connect, tls: SSLContext | None = None
) -> Starlette:
    """Make the application that serves HTTP for one server of a cluster.

    ``connect`` opens connections to that server for the line protocol. ``tls`` is for those to other servers.
    """
    client = LineClient(config, connect)
    # The server has the same patience with the connection to it. This process is to notice first.
    limits = Limits(config.max_file_bytes, config.request_progress_timeout_us * 0.9 / 1e6)

    def readable(handler: Handler) -> dict[str, Handler]:
        return {"GET": handler, "HEAD": handler}

    file: dict[str, Handler] = {
        **readable(files.read),
        "PUT": partial(files.write, limits=limits, cluster=ClusterVersion()),
        "POST": partial(files.append, limits=limits),
        "PATCH": files.touch,
        "DELETE": files.delete,
        "MOVE": moves.move,
        "COPY": moves.copy,
    }
    resources: dict[str, dict[str, Handler]] = {
        "/files": {**readable(lists.list_files), "DELETE": folders.delete},
        "/files/{name:name}": file,
        "/log": readable(lists.list_changes),
        "/log/{version}": readable(history.read_change),
        "/replaced": readable(history.find_replaced),
        "/watch": {"GET": history.watch},
        "/set": {"GET": commands.set_value},
        "/get": readable(commands.get_value),
        "/delete": {"GET": commands.delete_value},
    }

    def describe(_: Request) -> Response:
        return JSONResponse(DESCRIPTION, headers={"Cache-Control": "no-cache"})

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        client.close()

    routes = [
        *(Route(path, Resource(client, methods)) for path, methods in resources.items()),
        session_route(client, limits),
    ]
    app = Starlette(
        routes=[
            *probes.routes(),
            *routes,
            Route("/openapi.json", describe),
            *page_routes(config, server_id, client, tls),
        ],
        middleware=[Middleware(Guard, config=config, client=client)],
        exception_handlers=problems.handlers(client),
        lifespan=lifespan,
    )
    app.router.redirect_slashes = False
    return app
