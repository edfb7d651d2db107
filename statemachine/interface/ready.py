"""What a server has to do now.

The caller may do these things in this order:

1. Send ``messages`` at once, even before anything is saved. (A leader writes its disk in parallel with its followers,
   thesis 10.2.1.)
2. Save ``hard_state`` and ``stretches`` together, then step :class:`~statemachine.interface.events.Persisted`.
3. Send ``messages_after_save`` when this ready value and all before it are saved.
4. Apply entries up to ``commit_index`` in order, at any pace.
5. Answer the reads of a confirmed barrier when its read index is applied.
"""

from __future__ import annotations

import attrs

from statemachine.interface.events import HardState, Stretch
from statemachine.interface.immutable import immutable
from statemachine.interface.messages import InstallSnapshot, Message, ServerId


@immutable
class Outgoing:
    """One message to one server."""

    to: ServerId
    message: Message
    urgent: bool
    """The message may overtake earlier ones, like votes, heartbeats and answers. Entries have to stay in order."""


@immutable
class ChunkToSend:
    """A piece of a snapshot to read from disk and send as an InstallSnapshot."""

    to: ServerId
    header: InstallSnapshot
    """The message, without its ``data``."""
    length: int
    """Size of ``data``, which begins at ``header.offset`` in the snapshot's file."""

    def with_data(self, data: bytes) -> InstallSnapshot:
        """Return the message to send."""
        header = self.header
        return InstallSnapshot(
            header.term,
            header.leader_id,
            header.last_included_index,
            header.last_included_term,
            header.offset,
            data,
            header.done,
            header.round_number,
        )


@immutable
class EntriesToRead:
    """Entries to read from disk for a follower, then to step as EntriesRead. Reading only the first ones is fine."""

    to: ServerId
    first_index: int
    last_index: int


@immutable
class ChunkReceived:
    """A piece of a snapshot to write before ``messages_after_save`` are sent."""

    sender: ServerId
    chunk: InstallSnapshot
    """Offset 0 begins a new snapshot and replaces any unfinished one. After the last chunk (``done``) the caller
    verifies and loads the snapshot and steps SnapshotInstalled or SnapshotRefused."""


@immutable
class BarrierConfirmed:
    """The reads of this barrier may be answered once ``read_index`` is applied."""

    barrier: int
    read_index: int


@immutable
class LogReset:
    """Replace the whole log on disk by an empty one that continues after a snapshot."""

    last_included_index: int
    last_included_term: int


@attrs.define(slots=True)
class Ready:
    """Everything to do; see the module's docstring for the order."""

    hard_state: HardState | None = None
    log_reset: LogReset | None = None
    """To do before ``stretches`` are saved."""
    stretches: list[Stretch] = attrs.field(factory=list)
    """Entries to save, in order. Each stretch replaces all entries from its first index on."""
    messages: list[Outgoing] = attrs.field(factory=list)
    messages_after_save: list[Outgoing] = attrs.field(factory=list)
    commit_index: int = 0
    barriers: list[BarrierConfirmed] = attrs.field(factory=list)
    barriers_failed: list[int] = attrs.field(factory=list)
    """Barriers that couldn't be confirmed, because no leader is known or it changed. Try again with new numbers."""
    refused: list[bytes] = attrs.field(factory=list)
    """Submitted entries that weren't accepted: this server doesn't lead, or is handing over."""
    chunks_to_send: list[ChunkToSend] = attrs.field(factory=list)
    chunks_received: list[ChunkReceived] = attrs.field(factory=list)
    entries_to_read: list[EntriesToRead] = attrs.field(factory=list)
    peers: frozenset[ServerId] | None = None
    """The servers to exchange messages with from now on, before ``messages`` are sent; None if they are the same."""

    @property
    def must_save(self) -> bool:
        """Whether there is anything to save."""
        return self.hard_state is not None or bool(self.stretches) or self.log_reset is not None

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to do."""
        return not (
            self.messages
            or self.messages_after_save
            or self.must_save
            or self.barriers
            or self.barriers_failed
            or self.refused
            or self.chunks_received
            or self.chunks_to_send
            or self.entries_to_read
            or self.peers is not None
        )
