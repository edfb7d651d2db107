"""Searches for a valid order of one file's operations.

This is the algorithm of Wing & Gong 1993 with the cache of Lowe 2017. It adds operations to an order one by one. An
operation may come next if no remaining one returned before it was called, and if the model allows its outcome. If none
can come next, the last choice is undone. A configuration consists of the operations in the order and the resulting
state; each is entered only once. The operations are kept as a set of bits that begins at the first gap, because all
known operations before it are in the order.

Operations with unknown outcomes may be added or not. The search ends when all known ones are in the order.

These shortcuts make it fast without changing the result:

* Acknowledged changes come in the order of their versions, so at most one of them can be next. No change comes before
  all operations that observe an older version, because that version never returns.
* An operation that fits and never changes the state is added at once, without trying alternatives: whatever could come
  before it can also come after it. (If time matters, only if this doesn't raise the earliest possible time.)
* Of several deletions without a version, the one that returned first comes first, because they are interchangeable.
  (Not if time matters.)
* Unknown operations are tried last, and equal ones in order of call. A configuration isn't entered if an equal one was
  entered that had used fewer unknown operations, because those that remain there include those that remain here.
* A change with an unknown outcome is *unseen* until something depends on it. No write follows it, and no unknown
  deletion without a version, because they have the same effect without it. If time doesn't matter and nothing went
  through S3, an unseen change is only tried if it may enable a known operation.
* A change with an unknown outcome, or a put through S3, has the version of an orphan, or the lowest version that isn't
  mentioned. All unmentioned versions are equivalent.

Invariants:

* Operations are removed from the order in reverse.
* Every known operation in the order was called no later than the first return of those that remain.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from enum import Enum
from typing import Final, NamedTuple

import attrs

from lab.linearizability.history import (
    Action,
    Append,
    Cas,
    Delete,
    Deleted,
    DeleteObject,
    Done,
    NotFound,
    PutObject,
    Touch,
    Write,
)
from lab.linearizability.model import NEVER_US, NO_FILE, FileState, Model
from lab.linearizability.prepare import Entry, FileHistory


class Verdict(Enum):
    """The result of a check."""

    LINEARIZABLE = "linearizable"
    VIOLATION = "violation"
    UNDECIDED = "undecided"
    """The work limit was reached. Treat this as a failure."""


class Choice(NamedTuple):
    """An operation that may come next, and the state after it."""

    entry: Entry
    state: FileState


class _Use(NamedTuple):
    """Which changes with unknown outcomes may be useful now, although no reply shows their version."""

    change: bool
    """A write, cas or append."""
    deletion: bool
    """A deletion; if time matters, also a touch."""


_NO_USE: Final = _Use(change=False, deletion=False)
_ANY_USE: Final = _Use(change=True, deletion=True)


class _Undo(NamedTuple):
    """What to restore when an operation is removed, except the counts."""

    state: FileState
    unseen: bool
    earliest_us: int
    first_gap: int
    placed_after_gap: int


@attrs.frozen(slots=True, eq=False)
class DeadEnd:
    """Where the search got furthest."""

    placed: tuple[Choice, ...]
    """The longest valid beginning of an order, each operation with the state after it."""
    state: FileState
    stuck: tuple[Entry, ...]
    """The known operations of which one must come next."""


_NOWHERE: Final = DeadEnd((), NO_FILE, ())


@attrs.define(eq=False)
class Search:
    """One search. Use an object only once."""

    _history: FileHistory
    _model: Model
    _work_limit: int
    """How many configurations may be entered."""
    configurations: int = attrs.field(default=0, init=False)
    """How many configurations were entered."""
    dead_end: DeadEnd = attrs.field(default=_NOWHERE, init=False)
    """Only valid after a violation."""

    _state: FileState = attrs.field(default=NO_FILE, init=False)
    _unseen: bool = attrs.field(default=False, init=False)
    _earliest_us: int = attrs.field(default=-NEVER_US, init=False)
    """The latest call in the order."""
    _first_gap: int = attrs.field(default=0, init=False)
    _placed_after_gap: int = attrs.field(default=0, init=False)
    """Bit ``i`` stands for the known operation ``first gap + i``."""
    _unknown_used: int = attrs.field(default=0, init=False)
    _unknown_used_of: list[int] = attrs.field(init=False)
    """How many operations of each class are in the order."""
    _made: int = attrs.field(default=0, init=False)
    """How many acknowledged changes are in the order."""
    _observers_left: dict[int, int] = attrs.field(init=False)
    _known_left: int = attrs.field(init=False)
    _next: list[int] = attrs.field(init=False)
    """The remaining known operations, as a ring in order of call. The last element is its anchor."""
    _previous: list[int] = attrs.field(init=False)
    _path: list[Choice] = attrs.field(factory=list, init=False)
    _undos: list[_Undo] = attrs.field(factory=list, init=False)
    _class_of: dict[int, int] = attrs.field(init=False)
    _visited: dict[tuple[int, int, FileState, bool, int], list[int]] = attrs.field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        """Begin with an empty order."""
        self._known_left = count = len(self._history.known)
        self._next = [*range(1, count + 1), 0]
        self._previous = [count, *range(count)]
        self._observers_left = dict(self._history.observers)
        self._unknown_used_of = [0] * len(self._history.unknown_classes)
        self._class_of = {
            id(entry): number for number, alike in enumerate(self._history.unknown_classes) for entry in alike
        }

    def run(self) -> Verdict:
        """Search for a valid order."""
        earlier_choices: list[Iterator[Choice]] = []
        choices = self._choices()
        while self._known_left:
            choice = next(choices, None)
            if choice is None:
                self._note_dead_end()
                if not earlier_choices:
                    return Verdict.VIOLATION
                choices = earlier_choices.pop()
                self._remove_last()
                continue
            self._add(choice)
            if self._was_visited():
                self._remove_last()
                continue
            self.configurations += 1
            if self.configurations > self._work_limit:
                return Verdict.UNDECIDED
            earlier_choices.append(choices)
            choices = self._choices()
        return Verdict.LINEARIZABLE

    # Going on and back

    def _add(self, choice: Choice) -> None:
        """Add an operation to the order."""
        entry, state = choice
        self._undos.append(_Undo(self._state, self._unseen, self._earliest_us, self._first_gap, self._placed_after_gap))
        self._path.append(choice)
        self._state = state
        self._earliest_us = max(self._earliest_us, entry.called_us)
        # A touch doesn't count: it may prevent an expiry, which would have a version.
        self._unseen = entry.outcome is None and (self._unseen or not isinstance(entry.action, Touch))
        if entry.outcome is None:
            self._unknown_used |= 1 << entry.index
            self._unknown_used_of[self._class_of[id(entry)]] += 1
            return
        before = self._previous[entry.index]
        after = self._next[entry.index]
        self._next[before] = after
        self._previous[after] = before
        self._known_left -= 1
        self._made += entry.makes > 0
        if entry.observes:
            self._observers_left[entry.observes] -= 1
        bits = self._placed_after_gap | 1 << (entry.index - self._first_gap)
        if bits & 1:
            run = (~bits & (bits + 1)).bit_length() - 1
            self._first_gap += run
            bits >>= run
        self._placed_after_gap = bits

    def _remove_last(self) -> None:
        """Remove the last operation from the order."""
        entry = self._path.pop().entry
        undo = self._undos.pop()
        self._state, self._unseen, self._earliest_us, self._first_gap, self._placed_after_gap = undo
        if entry.outcome is None:
            self._unknown_used ^= 1 << entry.index
            self._unknown_used_of[self._class_of[id(entry)]] -= 1
            return
        self._next[self._previous[entry.index]] = self._previous[self._next[entry.index]] = entry.index
        self._known_left += 1
        self._made -= entry.makes > 0
        if entry.observes:
            self._observers_left[entry.observes] += 1

    def _was_visited(self) -> bool:
        """Return whether an earlier configuration allowed everything that this one allows; if not, remember this."""
        earliest_us = self._earliest_us if self._history.expires else 0
        key = (self._first_gap, self._placed_after_gap, self._state, self._unseen, earliest_us)
        met = self._visited.setdefault(key, [])
        if any(used & self._unknown_used == used for used in met):
            return True
        met.append(self._unknown_used)
        return False

    def _note_dead_end(self) -> None:
        """Remember this order if it is the longest so far."""
        if len(self._path) > len(self.dead_end.placed) or not self.dead_end.stuck:
            self.dead_end = DeadEnd(tuple(self._path), self._state, tuple(self._enabled()[0]))

    # What can come next

    def _enabled(self) -> tuple[list[Entry], int]:
        """Return the known operations that can come next by real time, and the first return of those that remain."""
        known = self._history.known
        following = self._next
        enabled = []
        first_return_us = NEVER_US
        index = following[-1]
        while index < len(known):
            entry = known[index]
            if entry.called_us > first_return_us:
                break
            enabled.append(entry)
            first_return_us = min(first_return_us, entry.returned_us)
            index = following[index]
        return enabled, first_return_us

    def _choices(self) -> Iterator[Choice]:
        """Return what may come next, the most likely first. This is lazy, because the last ones are rarely needed."""
        enabled, first_return_us = self._enabled()
        changes = []
        delete: Choice | None = None
        for entry in enabled:
            for state in self._after(entry, first_return_us):
                choice = Choice(entry, state)
                if state == self._state and self._is_harmless(entry):
                    yield choice
                    return
                if isinstance(entry.outcome, Deleted) and not entry.observes and not self._history.expires:
                    if delete is None or entry.returned_us < delete.entry.returned_us:
                        delete = choice
                else:
                    changes.append(choice)
        yield from changes
        if delete is not None:
            yield delete
        yield from self._unknown_choices(enabled, first_return_us)

    def _is_harmless(self, entry: Entry) -> bool:
        """Return whether adding this operation, which doesn't change the state, can't prevent anything later."""
        if isinstance(entry.outcome, Done):  # A deletion that finds no file now may delete one later.
            return False
        if not self._history.expires:
            return True
        # A touch that changes nothing now may change something later.
        return entry.called_us <= self._earliest_us and type(entry.action) is not Touch

    def _after(self, entry: Entry, first_return_us: int) -> Iterator[FileState]:
        """Return the states to which a known operation may lead."""
        if entry.observes and entry.observes != self._state.version:
            return
        if entry.makes and entry.makes != self._history.made[self._made]:
            return
        if self._unseen and isinstance(entry.action, Write):
            return
        assert entry.outcome is not None, "the outcome is known"
        earliest_us = max(self._earliest_us, entry.called_us)
        made = self._made + (entry.makes > 0)
        for view in self._model.views(self._state, earliest_us, first_return_us):
            if isinstance(entry.action, PutObject) and isinstance(entry.outcome, Done):
                versions = self._free_versions(entry, view, self._orphans_due(), _ANY_USE)
                states = [
                    self._model.change(view, entry.action, each, earliest_us, first_return_us) for each in versions
                ]
            else:
                states = [self._model.answer(view, entry.action, entry.outcome, earliest_us, first_return_us)]
            for state in states:
                if state is not None and self._can_be_completed(state, made, entry.observes):
                    yield state

    def _unknown_choices(self, enabled: Sequence[Entry], first_return_us: int) -> Iterator[Choice]:
        """Return the operations with unknown outcomes that may take effect next and be useful."""
        orphans = self._orphans_due()
        use = self._use(enabled, orphans)
        if use is _NO_USE and not orphans:
            return
        for entry in self._unknown_enabled(first_return_us, orphans):
            earliest_us = max(self._earliest_us, entry.called_us)
            for view in self._model.views(self._state, earliest_us, first_return_us):
                for version in self._free_versions(entry, view, orphans, use):
                    state = self._model.change(view, entry.action, version, earliest_us, first_return_us)
                    if state is not None and self._can_be_completed(state, self._made, 0):
                        yield Choice(entry, state)

    def _unknown_enabled(self, first_return_us: int, orphans: Sequence[int]) -> list[Entry]:
        """Return the first of each class of unknown operations that may come next, the most likely first.

        Those with the content of an orphan that is due come first. Those with the content of a later orphan come last,
        because that one will need them. Of the others, the most recent call is the most likely.
        """
        digests = self._history.digests
        due = {digests.get(version) for version in orphans}
        ranked = []
        for number, alike in enumerate(self._history.unknown_classes):
            used = self._unknown_used_of[number]
            if used == len(alike) or alike[used].called_us > first_return_us:
                continue
            entry = alike[used]
            if not (self._unseen and _is_blind(entry.action)):
                rank = 1
                if entry.digest in self._history.orphan_digests:
                    rank = 0 if entry.digest in due else 2
                ranked.append((rank, -entry.called_us, number, entry))
        return [entry for *_, entry in sorted(ranked)]

    def _orphans_due(self) -> Sequence[int]:
        """Return the orphans that a change may make now: up to the first with remaining observers."""
        orphans = self._history.orphans
        below = self._history.made[self._made] if self._made < len(self._history.made) else NEVER_US
        first = bisect_right(orphans, self._state.last_version)
        due = orphans[first : bisect_left(orphans, below)]
        for count, version in enumerate(due, start=1):
            if self._observers_left.get(version):
                return due[:count]
        return due

    def _use(self, enabled: Sequence[Entry], orphans: Sequence[int]) -> _Use:
        """Return what an unseen change could be useful for."""
        if self._history.expires or self._history.has_s3:
            return _ANY_USE
        # Without expiry, one of these known operations comes after the unseen changes.
        present = append = absent = False
        for entry in enabled:
            if isinstance(entry.outcome, Deleted):
                present = present or not self._state.version
            elif isinstance(entry.outcome, NotFound):
                absent = True
            elif entry.makes and entry.makes == self._history.made[self._made]:
                append = append or isinstance(entry.action, Append)
                absent = absent or isinstance(entry.action, Cas)
        by_unknown = bool(orphans) and self._history.unknown_depend
        if not (present or append or absent or by_unknown):
            return _NO_USE
        return _Use(change=present or append or by_unknown, deletion=absent or append or by_unknown)

    def _free_versions(self, entry: Entry, view: FileState, orphans: Sequence[int], use: _Use) -> Iterator[int]:
        """Return the versions that a change may get if no reply shows its own, as far as they make a difference."""
        if isinstance(entry.action, Delete | DeleteObject | Touch):
            if use.deletion:
                yield 0
            return
        yield from orphans
        if use.change:
            version = view.last_version + 1
            while version in self._history.mentioned or version in self._history.elsewhere:
                version += 1
            yield version

    def _can_be_completed(self, state: FileState, made: int, observes: int) -> bool:
        """Return whether the versions allow all remaining operations to be added later.

        Args:
            state: the state after the next operation.
            made: the number of acknowledged changes in the order by then.
            observes: the version that the next operation observes; 0 if there is none.
        """
        last_version = self._state.last_version
        if state.last_version == last_version:
            return True
        history = self._history
        if made < len(history.made) and history.made[made] <= state.last_version:
            return False
        if history.digests.get(state.version, state.digest) != state.digest:
            return False
        first = bisect_left(history.observed, last_version)
        end = bisect_right(history.observed, state.last_version - (state.version > 0))
        return all(self._observers_left[version] == (version == observes) for version in history.observed[first:end])


def _is_blind(action: Action) -> bool:
    """Return whether the action's effect doesn't depend on the file, except that a deletion needs one."""
    return isinstance(action, Write) or action == Delete(None)
