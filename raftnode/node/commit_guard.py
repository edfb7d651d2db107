"""Keeps a leader from overwriting entries that this server knows to be committed.

Raft rules that out (Leader Completeness, Figure 3.2), as long as disks keep what they flush. If a voter's disk
is rolled back, a majority can elect a leader that lacks a committed entry, and this server may have the only copy. The
guard stands in front of Raft, which only sees a network that has lost that leader's messages.

Raft forgets its commit index in a restart, so the node saves it (:mod:`raftnode.disk_tasks.saved_clock`).
"""

from __future__ import annotations

from collections.abc import Callable

import attrs

from statemachine.interface.events import EntryId
from statemachine.interface.messages import AppendEntries
from statemachine.raft import Raft


@attrs.define(slots=True)
class Conflict:
    """A leader has another entry where this server has a committed one."""

    leader_id: int
    term: int
    index: int
    is_settled: bool = False
    """Whether the leader has committed its entry. This server hasn't acknowledged that, so a majority of others has."""


class CommitGuard:
    """Withholds from Raft the messages that contradict a committed entry."""

    def __init__(self, raft: Raft, saved_commit: EntryId) -> None:
        """Begin with an entry that was committed before the start. It counts only if the log still has it."""
        self._raft = raft
        term, index = saved_commit
        self._saved_index = index if raft.log.term_at(index) == term else 0
        self.conflict: Conflict | None = None
        """The conflict with the latest leader, if there is one."""
        self.is_saving: Callable[[], bool] = lambda: False
        """Whether the application's cluster version allows the commit index on disk."""

    @property
    def commit_index(self) -> int:
        """The highest index that this server has seen committed, also before its start."""
        return max(self._raft.commit_index, self._saved_index)

    def commit_to_save(self) -> EntryId | None:
        """Return the last committed entry that is on disk, or None if nothing is to be saved."""
        raft = self._raft
        # If a crash lost the current term, a leader that was deposed before the commit would seem to contradict it.
        if not (self.is_saving() and raft.disk.hard_state_is_saved):
            return None
        index = min(self.commit_index, raft.persisted_index)
        term = raft.log.term_at(index)
        return EntryId(term, index) if term else None

    def admits(self, message: AppendEntries) -> bool:
        """Return whether Raft may see a message."""
        conflict = self.conflict
        if conflict is not None and message.term <= conflict.term:
            if message.term == conflict.term and message.leader_commit >= conflict.index:
                conflict.is_settled = True
            return False
        if message.term < self._raft.current_term:
            return True  # A deposed leader may lack committed entries, and Raft tells it the term.
        index = self._first_conflict(message)
        if index is None:
            self.conflict = None
            return True
        self.conflict = Conflict(message.leader_id, message.term, index, is_settled=message.leader_commit >= index)
        return False

    def _first_conflict(self, message: AppendEntries) -> int | None:
        """Return the first committed index at which the terms of the message and the log differ."""
        log = self._raft.log
        commit_index = self.commit_index
        if message.prev_log_index > commit_index:
            return None
        if log.term_at(message.prev_log_index) not in (None, message.prev_log_term):
            return message.prev_log_index
        first_index = max(message.prev_log_index, log.base_index) + 1
        last_index = min(message.prev_log_index + len(message.entries), commit_index)
        if first_index > last_index:
            return None
        index = first_index + log.count_matching(first_index, message.entries_term, last_index + 1 - first_index)
        return index if index <= last_index else None
