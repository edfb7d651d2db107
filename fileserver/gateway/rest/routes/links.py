"""``/share/<path>``: links that work without signing in."""

from __future__ import annotations

from fileserver.client.access.links import make_link
from fileserver.client.arguments import DEFAULT_LINK_SECONDS
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import author, expires_in, file_and_parameters, own_host
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import Upstream


async def share(request: Request, upstream: Upstream) -> Response:
    """Answer a POST. It isn't a GET, because it can give the user a key."""
    name, given = file_and_parameters(request, "expires_in", "endpoint", route=b"/share/")
    if (seconds := expires_in(request, given)) is None:
        seconds = DEFAULT_LINK_SECONDS
    endpoint = given.get("endpoint", b"").decode("utf-8", "replace") or None
    upstream.author = author(request)
    url = await make_link(upstream.call, name, seconds, endpoint, own_host(request))
    return json_response({"url": url, "expires_in": seconds}, "no-store")
