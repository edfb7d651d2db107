"""This server's own batches, from being submitted until their results are known (thesis 6.3).

A batch gets its sequence number when it is first proposed. From then on it is sent again, to this leader or the next,
until this server's replica has applied it. The lanes share the session but have a window each, so that a small
change never queues behind a large file, or behind a series of slow changes.

The window of the small lane follows the throughput, so that it holds a few seconds' worth. On a slow link, more would
be in flight for so long that the leader drops it, and the clients' retries would keep the link full for ever.

A session ends only by an entry in the log, and batches of an ended session are never applied later. So whatever wasn't
applied by then can safely go out again under the next session.

A batch that is withdrawn after it was proposed keeps its sequence number but loses its content. Its client has been
told that the outcome is unknown and may have written something newer; a server that was cut off mustn't come out with
the old change an hour later.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

import attrs

from raftnode.network.proposals import Propose
from raftnode.sessions.replica import Results, SessionProgress


class Lane(enum.IntEnum):
    """Which window a batch uses."""

    SMALL = 1
    BULK = 2
    """For the pieces of large files."""
    SLOW = 3
    """For batches that may take long to apply. Only one is in flight, so other changes pass between them."""


WINDOW_BYTES: Final = {Lane.SMALL: 16 << 20, Lane.BULK: 1 << 20, Lane.SLOW: 1}
"""How much may be proposed and not yet applied, at most."""
SMALL_WINDOW_BYTES_MIN: Final = 512 << 10
"""This takes two seconds at 2 Mbit/s. The window grows from here by the size of each batch that is applied."""
WINDOW_HALF_LIFE_US: Final = 2_000_000


@attrs.define(slots=True, eq=False)
class Submission:
    """One batch of this server's clients."""

    payload: bytes
    done: Callable[[Results], None]
    """Called once, when the batch has been applied, with what the machine returned."""
    lane: Lane = Lane.SMALL
    sequence: int = 0
    """0 until it is first proposed."""
    proposed_bytes: int = 0
    """The batch's share of the window. A withdrawal doesn't free it, since the bytes still cross the network."""
    withdrawn: bool = False
    is_applied: bool = False

    @property
    def proposed(self) -> bool:
        """Whether it may be in somebody's log."""
        return self.sequence > 0


