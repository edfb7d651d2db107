"""Noting what all servers should have at one point: see :mod:`fileserver.store.checkpoint`."""

from __future__ import annotations

from fileserver.store.checkpoint import Checkpoint
from fileserver.store.commands import Name, Result
from fileserver.store.contents import Content
from fileserver.store.state import State


def checkpoint(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Replace the last checkpoint."""
    if state.checkpoint is not None:
        state.checkpoint.view.close()
    table = state.table
    quotas = sorted((quota.prefix, quota.bytes_max, quota.files_max) for quota in table.quotas.values())
    summary = f"{state.version} {state.clock_us} {table.digest:x} {state.users.digest:x} {quotas}"
    state.checkpoint = Checkpoint(name, summary.encode(), table.view((b"",), b""))
    return 0


def digest(state: State, session: int, name: Name, argument: int, exptime: int, content: Content | int) -> Result:
    """Note the digest of the server ``argument``, unless there is a later checkpoint."""
    if state.checkpoint is not None and state.checkpoint.name == name and isinstance(content, bytes):
        state.checkpoint.digests[argument] = content
    return 0
