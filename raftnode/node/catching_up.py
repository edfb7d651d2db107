"""Whether a server is still catching up with the log, and how long that will take.

A server that has just started first applies the log behind its snapshot, which can take a while. Until it has done so
once, it can't serve clients. The same goes for one that was away for so long that the leader sends it a snapshot. A
server that falls behind for a moment under load isn't catching up in this sense.
"""

from __future__ import annotations

import attrs

from raftnode.runtime import Runtime
from raftnode.sessions.replica import Replica
from statemachine.raft import Raft

FAR_BEHIND = 1000
"""How many missing entries take a noticeable time."""
POLL_US = 1_000_000
ESTIMATE_AFTER_US = 2_000_000
"""How long to observe the progress before estimating the rest."""


@attrs.define(slots=True, eq=False)
class CatchingUp:
    """See the module's docstring. It only reads the consensus module and the replica."""

    _raft: Raft
    _replica: Replica
    _is_done: bool = attrs.field(default=False, init=False)
    _wanted_index: int = attrs.field(default=0, init=False)
    """The commit index when this server was last far behind."""
    _begun: tuple[int, int] | None = attrs.field(default=None, init=False)
    """When this server was first seen to be far behind, and its applied index at that time."""

    @property
    def is_far_behind(self) -> bool:
        """Whether many committed entries aren't applied here."""
        return self._raft.known_commit_index - self._replica.applied_index > FAR_BEHIND

    async def watch(self, runtime: Runtime) -> None:
        """Check regularly until this server has caught up."""
        while not self._is_done:
            await runtime.sleep(POLL_US)
            if self.look() and self._begun is None:
                self._begun = runtime.now_us(), self._replica.applied_index

    def left_us(self, now_us: int) -> int:
        """Estimate how long it will still take; 0 if this server has caught up, or can't tell yet.

        While a snapshot is in flight, nothing is applied: then the estimate is as long again as it has taken.
        """
        if not self.look():
            return 0
        if self._begun is None:
            self._begun = now_us, self._replica.applied_index
        begun_us, begun_index = self._begun
        took_us = now_us - begun_us
        if took_us < ESTIMATE_AFTER_US:
            return 0
        applied_index = self._replica.applied_index
        behind = max(self._raft.known_commit_index, self._raft.log.last_index) - applied_index
        return took_us * behind // (applied_index - begun_index) if applied_index > begun_index else took_us

    def look(self) -> bool:
        """Tell whether this server is still catching up."""
        raft = self._raft
        if raft.leader_id is None:
            return False
        incoming = raft.incoming
        if incoming is not None and incoming.last_included_index > self._replica.applied_index:
            if self._is_done:
                self._is_done = False
                self._begun = None
            self._wanted_index = raft.known_commit_index
            return True
        if self._is_done:
            return False
        # A new leader doesn't know yet that its log is committed.
        if self.is_far_behind or raft.log.last_index - self._replica.applied_index > FAR_BEHIND:
            self._wanted_index = raft.known_commit_index
            return True
        if self._replica.applied_index < self._wanted_index:  # The last entries may be large.
            return True
        # Everything that was committed before this term precedes the first entry of it.
        self._is_done = raft.committed_in_term
        return False
