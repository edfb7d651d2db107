"""What can happen to a server: the events that :meth:`statemachine.raft.Raft.step` takes.

Every event may come at any time and in any role. Events that don't apply are ignored or refused; they are never an
error. Times are whole microseconds on a monotonic clock.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

from statemachine.interface.configuration import Configuration
from statemachine.interface.immutable import immutable
from statemachine.interface.messages import Message, ServerId


class EntryId(NamedTuple):
    """Identifies a log entry. Of two logs, the one whose last entry is greater is more up-to-date (thesis 3.6.1)."""

    term: int
    log_index: int


NO_ENTRY: Final = EntryId(0, 0)


@immutable
class HardState:
    """What must be on disk before other servers hear of it (thesis, Figure 3.1, persistent state)."""

    current_term: int
    voted_for: ServerId | None
    may_have_forgotten: bool = False
    """The server started with an empty or damaged disk and hasn't caught up yet. It may have had votes and entries
    that are lost now; see :mod:`statemachine.roles.candidacy`."""


@immutable
class Stretch:
    """Consecutive log entries of one term. They replace all entries at these indexes and later."""

    first_index: int
    term: int
    entries: tuple[bytes, ...]

    @property
    def last_index(self) -> int:
        """The last entry's index."""
        return self.first_index + len(self.entries) - 1


@immutable
class Submit:
    """Entries to append to the replicated log, if this server leads."""

    entries: tuple[bytes, ...]
    waiting: frozenset[ServerId] = frozenset()
    """Other servers that wait for the outcome. They learn at once that the entries are committed, not just with the
    next entries or heartbeat."""


@immutable
class Receive:
    """A message has arrived."""

    sender: ServerId
    message: Message


@immutable
class Persisted:
    """Everything that a ready value and those before it said to save is on disk.

    If several ready values are saved together, one event for the last is enough. The term is needed because an entry
    may be overwritten while it is being saved.
    """

    term: int
    """The term of the ready value's last stretch; 0 if it had no entries."""
    index: int
    """The index of that stretch's last entry; 0 if there were no entries."""
    hard_state: HardState | None = None
    """The ready value's hard state, if it had one."""


@immutable
class Timeout:
    """``Raft.deadline_us`` may have passed."""

    disk_wait_us: int = 0
    """How long the disk has been holding up the current save. Time spent waiting for a CPU doesn't count."""


@immutable
class ReadBarrier:
    """Reads have to wait for a barrier: the index that must be applied before they are answered (thesis 6.4)."""

    barrier: int
    """A number below 2**61 that isn't used again until the server restarts."""


@immutable
class OverlapReads:
    """Choose whether a leader begins a round for new reads at once, or lets them gather while one is in flight."""

    is_enabled: bool


@immutable
class SnapshotTaken:
    """A snapshot of the applied state is on disk, so the log up to its last entry may be dropped."""

    last_included_index: int
    last_included_term: int
    size: int
    """Size of the snapshot's file in bytes."""
    first_index_kept: int
    """Entries before this index are dropped. Some may be kept for slow followers."""


@immutable
class SnapshotInstalled:
    """A received snapshot is on disk, verified, and loaded by the application.

    An application whose state is newer than the snapshot keeps that state; the event is the same.
    """

    last_included_index: int
    last_included_term: int
    size: int
    configuration: Configuration | None = None
    """The members as of the snapshot; None if they never changed."""


@immutable
class SnapshotRefused:
    """A received snapshot is damaged or couldn't be written: it has to be sent again."""

    last_included_index: int


@immutable
class SnapshotReplaced:
    """The snapshot that a follower is being sent is no longer on disk, because there are newer ones."""

    to: ServerId


@immutable
class LimitMemory:
    """Drop the oldest entries from memory until the rest has at most ``bytes_max`` bytes.

    Only entries up to ``last_index`` that are committed and on disk are dropped. They are read back when needed.
    """

    bytes_max: int
    last_index: int


@immutable
class EntriesRead:
    """Entries that a ready value asked for, all of one term; empty if a snapshot has replaced them."""

    to: ServerId
    first_index: int
    entries: tuple[bytes, ...]


@immutable
class TransferLeadership:
    """Hand leadership to another server (thesis 3.10)."""

    target: ServerId | None = None
    """None for the voter that is furthest along."""


@immutable
class ChangeMembers:
    """Change the voters and learners to these, if :meth:`statemachine.raft.Raft.why_no_change` allows it (thesis 4)."""

    target: Configuration


@immutable
class PeerConnected:
    """There is a new connection to a server: messages on the old one may be lost."""

    server: ServerId


@immutable
class PeerDisconnected:
    """A connection to or from a server broke: the server may have died."""

    server: ServerId


@immutable
class PeerWatching:
    """A server has begun or ceased to wait for every entry. A leader tells it each commit at once while it waits."""

    server: ServerId
    is_watching: bool


Event: TypeAlias = (
    Submit
    | Receive
    | Persisted
    | Timeout
    | ReadBarrier
    | OverlapReads
    | SnapshotTaken
    | SnapshotInstalled
    | SnapshotRefused
    | SnapshotReplaced
    | LimitMemory
    | EntriesRead
    | TransferLeadership
    | ChangeMembers
    | PeerConnected
    | PeerDisconnected
    | PeerWatching
)
