"""What a leader knows of one follower, and how much it may send.

* PROBE: the leader doesn't know yet where the logs agree. It sends one message at a time.
* REPLICATE: the logs agree up to ``match_index``. Entries are pipelined within a window, so ``next_index`` runs ahead.
* SNAPSHOT: the follower needs entries from before the leader's log, so it is sent a snapshot first.

Within a term ``match_index`` only grows, unless the follower has lost what it acknowledged. ``next_index`` is always
above it.
"""

from __future__ import annotations

import enum
from collections import deque
from typing import Final

import attrs

from statemachine.interface.messages import NO_ROUND
from statemachine.state.disk import SnapshotMeta


class ProgressState(enum.Enum):
    """See the module's docstring."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


# Looking up a member of an enumeration is slow up to Python 3.11, and these are needed several times per message.
PROBE: Final = ProgressState.PROBE
REPLICATE: Final = ProgressState.REPLICATE
SNAPSHOT: Final = ProgressState.SNAPSHOT


@attrs.define(slots=True)
class Progress:
    """One follower, as its leader knows it."""

    next_index: int
    last_contact_us: int
    """When the follower last answered in this term, or when the leader was elected."""
    is_connected: bool = True
    """False from the moment when its connection breaks, which shows a failure sooner than its silence."""
    match_index: int = 0
    matched_round: int = 0
    """The leader's round when ``match_index`` last grew."""
    state: ProgressState = PROBE
    probe_sent: bool = False
    """In PROBE: wait for the answer, or until the next heartbeat."""
    inflight: deque[tuple[int, int]] = attrs.field(factory=deque)
    """In REPLICATE: the last index and the size of each unanswered message with entries."""
    inflight_bytes: int = 0
    progressed_us: int = 0
    """When the follower last acknowledged new entries, or was last sent something while nothing was in flight, or was
    last asked whether everything has arrived."""
    position_due: bool = False
    """Ask the follower, in order after all entries or chunks, whether they have arrived."""
    acknowledged_round: int = 0
    """The latest of the leader's rounds that the follower has answered."""
    commit_sent: int = 0
    """The commit index that the follower was last told in order."""
    entries_wanted: int = 0
    """The follower is sent entries up to here as fast as its window allows: it needs them for a read, or it is its
    turn."""
    commit_wanted: int = 0
    """The follower waits for the outcome of entries up to here, so it learns at once that they are committed."""
    reading_from: int = 0
    """In REPLICATE: entries from this index on are being read from disk, if it equals ``next_index``."""
    snapshot: SnapshotMeta | None = None
    """In SNAPSHOT: the snapshot being sent."""
    snapshot_offset: int = 0
    """In SNAPSHOT: the next byte that the follower wants, as far as it has answered."""
    snapshot_round: int = 0
    """In SNAPSHOT: the leader's round when ``snapshot_offset`` last grew."""
    snapshot_sent: int = 0
    """In SNAPSHOT: the end of the last chunk that was sent."""
    chunk_round: int = 0
    """In SNAPSHOT: the leader's round when that chunk was sent."""
    chunks_max: int = 1
    """In SNAPSHOT: how many chunks may be in flight. It grows with each that arrives."""

    @property
    def can_wait(self) -> bool:
        """Whether the follower may get entries later: its log agrees, and it waits for nothing."""
        wants_nothing = self.commit_wanted <= self.commit_sent and self.entries_wanted < self.next_index
        return self.state is REPLICATE and wants_nothing and not self.position_due

    def probe(self, next_index: int) -> None:
        """Start to probe at ``next_index - 1``."""
        self.state = PROBE
        self.next_index = max(next_index, self.match_index + 1)
        self._forget_inflight()
        self.probe_sent = False
        self.snapshot = None

    def lost_its_tail(self, agreeing_index: int) -> None:
        """Start over: the follower no longer has what it acknowledged, because its disk was damaged or replaced."""
        self.match_index = 0
        self.probe(agreeing_index + 1)

    def replicate(self) -> None:
        """Start to pipeline entries after ``match_index``."""
        self.state = REPLICATE
        self.next_index = self.match_index + 1
        self._forget_inflight()
        self.snapshot = None

    def send_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Start to send a snapshot."""
        self.state = SNAPSHOT
        self._forget_inflight()
        self.snapshot = snapshot
        self.continue_snapshot(0)

    def continue_snapshot(self, offset: int) -> None:
        """Send the chunk at this offset next, and wait for the answer: those after it may be lost."""
        self.snapshot_offset = self.snapshot_sent = offset
        self.chunks_max = 1
        self.position_due = False

    def has_lost_chunks(self, wanted_offset: int, round_number: int) -> bool:
        """Return whether an answer that shows no progress proves a loss.

        Otherwise it is only late, and going back for it would lead to more late answers.
        """
        if wanted_offset < self.snapshot_offset:  # The follower has restarted, or has refused the snapshot.
            return round_number > self.snapshot_round or round_number == NO_ROUND
        was_asked_after_all_chunks = round_number > self.chunk_round
        return was_asked_after_all_chunks and wanted_offset < self.snapshot_sent

    def sent(self, last_index: int, size: int, now_us: int) -> None:
        """Note that a message with entries up to ``last_index`` was sent."""
        if not self.inflight:
            self.progressed_us = now_us
        self.inflight.append((last_index, size))
        self.inflight_bytes += size
        self.next_index = last_index + 1
        self.position_due = False

    def matched(self, index: int, round_number: int, now_us: int) -> bool:
        """Note that the follower has everything up to ``index`` on disk; return whether that is news."""
        while self.inflight and self.inflight[0][0] <= index:
            _, size_bytes = self.inflight.popleft()
            self.inflight_bytes -= size_bytes
        if index <= self.match_index:
            return False
        self.match_index = index
        self.matched_round = round_number
        if self.next_index <= index:
            self.next_index = index + 1
        self.progressed_us = now_us
        return True

    def _forget_inflight(self) -> None:
        self.inflight.clear()
        self.inflight_bytes = 0
        self.position_due = False
        self.reading_from = 0
