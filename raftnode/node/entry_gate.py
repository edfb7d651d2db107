"""Keeps entries out of the log until their attachments (:mod:`raftnode.attachments`) are on this server's disk.

The gate stands in front of Raft, which only sees a network that has delayed or lost some messages. So Raft's guarantees
hold as they are, and a node with an entry also has its attachments. Heartbeats and votes never wait: a server must be
able to elect another leader if the attachments have died with the last one.

* A follower *holds* the leader's messages from the first such entry on. The leader's window limits their size.
* A leader holds another server's proposals from the first such batch on, for a while. That server sends them again.

A voter whose disk is full lets entries pass, since a majority has flushed their attachments before they were proposed.
Otherwise one more failure would end all locks, and the deletes that make room. It says that it lacks attachments until
it has fetched them, which keeps the others from being removed (:mod:`raftnode.disk_tasks.disk_space`). A new server has
no such excuse, since it may be about to replace the last one that has the attachments.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

import attrs

from raftnode.attachments import NEEDS_ATTACHMENTS, Attachments
from raftnode.disk_tasks.disk_space import DiskSpace
from raftnode.network.proposals import Proposals, Propose
from raftnode.sessions.entries import HEADER_BYTES, needs_attachments
from raftnode.sessions.proposer import RESEND_US
from statemachine.interface.messages import AppendEntries
from statemachine.raft import Raft

RETRY_US: Final = 250_000
PROPOSALS_HELD_US: Final = RESEND_US // 2
"""Held proposals are dropped before their sender repeats them, so they can't pile up."""
LOOKAHEAD: Final = 64
"""For how many entries a follower gets attachments at once. One at a time, it would never catch up."""


@attrs.define
class _Attempt:
    """An attempt to get the attachments of one batch."""

    has_succeeded: bool = False
    retry_us: int | None = None
    """Set when it has failed."""


@attrs.define(eq=False)
class EntryGate:
    """See the module's docstring. The node passes it the messages that it may have to hold."""

    _raft: Raft
    _disk_space: DiskSpace
    _attachments: Attachments
    _now_us: Callable[[], int]
    _wake: Callable[[], None]
    held: deque[AppendEntries] = attrs.field(factory=deque, init=False)
    """Messages of the current leader with consecutive entries. For reading only."""
    held_proposals: dict[int, tuple[int, tuple[Propose, ...]]] = attrs.field(factory=dict, init=False)
    """By sender, until when to hold which batches. For reading only."""
    reading_us: int = attrs.field(default=0, init=False)
    """The leader's latest reading of the cluster clock. The readings of held messages are outdated."""
    _attempts: dict[bytes, _Attempt] = attrs.field(factory=dict, init=False)
    """By payload."""
    _term: int = attrs.field(default=0, init=False)

    def admit_proposals(self, sender: int, proposals: Proposals) -> Proposals:
        """Return the batches that may be appended now, beginning with those that were held."""
        self._enter(self._raft.current_term)
        until_us = 0
        if sender in self.held_proposals:
            held_until_us, earlier = self.held_proposals.pop(sender)
            if self._now_us() < held_until_us:
                until_us = held_until_us
                proposals = Proposals((*earlier, *proposals.items))
        for count, item in enumerate(proposals.items):
            if item.payload.startswith(NEEDS_ATTACHMENTS):
                if not (self._raft.is_leader and (self._is_exempt or self._obtain(item.payload, sender))):
                    until_us = until_us or self._now_us() + PROPOSALS_HELD_US
                    self.held_proposals[sender] = until_us, proposals.items[count:]
                    return Proposals(proposals.items[:count])
                self._attempts.pop(item.payload, None)
        return proposals

    def admit(self, message: AppendEntries, reading_us: int) -> AppendEntries:
        """Return a leader's message if it needn't wait. Otherwise return a heartbeat, and `release` it later."""
        raft = self._raft
        held = self.held
        if message.term < raft.current_term:
            return message
        self._enter(message.term)
        self.reading_us = max(self.reading_us, reading_us)
        if held and message.prev_log_index > held[0].prev_log_index:
            # Refusing this message would make the leader send the held entries again and again.
            if message.entries and message.prev_log_index == held[-1].prev_log_index + len(held[-1].entries):
                held.append(message)
        elif message.entries and message.prev_log_index <= raft.log.last_index:
            held.clear()
            held.append(message)
        else:
            return message
        return _with(message, 0, 0, ())

    def release(self) -> Iterator[AppendEntries]:
        """Yield the held messages, or their beginnings, that needn't wait any more."""
        self._enter(self._raft.current_term)
        held = self.held
        while held:
            message = held[0]
            count = self._count_admitted(message)
            if count == len(message.entries):
                yield held.popleft()
                continue
            if count:
                index = message.prev_log_index
                entries = message.entries
                held[0] = _with(message, index + count, message.entries_term, entries[count:])
                yield _with(message, index, message.prev_log_term, entries[:count])
            return

    def _enter(self, term: int) -> None:
        """Forget what belongs to earlier terms."""
        if term > self._term:
            self._term = term
            self.reading_us = 0
            self.held.clear()
            self.held_proposals.clear()
            self._attempts.clear()

    def _count_admitted(self, message: AppendEntries) -> int:
        """Return how many entries of the first held message may pass."""
        for count, entry in enumerate(message.entries):
            if needs_attachments(entry):
                is_known = message.prev_log_index + count < self._raft.commit_index
                payload = entry[HEADER_BYTES:]
                if not (is_known or self._is_exempt or self._obtain(payload, message.leader_id)):
                    if count or len(self._attempts) == 1:  # Once is enough, although each turn looks at this entry.
                        self._look_ahead(count)
                    return count
                self._attempts.pop(payload, None)
        return len(message.entries)

    def _look_ahead(self, first: int) -> None:
        entries = islice((entry for message in self.held for entry in message.entries), first, None)
        for entry in islice(filter(needs_attachments, entries), LOOKAHEAD):
            self._obtain(entry[HEADER_BYTES:], self.held[0].leader_id)

    @property
    def _is_exempt(self) -> bool:
        return self._disk_space.may_lack_attachments

    def _obtain(self, payload: bytes, sender: int) -> bool:
        """Return whether a batch has its attachments, and keep trying to get them."""
        attempt = self._attempts.get(payload)
        if attempt is None or (attempt.retry_us is not None and attempt.retry_us <= self._now_us()):
            attempt = self._attempts[payload] = _Attempt()

            def done(has_succeeded: bool) -> None:
                attempt.has_succeeded = has_succeeded
                if has_succeeded:
                    self._wake()
                else:
                    attempt.retry_us = self._now_us() + RETRY_US

            self._attachments.obtain(payload, sender, done)
        return attempt.has_succeeded


def _with(message: AppendEntries, index: int, term: int, entries: tuple[bytes, ...]) -> AppendEntries:
    """Return a message that the leader could have sent too, with other entries after the one of this index and term."""
    entries_term = message.entries_term if entries else 0
    return AppendEntries(
        message.term, message.leader_id, index, term, entries_term, entries, message.leader_commit, message.round_number
    )
