"""The REST API: finds the route of a request, runs it with the sender's permissions, and reports failures."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from ssl import SSLContext
from typing import Final, TypeAlias

from fileserver.client.errors import DeniedError, NotAppliedError
from fileserver.config import ClusterConfig
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.perimeter import Perimeter, as_shown_to
from fileserver.gateway.rest import cors, idempotency, page_cookie, problems, request_rules, wrong_port
from fileserver.gateway.rest.arguments import file_and_parameters, path_of_url, switch
from fileserver.gateway.rest.authentication import Authenticator, admit_change, principal_of
from fileserver.gateway.rest.disclosure import INTERNAL_PATHS, MONITORING_PATHS, Disclosure
from fileserver.gateway.rest.lock_saved_places import SavedPlaces
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.rest.routes import (
    buckets,
    changes,
    commands,
    counters,
    files,
    folders,
    history,
    links,
    lists,
    locks,
    moves,
    overviews,
    rules,
    s3_clients,
    transactions,
    undo,
    users,
    versions,
)
from fileserver.gateway.rest.routes.openapi import DESCRIPTION
from fileserver.gateway.rest.routes.pages import ClusterStates, PageFiles
from fileserver.gateway.rest.transaction_steps import body_limit
from fileserver.gateway.s3.signatures import has_s3_signature
from fileserver.gateway.upstreams import Connect, Upstream, Upstreams
from fileserver.host.http import probes
from fileserver.host.http.errors import Problem
from fileserver.host.http.origins import CHANGING_GETS
from fileserver.model.errors import Redirect

Handler: TypeAlias = Callable[[Request, Upstream], Awaitable[Response]]
_OTHER_HOST: Final = "Destination has the host of another cluster or an unknown proxy; send only /files/<path>"
_FOR_NON_WRITERS: Final = (
    "POST /session",
    "DELETE /session",
    "POST /share/*",
    "POST /users/*/token",
    "POST /users/*/key",
)
"""Besides reads, these can succeed without a permission to write. Their bodies are tiny."""
_EXTRA_SECONDS: Final = 5.0
"""How much longer than `request_timeout` a reply may take. Normally the server says itself that time is up."""


def rest_upstreams(config: ClusterConfig, connect: Connect, blob_directory: Path | None = None) -> Upstreams:
    """Return upstreams that never repeat a request: an HTTP client gets 503 or 504, and decides that itself."""
    return Upstreams(
        config, connect, config.request_timeout_us / 1e6 + _EXTRA_SECONDS, retry=False, blob_directory=blob_directory
    )


class RestApi:
    """The `Api` of the HTTP port."""

    def __init__(
        self,
        config: ClusterConfig,
        server_id: int,
        upstreams: Upstreams,
        guard: Guard,
        probe: Callable[[Request], Awaitable[Response]],
        tls: SSLContext | None = None,
        access_generation: Callable[[], int | None] = lambda: None,
        perimeter: Perimeter | None = None,
    ) -> None:
        """``probe`` answers the probes. ``tls`` is for connections to other servers.

        ``access_generation`` changes whenever permissions do, and is 0 while everybody may write something. Without it,
        nothing about them is cached. Without a ``perimeter``, the cluster is taken to have users.
        """
        self._access_generation: Final = access_generation
        self._upstreams: Final = upstreams
        self._guard: Final = guard
        self._probe: Final = probe
        self._perimeter: Final = perimeter or Perimeter(upstreams, lambda: True, is_open=False)
        self._disclosure: Final = Disclosure(upstreams, self._perimeter)
        self._s3_address: Final = config.server(server_id).s3
        self._authenticator: Final = Authenticator(upstreams)
        page = PageFiles()
        bucket_routes = buckets.BucketRoutes(config)
        size_max = config.max_file_bytes
        self._body_bytes_max: Final = max(size_max, body_limit(size_max))
        self._routes: Final[dict[str, dict[str, Handler]]] = {
            "/files": {**_readable(lists.list_files), "DELETE": folders.delete},
            "/files/*": {
                **_readable(files.read),
                "PUT": partial(files.write, size_max=size_max),
                "POST": partial(_post_to_file, size_max=size_max),
                "PATCH": files.touch,
                "DELETE": files.delete,
                "MOVE": moves.move,
                "COPY": moves.copy,
            },
            "/transaction": {"POST": partial(transactions.execute, size_max=size_max)},
            "/locks/*": {
                "POST": partial(locks.acquire, lines={}, saved_places=SavedPlaces(), size_max=size_max),
                "PATCH": locks.renew,
                "DELETE": locks.release,
            },
            "/versions": {"DELETE": versions.purge_folder},
            "/versions/*": {**_readable(versions.list_versions), "DELETE": versions.purge_file},
            "/deleted": _readable(versions.list_deleted),
            "/revert": {"POST": versions.revert_folder},
            "/revert/*": {"POST": versions.revert_file},
            "/undo": {"POST": undo.undo},
            "/share/*": {"POST": links.share},
            "/rules": {**_readable(rules.list_rules), "PUT": rules.set_rule, "DELETE": rules.end_rule},
            "/users": _readable(users.list_all),
            "/users/*": {"PUT": users.put, "DELETE": users.remove},
            "/users/*/key": {"POST": users.new_key},
            "/users/*/token": {"POST": users.new_token},
            "/users/*/revoke": {"POST": users.revoke},
            "/log": _readable(changes.list_changes),
            "/log/*": _readable(history.read_change),
            "/replaced": _readable(history.find_replaced),
            "/watch": {"GET": history.watch},
            "/set": {"GET": partial(commands.set_value, size_max=size_max)},
            "/get": _readable(commands.get_value),
            "/delete": {"GET": commands.delete_value},
            "/session": {
                **_readable(self._authenticator.describe),
                "POST": self._authenticator.sign_in,
                "DELETE": self._authenticator.sign_out,
            },
            "/openapi.json": _readable(self._describe),
            "/": _readable(page.index),
            "/page/*": _readable(page.file),
            "/rights": _readable(overviews.rights),
            "/sizes": _readable(overviews.folder_sizes),
            "/room": _readable(overviews.room_in_net),
            "/left-behind": _readable(overviews.left_behind),
            "/buckets": _readable(bucket_routes.list_all),
            "/buckets/*": {
                **_readable(bucket_routes.describe),
                "PUT": bucket_routes.create,
                "PATCH": bucket_routes.change,
                "DELETE": bucket_routes.delete,
            },
            "/s3-settings": _readable(partial(s3_clients.describe, config=config, server_id=server_id)),
            "/s3-key": {"POST": s3_clients.replace_key},
            "/admin": _readable(partial(overviews.admin_view, tls=tls)),
            "/cluster": _readable(ClusterStates(config, server_id, upstreams, tls).respond),
        }
        self.operations: Final = {
            f"{method} {route}": (method, route) for route, handlers in self._routes.items() for method in handlers
        }
        self._changes: Final = frozenset(
            operation
            for operation, (method, route) in self.operations.items()
            if method not in ("GET", "HEAD") or route in CHANGING_GETS
        ).difference(_FOR_NON_WRITERS)

    async def handle(self, request: Request) -> Response:
        """See `Api`."""
        method = request.method
        path = path_of_url(request)
        headers = request.headers
        if request.raw_query:
            page_cookie.move_share_to_headers(request)
        guard_refusal = partial(self._guard.origins.refusal, method, path, headers)
        if (request.raw_query or "authorization" in headers) and self._is_meant_for_s3(request, path):
            refusal = wrong_port.response_for(request, self._s3_address, is_forbidden=guard_refusal() is not None)
            return self._finished(refusal, request)
        await self._guard.check(guard_refusal)
        if method in ("MOVE", "COPY"):
            await self._guard.check(partial(self._destination_refusal, request), HTTPStatus.BAD_REQUEST)
        response = None
        if self._own_origin(request):
            response = cors.preflight(request)
        if response is not None:
            return self._finished(response, request)
        if path in probes.PATHS or (method, path) == ("OPTIONS", "/"):  # Some load balancers send the latter.
            return self._finished(await self._answer_probe(request, path), request)
        if path in INTERNAL_PATHS:
            await self._disclosure.check(request)
        if self._perimeter.may_refuse(request) and path not in MONITORING_PATHS:
            await self._perimeter.admit(request)
        return self._finished(await self._route(request, path), request)

    def error_response(self, error: Exception, request: Request | None) -> Response:
        """See `Api`."""
        return self._finished(problems.response_for(as_shown_to(request, error), request), request)

    async def _answer_probe(self, request: Request, path: str) -> Response:
        if path in INTERNAL_PATHS and request.method != "OPTIONS":
            await self._disclosure.check(request)
        response = await self._probe(request)
        return await self._disclosure.shown(request, response) if path in probes.READINESS_PATHS else response

    async def _route(self, request: Request, path: str) -> Response:
        method = request.method
        route = self._route_of(request, path)
        handlers = self._routes.get(route)
        if handlers is None:
            raise problems.nothing_at(path)
        if method not in handlers:
            allow = {"Allow": ", ".join([*handlers, "OPTIONS"])}
            if method == "OPTIONS":
                return Response(HTTPStatus.NO_CONTENT, allow)
            why = f"{method} isn't possible here; the methods are {allow['Allow']}"
            raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, why, allow)
        handler = handlers[method]
        operation = f"{method} {route}"
        if not request_rules.HEADERS.isdisjoint(request.headers):
            request_rules.check_headers(request, operation)
        if request_rules.needs_body_check(request, operation):
            handler = partial(_with_checked_body, handler, operation)
        upstream = self._upstreams.open(principal_of(request))
        request.cleanups.append(upstream.close)
        request.user = upstream.user
        try:
            if operation in self._changes and not upstream.is_known_writer(self._access_generation()):
                await admit_change(request, upstream, self._access_generation())
            if idempotency.HEADER in request.headers and idempotency.applies_to(method, route):
                return await idempotency.respond(handler, request, upstream, self._body_bytes_max)
            return await handler(request, upstream)
        except DeniedError as error:
            upstream.forget_writer()
            raise await self._authenticator.problem_for(error, request) from None
        except NotAppliedError as error:
            if not isinstance(error.error, Redirect) or as_shown_to(request, error) is not error:
                raise
            if status := await self._upstreams.status():
                for server in status.servers:
                    if server.client == error.error.address:
                        return Response(HTTPStatus.TEMPORARY_REDIRECT, {"Location": request.url_at(server.http)})
            raise

    async def _describe(self, request: Request, _upstream: Upstream) -> Response:
        if await self._disclosure.may_see_details(request):
            return json_response(DESCRIPTION, "no-cache")
        return json_response(DESCRIPTION | {"info": DESCRIPTION["info"] | {"version": "undisclosed"}}, "no-cache")

    def _route_of(self, request: Request, path: str) -> str:
        if path.startswith("/users/"):
            return users.route_of(request)
        if path in self._routes:
            return path
        first_segment = path[: path.find("/", 1) + 1]
        return first_segment + "*"

    def _is_meant_for_s3(self, request: Request, path: str) -> bool:
        """Return whether an S3 program has sent a request. On a route, the signature may be meant for a proxy."""
        if not has_s3_signature(request) or path in probes.PATHS:
            return False
        return path == "/" or self._route_of(request, path) not in self._routes

    def _destination_refusal(self, request: Request) -> str | None:
        """Refuse a ``Destination`` unless it names no host or one of this cluster. A redirect leaves it as it was."""
        url = request.headers.get("destination", "")
        is_own = url.startswith("/") or "://" not in url or self._guard.origins.is_own_url(url, request.headers)
        return None if is_own else _OTHER_HOST

    def _own_origin(self, request: Request) -> str | None:
        """Return the origin of a request from the page of one of the cluster's servers; None for any other request."""
        if "origin" not in request.headers:
            return None
        origins = self._guard.origins
        origin = request.headers["origin"]
        host = request.headers.get("host", "")
        return origin if origin and origins.is_own(origin, host) and not origins.host_refusal(host) else None

    def _finished(self, response: Response, request: Request | None) -> Response:
        """Add what all responses have. The names of headers are in lower case, which shell scripts may rely on."""
        if request is not None and (origin := self._own_origin(request)):
            response.headers |= cors.permission_for(origin)
        headers = response.headers = {name.lower(): value for name, value in response.headers.items()}
        if isinstance(response.body, bytes) and response.status not in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED):
            headers.setdefault("content-length", str(len(response.body)))
        return response


def _readable(handler: Handler) -> dict[str, Handler]:
    return {"GET": handler, "HEAD": handler}


async def _with_checked_body(handler: Handler, operation: str, request: Request, upstream: Upstream) -> Response:
    """Check the body as a part of the handler, so that the fingerprint of an idempotent request covers it."""
    await request_rules.check_body(request, operation)
    return await handler(request, upstream)


async def _post_to_file(request: Request, upstream: Upstream, size_max: int) -> Response:
    _, given = file_and_parameters(request, "append", "incr", "expires_in")
    if switch(given, "append") == ("incr" in given):
        why = "POST needs ?append or ?incr=N after the name, but not both; use PUT to write a whole file"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    if "incr" in given:
        return await counters.increment(request, upstream)
    return await files.append(request, upstream, size_max)
