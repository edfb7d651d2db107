"""What a server has on disk: at its start, and while it runs."""

from __future__ import annotations

from collections import deque

import attrs

from statemachine.interface.events import EntryId, HardState, Stretch
from statemachine.interface.messages import InstallSnapshot, ServerId
from statemachine.state.log import Log

_NEVER_VOTED = HardState(0, None)


@attrs.frozen(slots=True)
class SnapshotMeta:
    """The newest snapshot on disk."""

    last_included_index: int
    last_included_term: int
    size: int
    """Size of its file in bytes."""


@attrs.define(slots=True)
class IncomingSnapshot:
    """A snapshot that a leader is sending."""

    leader_id: ServerId
    leader_term: int
    last_included_index: int
    last_included_term: int
    offset: int = 0
    """The next byte wanted."""
    complete: bool = False
    """The last chunk has arrived; the caller is verifying and loading the snapshot."""

    def includes(self, chunk: InstallSnapshot) -> bool:
        """Return whether a chunk belongs to this snapshot.

        Two leaders' snapshots of one index may differ in their bytes, so the leader counts too.
        """
        return (self.leader_id, self.leader_term, self.last_included_index, self.last_included_term) == (
            chunk.leader_id,
            chunk.term,
            chunk.last_included_index,
            chunk.last_included_term,
        )


@attrs.frozen(slots=True, kw_only=True)
class Restored:
    """What a server finds on its disk when it starts."""

    hard_state: HardState = _NEVER_VOTED
    snapshot: SnapshotMeta | None = None
    stretches: tuple[Stretch, ...] = ()
    """The log's entries in order. The first one follows the snapshot or is covered by it."""
    unloaded_index: int = 0
    """The entries up to this index stay on disk. `stretches` needs to have only the configurations among them."""
    lost_entry: EntryId | None = None
    """Where the log ended before it was damaged, unless the server has caught up since."""

    def build_log(self) -> tuple[Log, bool]:
        """Return the log after the snapshot, and whether the entries on disk agree with the snapshot.

        Entries that disagree are dropped.

        Raises:
            ValueError: Entries are missing, or have a later term than any that was saved.
        """
        snapshot = self.snapshot
        stretches = self.stretches
        index, term = (snapshot.last_included_index, snapshot.last_included_term) if snapshot is not None else (0, 0)
        log = Log(index, term)
        if not stretches:
            return log, True
        next_index = stretches[0].first_index
        if next_index > index + 1:
            raise ValueError(f"the restored log begins at {next_index}, the snapshot ends at {index}")
        agrees = next_index == index + 1
        for stretch in stretches:
            if stretch.first_index != next_index:
                raise ValueError(f"the restored log has no entry {next_index}")
            next_index = stretch.last_index + 1
            agrees = agrees or (stretch.term == term and stretch.first_index <= index <= stretch.last_index)
            if agrees and stretch.last_index > index:
                log.append(stretch.term, stretch.entries[max(index + 1 - stretch.first_index, 0) :])
        if log.last_term > max(self.hard_state.current_term, term):
            raise ValueError("the restored log has entries of a later term than the hard state")
        return log, agrees


@attrs.define(slots=True)
class _Save:
    """Entries being saved."""

    term: int
    index: int
    good_until: int
    """How far the disk will agree with the log once this is saved: to ``index``, or less if the log was truncated."""


class DiskState:
    """Knows how much of the log, the term and the vote is on disk.

    The caller saves asynchronously, and a :class:`~statemachine.interface.events.Persisted` event tells when it is
    done. The log may have been truncated meanwhile. An entry of the same index and term may even have been truncated
    and appended again while the disk still has to overwrite it, so comparing terms isn't enough: each save remembers
    how much of it still counts.
    """

    def __init__(self, persisted_index: int) -> None:
        """Start with a log that is on disk up to ``persisted_index``."""
        self.persisted_index = persisted_index
        """The log is on disk up to here."""
        self.hard_state_due = False
        """The term or the vote has changed since a ready value last included them."""
        self.wait_us = 0
        """How long the disk had been holding up a save, as measured by the caller at the last timeout."""
        self._hard_state_saving: HardState | None = None
        self._saving_since_us = 0
        self._saves: deque[_Save] = deque()

    @property
    def hard_state_is_saved(self) -> bool:
        """Whether the current term and vote are on disk."""
        return not self.hard_state_due and self._hard_state_saving is None

    def save_hard_state(self, hard_state: HardState, now_us: int) -> None:
        """Note that a ready value includes the current term and vote."""
        self.hard_state_due = False
        self._hard_state_saving = hard_state
        self._saving_since_us = now_us

    def hard_state_saved(self, hard_state: HardState, now_us: int) -> int | None:
        """Return how long saving the term and vote took, or None if they have changed since."""
        if hard_state != self._hard_state_saving:
            return None
        self._hard_state_saving = None
        return now_us - self._saving_since_us

    def save_entries(self, last_stretch: Stretch) -> None:
        """Note that a ready value includes entries, the last of which are ``last_stretch``."""
        last_index = last_stretch.last_index
        self._saves.append(_Save(last_stretch.term, last_index, last_index))

    def entries_saved(self, term: int, index: int) -> bool:
        """Note that a save and all before it are done; return whether ``persisted_index`` has grown."""
        for done in self._saves:
            if done.index == index and done.term == term:
                break
        else:
            return False
        while self._saves.popleft() is not done:
            pass
        if done.good_until <= self.persisted_index:
            return False
        self.persisted_index = done.good_until
        return True

    def truncated(self, last_index: int) -> None:
        """Note that the log was truncated: neither the disk nor saves in progress count beyond ``last_index``."""
        self.persisted_index = min(self.persisted_index, last_index)
        for save in self._saves:
            save.good_until = min(save.good_until, last_index)

    def covered(self, index: int) -> None:
        """Note that a snapshot on disk covers the log up to ``index``."""
        self.persisted_index = max(self.persisted_index, index)
