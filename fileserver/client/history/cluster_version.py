"""Refuses clusters that are too old for reverts, restores and copies, before those change anything."""

from __future__ import annotations

from fileserver.client.errors import NotAppliedError, UnsupportedError
from fileserver.client.history.past import AnySession
from fileserver.client.session import status_in
from fileserver.model.queries import GetStatus, ListFiles, Query
from fileserver.model.versions import FIRST_RELEASES, PREVIOUS_VERSION


async def require_upgraded(session: AnySession) -> None:
    """Raise UnsupportedError if the cluster version is below those in which this release serves."""
    version = await cluster_version_of(session, PREVIOUS_VERSION, ListFiles(b"", limit=1))
    if version < PREVIOUS_VERSION:
        raise UnsupportedError(
            f"this needs cluster version {PREVIOUS_VERSION}, and the cluster uses {version}: "
            f"start all of its servers with release {FIRST_RELEASES[PREVIOUS_VERSION]} or later"
        )


async def cluster_version_of(session: AnySession, wanted: int, read: Query) -> int:
    """Return the cluster version. One below ``wanted`` is confirmed with ``read``, which can be any permitted query."""
    before = status_in(await session.call(GetStatus()))
    if before.cluster_version >= wanted:
        return before.cluster_version
    # A server that has just started reports an outdated version. A read waits until it has caught up.
    await session.call(read)
    status = status_in(await session.call(GetStatus()))
    may_be_behind = status.id != before.id or status.leader is None
    if status.cluster_version < wanted and may_be_behind:
        raise NotAppliedError(f"server {status.id} is still catching up with its cluster")
    return status.cluster_version
