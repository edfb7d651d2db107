"""``/share/<path>``: links that work without signing in."""

from __future__ import annotations

from contextlib import suppress

from fileserver.client.access.links import make_link
from fileserver.client.arguments import DEFAULT_LINK_SECONDS
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import author, expires_in, file_and_parameters
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import Upstream
from fileserver.model.s3.links import Endpoint


async def share(request: Request, upstream: Upstream) -> Response:
    """Answer a POST. It isn't a GET, because it can give the user a key."""
    name, given = file_and_parameters(request, "expires_in", "endpoint", route=b"/share/")
    if (seconds := expires_in(request, given)) is None:
        seconds = DEFAULT_LINK_SECONDS
    endpoint = given.get("endpoint", b"").decode("utf-8", "replace") or None
    host = "localhost"
    with suppress(ValueError):
        host = Endpoint.parse(f"http://{request.headers.get('host', '')}").address.host
    upstream.author = author(request)
    url = await make_link(upstream.call, name, seconds, endpoint, host)
    return json_response({"url": url, "expires_in": seconds}, "no-store")