class Submissions:
    """See the module's docstring."""

    def __init__(self) -> None:
        """Begin without a session."""
        self.session = 0
        """The log index of the session; 0 while none is open."""
        self.pending_bytes = 0
        """The size of all batches without a result."""
        self._waiting: dict[Lane, deque[Submission]] = {lane: deque() for lane in Lane}
        self._waiting_count = 0
        self._proposed: deque[Submission] = deque()
        self._next_to_send = 0
        """The position in `_proposed` of the first batch that the current leader wasn't sent."""
        self._sequence = 0
        self._used_bytes = dict.fromkeys(Lane, 0)
        self._window_bytes = WINDOW_BYTES | {Lane.SMALL: SMALL_WINDOW_BYTES_MIN}
        self.shrinks_at_us = 0
        """When :meth:`shrink_window` is due."""

    def __len__(self) -> int:
        """Count the batches without a result, including withdrawn ones that were proposed."""
        return self._waiting_count + len(self._proposed)

    @property
    def in_flight(self) -> int:
        """How many batches are proposed and not yet applied."""
        return len(self._proposed)

    @property
    def in_flight_bytes(self) -> int:
        """The size of these batches."""
        return sum(len(submission.payload) for submission in self._proposed)

    @property
    def is_oldest_sent(self) -> bool:
        """Whether the first of them has gone out since the last :meth:`send_again`."""
        return self._next_to_send > 0

    @property
    def acknowledged(self) -> int:
        """The sequence number up to which all results are known."""
        return self._sequence - len(self._proposed)

    def add(self, submission: Submission) -> None:
        """Take a new batch."""
        self._waiting[submission.lane].append(submission)
        self._waiting_count += 1
        self.pending_bytes += len(submission.payload)

    def rewrite(self, submission: Submission, payload: bytes) -> None:
        """Replace the payload of a waiting batch, which keeps its place."""
        assert not submission.proposed, "a log may have the batch"
        self.pending_bytes += len(payload) - len(submission.payload)
        submission.payload = payload

    def withdraw(self, submission: Submission) -> bool:
        """Stop waiting for a batch. Return True if it was never proposed, so that it won't ever be applied.

        Otherwise it is still applied if a log or a message in flight has it.
        """
        if submission.withdrawn:
            return not submission.proposed
        submission.withdrawn = True
        if submission.proposed:
            self._drop_payload(submission)
            return False
        self._waiting[submission.lane].remove(submission)
        self._waiting_count -= 1
        self.pending_bytes -= len(submission.payload)
        return True

    def _drop_payload(self, submission: Submission) -> None:
        self.pending_bytes -= len(submission.payload)
        submission.payload = b""

    def shrink_window(self, now_us: int) -> None:
        """Halve the window of the small lane for each half-life that has passed."""
        halvings = 1 + (now_us - self.shrinks_at_us) // WINDOW_HALF_LIFE_US
        self.shrinks_at_us += halvings * WINDOW_HALF_LIFE_US
        self._window_bytes[Lane.SMALL] = max(self._window_bytes[Lane.SMALL] >> halvings, SMALL_WINDOW_BYTES_MIN)

    @property
    def can_take(self) -> bool:
        """Whether ``take`` would return anything."""
        if self._next_to_send < len(self._proposed):
            return True
        if self._waiting_count and self.session:
            for lane, waiting in self._waiting.items():
                if waiting and self._used_bytes[lane] < self._window_bytes[lane]:
                    return True
        return False

    def take(self) -> list[Propose]:
        """Return the batches to send to the current leader now."""
        if not self.session:
            return []
        self._fill_windows()
        acknowledged = self.acknowledged
        proposals = []
        for position in range(self._next_to_send, len(self._proposed)):
            submission = self._proposed[position]
            proposals.append(Propose(self.session, submission.sequence, acknowledged, submission.payload))
        self._next_to_send = len(self._proposed)
        return proposals

    def _fill_windows(self) -> None:
        for lane, waiting in self._waiting.items():
            while waiting and self._used_bytes[lane] < self._window_bytes[lane]:
                submission = waiting.popleft()
                self._waiting_count -= 1
                self._sequence += 1
                submission.sequence = self._sequence
                self._proposed.append(submission)
                submission.proposed_bytes = len(submission.payload)
                self._used_bytes[lane] += submission.proposed_bytes

    def send_again(self) -> None:
        """Send all proposed batches again: the leader may lack them."""
        self._next_to_send = 0

    def applied(self, sequence: int, results: Results) -> None:
        """Finish the batch of this session that the replica has just applied."""
        assert self._proposed, "a batch that was never proposed"
        submission = self._proposed.popleft()
        assert submission.sequence == sequence, "batches of a session are applied in sequence"
        if self._next_to_send:
            self._next_to_send -= 1
        self._drop_payload(submission)
        lane = submission.lane
        self._used_bytes[lane] -= submission.proposed_bytes
        if self._window_bytes[lane] + submission.proposed_bytes <= WINDOW_BYTES[lane]:
            self._window_bytes[lane] += submission.proposed_bytes
        submission.is_applied = True
        if not submission.withdrawn:
            submission.done(results)

    def session_opened(self, session: int) -> None:
        """Continue under a new session. Whatever was proposed under the last one and not applied never will be."""
        self.session_ended()
        self.session = session

    def session_ended(self) -> None:
        """Queue everything again that has no result; no session is open."""
        for submission in reversed(self._proposed):
            submission.sequence = 0
            if submission.withdrawn:
                self.pending_bytes -= len(submission.payload)
            else:
                self._waiting[submission.lane].appendleft(submission)
                self._waiting_count += 1
        self._proposed.clear()
        self._next_to_send = 0
        self._sequence = 0
        self._used_bytes = dict.fromkeys(Lane, 0)
        self.session = 0

    def restored(self, session: SessionProgress | None) -> None:
        """Learn from a snapshot how far this server's session has got; None if it has none there.

        The results of batches that were applied meanwhile are in the snapshot.
        """
        if session is None or session.session != self.session:
            if self.session:
                self.session_ended()
            return
        kept: Mapping[int, Results] = session.results
        while self._proposed and self._proposed[0].sequence <= session.sequence:
            sequence = self._proposed[0].sequence
            self.applied(sequence, kept[sequence])
