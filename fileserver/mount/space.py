"""What ``df`` shows: the tightest quota for a folder, limited by the free space on a server's disk."""

from __future__ import annotations

from typing import Final, NamedTuple

from fileserver.client.session import expect, status_in
from fileserver.model.answers import Quotas
from fileserver.model.files import Name
from fileserver.model.queries import GetStatus, ListQuotas
from fileserver.mount.interface import Space
from fileserver.mount.remote import Remote

_MANY_FILES: Final = 2**31 - 1
"""Only memory limits the number of files. Some programs refuse to write if no inode is free."""


class _Capacity(NamedTuple):
    """A limit on bytes or files. The tightest one sorts first."""

    free: int
    total: int


async def space_for(folder: Name, remote: Remote) -> Space:
    """Return how much a folder can hold, and how much of that is free. Raises OSError."""
    status = status_in(await remote.call(GetStatus()))
    byte_limits = []
    file_limits = []
    for quota in expect(Quotas, await remote.call(ListQuotas())).quotas:
        if not folder.startswith(quota.prefix):
            continue
        if quota.bytes_max:
            byte_limits.append(_Capacity(max(quota.bytes_max - quota.used_bytes, 0), quota.bytes_max))
        if quota.files_max:
            file_limits.append(_Capacity(max(quota.files_max - quota.used_files, 0), quota.files_max))
    files = min(file_limits, default=_Capacity(_MANY_FILES - status.files, _MANY_FILES))
    if status.disk.size_bytes:
        disk = _Capacity(status.disk.free_bytes or 0, status.disk.size_bytes)
        space = min(byte_limits, default=disk)
        free_bytes = min(space.free, disk.free)
    else:
        space = min(byte_limits, default=_Capacity(0, 0))
        free_bytes = space.free
    return Space(space.total, free_bytes, files.total, files.free)
