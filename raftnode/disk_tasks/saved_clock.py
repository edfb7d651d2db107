"""Saves the cluster clock, so that it goes on from there after the whole cluster was stopped.

The clock isn't flushed. After a power cut the saved reading may be old, and may date from another term than the log.
Then it is ignored, and the clock goes on from the last time stamp in the log. That is no earlier than the start of the
last leader's term, if anything is ever due.

The commit index is saved with it, for :mod:`raftnode.node.commit_guard`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain

from raftnode.cluster_clock import ClusterClock
from raftnode.runtime import Runtime
from raftnode.sessions import entries
from raftnode.sessions.replica import Replica
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from statemachine.interface.events import EntryId
from statemachine.raft import Raft
from statemachine.state.log import Log

SAVE_US = 1_000_000
"""How often the clock is saved."""


def saved_time_us(recovered: Recovered, last_term: int) -> int:
    """Return the saved reading; 0 if it dates from another term than the last one of the log.

    Earlier versions didn't save the term with the clock; it is assumed to fit the log then.
    """
    return recovered.clock_us if recovered.clock_term in (None, last_term) else 0


def latest_time_us(recovered: Recovered, log: Log, replica: Replica, unloaded: Iterable[bytes] = ()) -> int:
    """Return the latest cluster time that a starting server knows of, from its clock file, log or state.

    ``unloaded`` yields the entries that are only on disk, the newest first.
    """
    in_memory = log.entries(log.memory_base + 1, log.last_index)
    last_stamp_us = next(filter(None, map(entries.stamp_of, chain(reversed(in_memory), unloaded))), 0)
    return max(saved_time_us(recovered, log.last_term), last_stamp_us, replica.clock_us)


async def keep_clock(
    clock: ClusterClock, raft: Raft, commit: Callable[[], EntryId | None], storage: Storage, runtime: Runtime
) -> None:
    """Save the clock regularly, whenever the last term of the log is on disk. Raises DiskFailed."""
    while True:
        await runtime.sleep(SAVE_US)
        term = raft.log.last_term
        if raft.log.term_at(raft.persisted_index) == term:
            storage.save_clock(clock.now_us(), term, commit())
