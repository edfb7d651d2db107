"""Reads entries that are not in memory, for followers that are far behind and for this server's own replica.

A leader reads for followers in a worker thread, because a slow disk must not delay heartbeats. The replica's entries
are read in place, a frame or so at a time: they have just been written or checked, so the system usually has them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from raftnode.runtime import Runtime
from raftnode.storage.errors import EntriesGone, LogCorrupt
from raftnode.storage.storage import Storage
from statemachine.interface.events import EntriesRead, Event
from statemachine.interface.ready import EntriesToRead
from statemachine.raft import Raft

RETRY_US: Final = 100_000


class EntryReader:
    """Reads entries in the order in which they are requested."""

    def __init__(
        self,
        raft: Raft,
        storage: Storage,
        step: Callable[[Event], None],
        suspect: Callable[[Path], None],
        runtime: Runtime,
    ) -> None:
        """``step`` is called with the result of each request, and ``suspect`` with a segment that seems damaged."""
        self._suspect = suspect
        self._raft = raft
        self._storage = storage
        self._ahead: Sequence[bytes] = ()
        """Committed entries from `_ahead_index` on. A large frame takes many turns to apply, and is read once."""
        self._ahead_index = 0
        self._step = step
        self._runtime = runtime
        self._queue: deque[tuple[int, EntriesToRead]] = deque()
        self._work = runtime.signal()

    def committed(self, first_index: int, last_index: int) -> Sequence[bytes]:
        """Return at least the first of some committed entries. Raises LogCorrupt, DiskFailed."""
        if not 0 <= first_index - self._ahead_index < len(self._ahead):
            on_disk_index = min(self._raft.commit_index, self._raft.log.memory_base)
            self._ahead = self._storage.read_entries(first_index, on_disk_index)
            self._ahead_index = first_index
        return self._ahead[first_index - self._ahead_index : last_index + 1 - self._ahead_index]

    def backwards(self) -> Iterator[bytes]:
        """Yield the entries that are only on disk, the newest first. Raises LogCorrupt, DiskFailed."""
        for index in range(self._raft.log.memory_base, self._raft.log.base_index, -1):
            yield from self._storage.read_entries(index, index)

    def read(self, wanted: Iterable[EntriesToRead]) -> None:
        """Request entries. Each request leads to an EntriesRead event, without entries if a snapshot replaced them."""
        self._queue.extend((self._raft.current_term, each) for each in wanted)
        self._work.set()

    async def run(self) -> None:
        """Read requested entries until cancelled. Raises DiskFailed; LogCorrupt if no snapshot can replace them."""
        while True:
            await self._work.wait()
            self._work = self._runtime.signal()
            while self._queue:
                term, wanted = self._queue.popleft()
                entries: tuple[bytes, ...] = ()
                try:
                    entries = await self._runtime.run_blocking(
                        self._storage.read_entries, wanted.first_index, wanted.last_index
                    )
                except EntriesGone:
                    pass
                except LogCorrupt as error:
                    if term == self._raft.current_term and wanted.first_index > self._raft.log.base_index:
                        if wanted.first_index > self._raft.commit_index:
                            raise  # The commit may depend on this follower, so an intact server has to lead.
                        # The follower waits until the repair has replaced these entries with a snapshot.
                        self._suspect(error.path)
                        await self._runtime.sleep(RETRY_US)
                        self._queue.append((term, wanted))
                        continue
                if term == self._raft.current_term:  # Otherwise another leader may have replaced uncommitted entries.
                    self._step(EntriesRead(wanted.to, wanted.first_index, entries))
