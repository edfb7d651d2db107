"""Which followers a leader serves at once.

Normally all of them, so the fastest majority answers each request, and a slow follower delays nobody.

A leader is busy if its rounds are frequent, large, or back to back. It then serves only the followers that a majority
needs, which halves its messages and spares the others a flush per round. Requests now depend on each chosen follower,
so it reviews the choice every few milliseconds. If a write or a read has been waiting since the previous review, it
serves everyone again. So does a leader whose followers are too far away to answer between two reviews.

The choice affects only speed: commits and reads count the answers of all voters.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from statemachine.interface.messages import ServerId
from statemachine.roles.leader.progress import Progress
from statemachine.state.core import Core

REVIEW_US: Final = 10_000
ROUND_BYTES: Final = 2 << 10
"""Entries of this size are about as much work as one more round."""
GATHERED_ROUNDS: Final = 5
"""A round of reads that had to gather counts as this many."""
BURST_ROUNDS: Final = 25
"""A leader is busy once it is this many rounds ahead of the pace that ``Options.busy_round_us`` sets."""


class MajorityFirst:
    """One leader's choice of followers."""

    def __init__(self, raft: Core, progress: Mapping[ServerId, Progress]) -> None:
        """Begin by serving everyone."""
        self._raft = raft
        self._progress = progress
        self.deferred: frozenset[ServerId] = frozenset()
        """The followers that aren't served at once."""
        self.review_at_us: int | None = None
        """When to call :meth:`review`; None unless the leader is busy."""
        self._burst_us = BURST_ROUNDS * raft.options.busy_round_us
        self._drained_at_us = 0
        """The load as a leaky bucket: rounds fill it, and it will be empty at this time."""
        self._reviewed_index = 0
        self._reviewed_round = 0
        """The log's end and the latest round at the previous review."""
        self._write_rounds = 0
        """The rounds of new entries since the whole log was last committed."""
        self._appended_at_us = 0

    def appended(self, size_bytes: int) -> None:
        """Count a round of new entries."""
        self._write_rounds += 1
        self._appended_at_us = self._raft.now_us
        self._add_load(self._raft.options.busy_round_us * (ROUND_BYTES + size_bytes) // ROUND_BYTES)

    def reads_begun(self) -> None:
        """Count a round of reads.

        A leader that is short of CPU time gathers many reads into each round, so their rate understates the load.
        """
        rounds = 1 if self._raft.overlaps_reads else GATHERED_ROUNDS
        self._add_load(rounds * self._raft.options.busy_round_us)

    def all_committed(self) -> None:
        """Count the duration of a short round as load, if no other overlapped it.

        Clients that wait for each reply can't write faster than the disks flush, so their rate understates the load.
        """
        duration_us = self._raft.now_us - self._appended_at_us
        if self._write_rounds == 1 and duration_us < REVIEW_US:
            self._drained_at_us += duration_us
        self._write_rounds = 0

    def _add_load(self, load_us: int) -> None:
        """Fill the bucket. Begin the reviews if that makes the leader busy."""
        raft = self._raft
        if self._drained_at_us < raft.now_us:
            self._drained_at_us = raft.now_us
        self._drained_at_us += load_us
        if self.review_at_us is None and raft.options.majority_first and self._is_busy:
            self.review_at_us = raft.now_us

    @property
    def _is_busy(self) -> bool:
        return self._drained_at_us > self._raft.now_us + self._burst_us

    def review(self, round_number: int, answered_round: int) -> bool:
        """Return whether to serve only a majority until the next review: the leader is busy, and nothing is late."""
        if not self._is_busy:
            self.review_at_us = None
            return False
        # The bucket overflows, so that a long period of load is forgotten as quickly as a short one.
        self._drained_at_us = min(self._drained_at_us, self._raft.now_us + 2 * self._burst_us)
        writes_keep_up = self._raft.commit_index >= self._reviewed_index
        reads_keep_up = answered_round >= self._reviewed_round
        self.review_at_us = self._raft.now_us + REVIEW_US
        self._reviewed_index = self._raft.log.last_index
        self._reviewed_round = round_number
        return writes_keep_up and reads_keep_up

    def prefer_fastest(self) -> None:
        """Defer every follower that a majority can do without, slowest first."""
        served = {self._raft.server_id, *self._progress}
        for server in sorted(self._progress, key=self._rank):
            if self._raft.configuration.is_quorum(served - {server}):
                served.remove(server)
        self.deferred = frozenset(self._progress.keys() - served)

    def _rank(self, server: ServerId) -> tuple[bool, int, int, int]:
        """Return a key that is higher for a faster follower. The lowest id wins a tie."""
        progress = self._progress[server]
        return progress.is_connected, progress.match_index, progress.acknowledged_round, -server
