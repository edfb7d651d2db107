"""A long listing counts as a large download, from before it is fetched until it has been sent."""

from __future__ import annotations

from typing import Final, TypeAlias

from fileserver.client.session import LISTED_ENTRY_BYTES, expect, files_in, versions_in
from fileserver.gateway.http.budget import STREAM_BYTES
from fileserver.gateway.http.messages import Request
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.upstreams import Upstream
from fileserver.model.answers import UploadList
from fileserver.model.queries import ListAllVersions, ListFiles, ListUploads, ListVersions
from fileserver.model.values import replace

ListQuery: TypeAlias = ListFiles | ListVersions | ListAllVersions | ListUploads

_SHORT_ENTRIES: Final = SMALL_BYTES_MAX // LISTED_ENTRY_BYTES


async def wait_to_list(request: Request, upstream: Upstream, query: ListQuery) -> None:
    """Wait for a slot, unless the answer to a query is short. Raises Problem, and the query's ClientError."""
    has_low_limit = query.limit is not None and query.limit <= _SHORT_ENTRIES
    if has_low_limit or request.try_download():
        return
    # Slow downloads can hold all slots for minutes, and most clients that allow 1,000 entries get only a few.
    # The count also verifies the sender's token, so that a user doesn't queue behind the public.
    count = await _count(upstream, replace(query, limit=_SHORT_ENTRIES))
    if count >= _SHORT_ENTRIES:
        await request.wait_to_download(STREAM_BYTES)


async def wait_for_slot(request: Request, upstream: Upstream, size_bytes: int) -> None:
    """Wait like a download of this size, for a listing that can't be counted first. Raises Problem and ClientError.

    Slow clients don't hold the slots of medium downloads, because the kernel takes such a response at once.
    """
    if request.try_download():
        return
    if not request.user():  # A user mustn't queue behind the public just because the server hasn't seen the token yet.
        await upstream.sign_in()
    await request.wait_to_download(size_bytes)


async def _count(upstream: Upstream, query: ListQuery) -> int:
    reply = await upstream.call(query)
    match query:
        case ListFiles():
            return len(files_in(reply))
        case ListVersions() | ListAllVersions():
            return len(versions_in(reply))
        case ListUploads():
            return len(expect(UploadList, reply).uploads)
