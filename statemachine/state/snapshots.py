"""Snapshots: receiving them from a leader, and compacting the log (thesis 5.1, Figure 5.3).

The caller keeps a snapshot as a file; this package knows its last entry and its size. Chunks are taken in order, and
each answer names the next byte wanted, so a transfer continues after a lost message or a new connection.

The log and the commit index change only when the caller reports that the snapshot is on disk, verified and loaded.
Until then heartbeats are answered as usual, so a long transfer causes no election. From the last chunk until then no
further chunk is taken, so the caller handles one snapshot at a time. That may outlast the leader, so this is the one
part of a follower's work that doesn't end with the role.
"""

from __future__ import annotations

from statemachine.interface.events import SnapshotInstalled, SnapshotRefused, SnapshotTaken
from statemachine.interface.messages import NO_ROUND, InstallSnapshot, InstallSnapshotResult, ServerId
from statemachine.interface.ready import ChunkReceived
from statemachine.state.core import Core
from statemachine.state.disk import IncomingSnapshot, SnapshotMeta


def receive_chunk(raft: Core, sender: ServerId, message: InstallSnapshot) -> bool:
    """Take a chunk from the current leader; return whether it was the one wanted.

    2. "Create new snapshot file if first chunk (offset is 0)."
    3. "Write data into snapshot file at given offset."
    4. "Reply and wait for more data chunks if done is false" (Figure 5.3).

    A snapshot of what is committed here already is answered as installed.
    """
    if message.last_included_index <= raft.commit_index:
        _answer(raft, sender, message.last_included_index, installed=True, round_number=message.round_number)
        return False
    incoming = raft.incoming
    if incoming is not None and incoming.complete:
        return False
    if incoming is None or not incoming.includes(message):
        incoming = raft.incoming = IncomingSnapshot(
            sender, message.term, message.last_included_index, message.last_included_term
        )
    is_wanted = message.offset == incoming.offset
    if is_wanted:
        raft.output.chunks_received.append(ChunkReceived(sender, message))
        incoming.offset += len(message.data)
        incoming.complete = message.done
    if not incoming.complete:
        _answer(raft, sender, message.last_included_index, offset=incoming.offset, round_number=message.round_number)
    return is_wanted


def _answer(
    raft: Core,
    leader_id: ServerId,
    last_included_index: int,
    *,
    offset: int = 0,
    installed: bool = False,
    round_number: int = NO_ROUND,
) -> None:
    result = InstallSnapshotResult(raft.current_term, last_included_index, offset, installed, round_number)
    raft.send_after_save(leader_id, result)


def finish_incoming(raft: Core, leader_id: ServerId | None, event: SnapshotInstalled | SnapshotRefused) -> None:
    """Tell the leader whether the snapshot was installed, if it still leads. If not installed, it is sent again."""
    if isinstance(event, SnapshotInstalled):
        _continue_after(raft, event)
    incoming, raft.incoming = raft.incoming, None
    if incoming is not None and (incoming.leader_id, incoming.leader_term) == (leader_id, raft.current_term):
        _answer(raft, incoming.leader_id, event.last_included_index, installed=isinstance(event, SnapshotInstalled))


def _continue_after(raft: Core, event: SnapshotInstalled) -> None:
    """Continue the log after a snapshot that the application has loaded.

    5. "If existing log entry has same index and term as snapshot's last included entry, retain log entries
       following it."
    6. "Discard the entire log" otherwise (Figure 5.3).
    """
    index = event.last_included_index
    term = event.last_included_term
    if raft.snapshot is None or index > raft.snapshot.last_included_index:
        raft.snapshot = SnapshotMeta(index, term, event.size)
        if raft.log.term_at(index) == term:
            raft.compact_log(index + 1)
        else:
            raft.reset_log(index, term, event.configuration)
        raft.advance_commit_index(index)


def snapshot_taken(raft: Core, event: SnapshotTaken) -> None:
    """Drop the entries that a new snapshot covers, except those kept for slow followers (thesis 5.1.3).

    The event may repeat the present snapshot's index: then the new file replaces a damaged one.
    """
    if raft.snapshot is not None and event.last_included_index < raft.snapshot.last_included_index:
        return
    assert event.last_included_index <= raft.commit_index, "a snapshot of what isn't committed"
    raft.snapshot = SnapshotMeta(event.last_included_index, event.last_included_term, event.size)
    raft.compact_log(min(event.first_index_kept, event.last_included_index + 1))
