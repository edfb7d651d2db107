"""Refuses clusters that are too old for reverts, restores and copies, before those change anything."""

from __future__ import annotations

from fileserver.client.errors import NotAppliedError, UnsupportedError
from fileserver.client.history.past import AnySession
from fileserver.client.session import status_in
from fileserver.model.queries import GetStatus, ListFiles
from fileserver.model.versions import FIRST_RELEASES, KEPT_DEADLINES_SINCE, PREVIOUS_VERSION


async def require_upgraded(
    session: AnySession, needed: int = PREVIOUS_VERSION, release: str = FIRST_RELEASES[PREVIOUS_VERSION]
) -> None:
    """Raise UnsupportedError if the cluster version is below the needed one, which ``release`` has introduced."""
    before = status_in(await session.call(GetStatus()))
    if before.cluster_version >= needed:
        return
    # A server that has just started reports an outdated version. A read waits until it has caught up.
    await session.call(ListFiles(b"", limit=1))
    status = status_in(await session.call(GetStatus()))
    if status.cluster_version >= needed:
        return
    if status.id != before.id or status.leader is None:
        raise NotAppliedError(f"server {status.id} is still catching up with its cluster")
    raise UnsupportedError(
        f"this needs cluster version {needed}, and the cluster uses {status.cluster_version}: "
        f"start all of its servers with release {release} or later"
    )


async def records_deadlines(session: AnySession) -> bool:
    """Return whether a deleted file comes back with only its own TTL. Read first, so that the server has caught up."""
    return status_in(await session.call(GetStatus())).cluster_version >= KEPT_DEADLINES_SINCE
