"""Takes a snapshot of a large store when the server has time, so that its next start has little to replay.

Replaying an upload costs about a hundred times as much as loading the packed file. A busy server accepts a long log to
keep its writes cheap. Once the load is over, that log would otherwise slow down every start for months.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.store.store import Store

POLL_US: Final = 10_000_000
BUSY_CHANGES: Final = 5_000
"""With this many changes between two polls, writers need the time."""
CHANGES_MIN: Final = 100_000
_FILES_PER_CHANGE: Final = 16
"""A larger store waits for more changes, so that the cost per change doesn't grow."""


async def snapshot_when_quiet(
    store: Store,
    count_uncovered: Callable[[], int],
    request_snapshot: Callable[[], None],
    sleep: Callable[[int], Awaitable[None]],
) -> None:
    """Run until cancelled. ``count_uncovered`` returns the number of changes since the last snapshot."""
    requested_version = 0
    while True:
        version = store.version
        await sleep(POLL_US)
        packed_files = store.table.files.packed.files
        is_quiet = store.version - version < BUSY_CHANGES
        changes = min(count_uncovered(), store.version - requested_version)  # That snapshot may be in progress.
        if packed_files and is_quiet and changes >= max(CHANGES_MIN, packed_files // _FILES_PER_CHANGE):
            requested_version = store.version
            request_snapshot()
