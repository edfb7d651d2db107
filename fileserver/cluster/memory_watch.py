"""Refuse changes that need memory before it runs out.

All files are in memory, and every server has the same ones. A server that the kernel kills would need as much memory to
start again, and its clients would go on filling the next server. So while any server has little memory left, clients of
the cluster can only read, delete and touch files.

Memory of deleted files mostly stays with the process, which uses it again. So changes are accepted, however little the
machine has left, while the files take clearly less than they once did.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Final

import attrs
import trio

from fileserver.cluster.free_memory import FreeMemory, Memory
from fileserver.model.errors import NotApplied, Reason
from fileserver.store.store import Store

RESERVE_FRACTION: Final = 8
RESERVE_BYTES_MIN: Final = 512 << 20
RESERVE_BYTES_MAX: Final = 1 << 30
"""The reserve is an eighth of the memory, within these limits, but never more than half. It covers the requests that
arrive before the next check, and the log that the next start has to read."""
FILE_BYTES: Final = 500
"""The approximate overhead of a file."""
REUSABLE_FRACTION: Final = 15 / 16
"""The part of the most memory that files have taken which can surely be used again."""
CHECK_SECONDS_MIN: Final = 0.1
CHECK_SECONDS_MAX: Final = 1.0
SECONDS_PER_RESERVE: Final = 0.05
"""The next check is later the more memory is free, since each one costs as much as dozens of requests."""

_log = logging.getLogger(__name__)


@attrs.define
class MemoryWatch:
    """Knows whether there is memory for more files, as long as `watch` runs."""

    refusal: NotApplied | None = attrs.field(default=None, init=False)
    """The answer to changes while there is too little memory, else None."""
    free_bytes: int | None = attrs.field(default=None, init=False)
    """How much memory was free at the last check; None if that isn't known."""
    reserve_bytes: int | None = attrs.field(default=None, init=False)
    """How much has to stay free."""
    _most_bytes: int = attrs.field(default=0, init=False)
    """The most memory that the files have taken."""

    async def watch(self, store: Store) -> None:
        """Check the memory regularly until cancelled. Return if this system doesn't provide the numbers."""
        try:
            free = FreeMemory()
        except OSError as error:
            _log.warning("not watching how much memory is left", extra={"why": str(error)})
            return
        reserves = 0.0
        while True:
            # Reading fails while too many files are open, for example.
            with suppress(OSError):
                entries = store.files + store.multipart.entries
                reserves = self.update(free.read(), store.bytes + store.multipart.content_bytes + entries * FILE_BYTES)
            await trio.sleep(min(max(SECONDS_PER_RESERVE * reserves, CHECK_SECONDS_MIN), CHECK_SECONDS_MAX))

    def update(self, memory: Memory, files_bytes: int) -> float:
        """Decide whether to refuse changes, and return how many times the reserve is free.

        Args:
            memory: what the system has.
            files_bytes: what all files take.
        """
        reserve_bytes = max(memory.total_bytes // RESERVE_FRACTION, RESERVE_BYTES_MIN)
        reserve_bytes = min(reserve_bytes, RESERVE_BYTES_MAX, memory.total_bytes // 2)
        self.free_bytes, self.reserve_bytes = memory.free_bytes, reserve_bytes
        self._most_bytes = max(self._most_bytes, files_bytes)
        is_full = memory.free_bytes < reserve_bytes and files_bytes > REUSABLE_FRACTION * self._most_bytes
        if is_full != (self.refusal is not None):
            _log.warning("memory is short" if is_full else "there is memory again", extra={"free": memory.free_bytes})
            self.refusal = NotApplied(Reason.MEMORY_FULL) if is_full else None
        return memory.free_bytes / reserve_bytes
