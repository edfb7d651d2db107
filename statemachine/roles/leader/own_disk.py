"""Whether the leader's own disk hangs, while those of a majority work.

Entries are committed without the leader's disk, and its heartbeats go on. So nobody else would notice that the leader
has to keep everything in memory that it can't save.

A slow disk is no reason to hand over, since the next leader's may be as slow. So when the disk has held up a save
for an election timeout, the leader appends an empty entry. If a majority saves that while the leader is still waiting,
the other disks are better.

A late save alone doesn't prove anything: on a busy machine, it spends most of its time waiting for a CPU, on its way to
a thread and back. So the caller measures the wait for the disk itself, and reports it with each timeout.
"""

from __future__ import annotations

from statemachine.state.core import Core


class OwnDisk:
    """Watches one leader's saves."""

    def __init__(self, raft: Core) -> None:
        """Begin to watch."""
        self._raft = raft
        self._saved_index = 0
        self._since_us = raft.now_us
        """Since when no save has ended."""
        self._probe_index = 0
        """The empty entry; 0 if there is no need for one."""

    def needs_probe(self) -> bool:
        """Return whether to append an empty entry now. Ask with every heartbeat."""
        raft = self._raft
        saved_index = raft.disk.persisted_index
        if saved_index != self._saved_index or saved_index == raft.log.last_index:
            self._saved_index = saved_index
            self._since_us = raft.now_us
        waited_us = min(raft.disk.wait_us, raft.now_us - self._since_us)
        if waited_us < raft.options.election_timeout_us_max:
            self._probe_index = 0
            return False
        if self._probe_index:
            return False
        self._probe_index = raft.log.last_index + 1
        return True

    @property
    def hangs(self) -> bool:
        """Whether a majority has saved the empty entry, and this server hasn't."""
        raft = self._raft
        return raft.disk.persisted_index < self._probe_index <= raft.commit_index
