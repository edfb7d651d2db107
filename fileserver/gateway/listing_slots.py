"""A long listing counts as a large download, from before it is fetched until it has been sent."""

from __future__ import annotations

from fileserver.client.session import LISTED_ENTRY_BYTES
from fileserver.gateway.http.budget import STREAM_BYTES
from fileserver.gateway.http.messages import Request
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.upstreams import Upstream


async def wait_to_list(request: Request, upstream: Upstream, limit: int | None = None) -> None:
    """Wait for a slot, unless a listing with this many entries is small. Raises Problem and ClientError."""
    is_small = limit is not None and limit * LISTED_ENTRY_BYTES <= SMALL_BYTES_MAX
    if is_small or request.try_download():
        return
    if not request.user():  # A user mustn't queue behind the public just because the server hasn't seen the token yet.
        await upstream.sign_in()
    await request.wait_to_download(STREAM_BYTES)
