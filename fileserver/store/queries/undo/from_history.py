"""Reads the changes of files from the history, for the files and periods that no retention rule covers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import attrs

from fileserver.model.events import Event, EventKind
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import UNRECORDED, Instant
from fileserver.model.locks.lock_marks import is_lock
from fileserver.store.queries.undo.period import FileStep, Period
from fileserver.store.state import State
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.name_index import NameRange
from fileserver.store.tables.history.replaced import LOST_VERSION, unpack_attributes
from fileserver.store.tables.history.slots import OneChange

_REMOVALS: Final = (EventKind.DELETE, EventKind.EXPIRE)


class _Written(NamedTuple):
    """What is known of a version from the change that has replaced it, or from the current file."""

    version: int = 0
    is_lock: bool = False
    modified_us: int = 0


_NOT_WRITTEN: Final = _Written()


def _current(state: State, name: Name) -> _Written:
    file = state.table.get(name)
    return _NOT_WRITTEN if file is None else _Written(file.version, is_lock(file), file.modified_us)


def _replaced_by(history: History, change: int) -> _Written:
    version, _, modified_us, packed = history.replaced[change]
    was_lock = bool(packed) and is_lock(File(version, 0, 0, b"", unpack_attributes(packed)), UNRECORDED)
    return _Written(version, was_lock, modified_us)


def instant_of(history: History, event: Event, modified_us: int = 0) -> Instant:
    """Return when a change's transaction began. ``modified_us`` is the date of the content that it left, if known."""
    date_us = history.dates.recorded_us(event.version)
    if not date_us:
        is_own_date = modified_us and not _lineage_of(history, event.version)  # A rename keeps an older date.
        date_us = modified_us if is_own_date else max(history.dates.estimated_us(event.clock_us), modified_us)
    return Instant(history.transactions.start_of(event.version), date_us)


def _lineage_of(history: History, version: int) -> int:
    slot, _ = history.slot_of(version)
    return slot.lineage if isinstance(slot, OneChange) else 0


@attrs.define
class StepReader:
    """Turns events into steps. Both halves of a rename refer to one lineage, which is how it pairs them."""

    _state: State
    _transaction: int = 0
    """The first version of the transaction that the next two fields describe."""
    _taken: dict[int, list[int]] = attrs.Factory(dict)
    """The changes that took each lineage from a file."""
    _given: dict[int, list[int]] = attrs.Factory(dict)
    """The changes that gave each of those lineages to a file."""

    def single_step(self, event: Event, *, with_details: bool) -> FileStep:
        """Return any one change. Only ``with_details`` does it search for the version's date, and for a lock's mark."""
        history = self._state.history
        written = _NOT_WRITTEN
        if with_details and event.kind not in _REMOVALS:
            written = _current(self._state, event.name)
            if written.version != event.version:
                written = _replaced_by(history, next(search.changes_replacing(history, event.name, event.version), 0))
        return self.step(event, written, _replaced_by(history, event.version))

    def step(self, event: Event, written: _Written, replaced: _Written) -> FileStep:
        """Return a change, given the version that it has left and the one that it has replaced."""
        history = self._state.history
        before = 0 if replaced.is_lock else replaced.version
        if event.version < history.first_with_content:
            before = LOST_VERSION
        began = instant_of(history, event, written.modified_us)
        if event.kind is EventKind.DELETE:
            target = self._target_of(event, began.version)
            return FileStep(began, event.client, before, 0, change=event.version, target=target)
        if event.kind is EventKind.EXPIRE or written.is_lock:
            is_expiry = event.kind is EventKind.EXPIRE
            return FileStep(began, event.client, before, 0, is_expiry=is_expiry, change=event.version)
        source = self._source_of(event, began.version)
        return FileStep(began, event.client, before, event.version, source=source, change=event.version)

    def other_half(self, event: Event, transaction: int) -> Name | None:
        """Return the other name if a change is half of a rename, given the first version of its transaction."""
        if event.kind not in _REMOVALS:
            return self._source_of(event, transaction)
        return self._target_of(event, transaction) if event.kind is EventKind.DELETE else None

    def _source_of(self, event: Event, transaction: int) -> Name | None:
        """Return the name from which a change has moved its file."""
        lineage = _lineage_of(self._state.history, event.version)
        if not lineage:
            return None
        self._read(transaction)
        return self._other_name(event, self._taken.get(lineage, ()))

    def _target_of(self, event: Event, transaction: int) -> Name | None:
        """Return the name to which a deleted file has moved. A rename writes that name first."""
        in_lineage = self._state.history.replaced.in_lineages.get(event.version)
        if in_lineage is None:
            return None
        self._read(transaction)
        writes = self._given.get(in_lineage[0], [])
        return self._other_name(event, (change for change in reversed(writes) if change < event.version))

    def _other_name(self, event: Event, changes: Iterable[int]) -> Name | None:
        history = self._state.history
        names = (history.change(change).name for change in changes if change >= history.first_version)
        return next((name for name in names if name != event.name), None)

    def _read(self, transaction: int) -> None:
        if self._transaction == transaction:
            return
        history = self._state.history
        versions = range(max(transaction, history.first_version), history.transactions.end_of(transaction) + 1)
        in_lineages = history.replaced.in_lineages
        self._transaction = transaction
        self._taken = {}
        self._given = {}
        for change in filter(in_lineages.__contains__, versions):
            self._taken.setdefault(in_lineages[change][0], []).append(change)
        for change in versions if self._taken else ():
            if (lineage := _lineage_of(history, change)) in self._taken:
                self._given.setdefault(lineage, []).append(change)


@attrs.define
class HistorySteps:
    """The changes of some files since a period began, newest first for each file. None lets the caller pause.

    Before cluster version 10, a snapshot didn't tell a change that created its file from one that replaced a purged or
    oversized version. Such a change is *doubtful*, and is held back until its file's previous change settles that.
    """

    _state: State
    _names: NameRange
    _period: Period
    is_complete: bool = False
    """After the iteration: whether the history has reached back to the beginning of the period."""
    _written: dict[Name, _Written] = attrs.Factory(dict)
    _doubtful: dict[Name, FileStep] = attrs.Factory(dict)
    _reader: StepReader = attrs.Factory(lambda self: StepReader(self._state), takes_self=True)

    def __iter__(self) -> Iterator[tuple[Name, FileStep] | None]:
        yield from self._since_period_began()
        yield from self._settle_doubts()

    def _since_period_began(self) -> Iterator[tuple[Name, FileStep] | None]:
        history = self._state.history
        period = self._period
        versions = range(period.first_version, period.now + 1)
        for start, found in search.find(history, self._names, versions, reverse=True):
            for version, name in reversed(found.items()):
                if version < history.first_version:  # The history has been trimmed during a pause.
                    return
                event = history.change(version)
                step = self._step(event)
                if period.begins_after(step.began):
                    self.is_complete = True
                    return
                if name in self._doubtful:
                    yield self._settle(name, was_missing=event.kind in _REMOVALS)
                if self._is_doubtful(event, step):
                    self._doubtful[name] = step
                    yield None
                else:
                    yield name, step
            if self._is_before_period(start):
                self.is_complete = True
                return
            yield None
        self.is_complete = self._reaches_back()

    def _is_doubtful(self, event: Event, step: FileStep) -> bool:
        history = self._state.history
        if event.version >= history.first_with_lost_marks or history.replaced[event.version].version:
            return False
        return bool(step.after) or event.kind in _REMOVALS  # An undo leaves locks alone anyway.

    def _settle_doubts(self) -> Iterator[tuple[Name, FileStep] | None]:
        """Search further back for the previous changes of the files that are still doubtful."""
        history = self._state.history
        doubtful = self._doubtful
        earlier = range(max((step.change for step in doubtful.values()), default=0))
        for _, found in search.find(history, self._names, earlier, reverse=True):
            for version, name in reversed(found.items()):
                is_previous = name in doubtful and history.first_version <= version < doubtful[name].change
                if is_previous:
                    yield self._settle(name, was_missing=history.change(version).kind in _REMOVALS)
            if not doubtful:
                return
            yield None
        has_all_changes = history.first_version <= 1
        for name in [*doubtful]:
            yield self._settle(name, was_missing=has_all_changes)

    def _settle(self, name: Name, *, was_missing: bool) -> tuple[Name, FileStep]:
        step = self._doubtful.pop(name)
        return name, step if was_missing else step._replace(before=LOST_VERSION)

    def _is_before_period(self, version: int) -> bool:
        history = self._state.history
        if not history.first_version <= version < history.next_version:
            return False
        return self._period.begins_after(instant_of(history, history.change(version)))

    def _reaches_back(self) -> bool:
        history = self._state.history
        if not history.limit_bytes:
            return self._period.first_version > self._period.now
        is_known = history.first_version <= max(self._period.first_version, 1)
        return is_known or self._is_before_period(history.first_version)

    def _step(self, event: Event) -> FileStep:
        written = self._written.get(event.name) or _current(self._state, event.name)
        replaced = _replaced_by(self._state.history, event.version)
        self._written[event.name] = replaced
        return self._reader.step(event, written if written.version == event.version else _NOT_WRITTEN, replaced)
