"""Reads the changes of files from the safety net, together with any rows of retention rules.

The net skips some changes without noting that (:mod:`fileserver.store.tables.net.net`). So this relies on nothing but
the rows themselves: each has to record its beginning, and to begin where the one before it has ended. Anything else
is a *hole*, in which the file may have been written any number of times.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from operator import attrgetter
from typing import Final

import attrs

from fileserver.model.files import DATE_US_MAX, VERSION_MAX, File, Name
from fileserver.model.keeping.kept import BEGINNING, Gap, Instant
from fileserver.model.locks.lock_marks import is_lock
from fileserver.store.queries.undo.from_rows import step_of
from fileserver.store.queries.undo.period import FileStep, Period
from fileserver.store.state import State
from fileserver.store.tables.history.replaced import LOST_VERSION
from fileserver.store.tables.kept.row import BARE, CURRENT, KEPT, NULL, Row
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.net.rows import UNRECORDED_END, UNRECORDED_START

_END: Final = Instant(VERSION_MAX, DATE_US_MAX)
_id_of: Final = attrgetter("id")


def beyond_net(state: State, prefix: Name, gap: Gap) -> Gap | None:
    """Return what remains of a gap in the rules' rows of a prefix or a file, given that the net has covered them."""
    rule = next(state.kept.rules.covering(prefix), None)
    if rule is None or gap == Gap(BEGINNING, rule.known_since):
        return None
    if not state.net.covers(prefix):
        return gap
    settled = state.net.settled  # The rule has ended or is suspended, and has been so since then at least.
    return Gap(gap.start, min(gap.end, settled)) if gap.start.version <= settled.version else None


def _gaps_of_file(state: State, name: Name) -> list[Gap]:
    """Return when both the net and the rules may have lost rows of a file."""
    of_rules = (beyond_net(state, name, gap) for gap in state.kept.rules.gaps_of(name, is_prefix=False) or ())
    return [Gap(BEGINNING, state.net.horizons.of_file(name)), *filter(None, of_rules)]


def is_written_since(file: File, period: Period) -> bool:
    """Return whether a current file is data that a change has left since a period began."""
    began = Instant(file.version, max(file.modified_us, file.renamed_us))
    return not period.begins_after(began) and file.version <= period.now and not is_lock(file)


@attrs.frozen
class JoinedRows:
    """The rows of the net and of the rules, as they were when a query arrived."""

    _state: State
    _in_net: RowIndex
    _ruled: RowIndex
    _now: int

    def newest_first(self, name: Name, last: int = VERSION_MAX) -> Iterator[Row]:
        """Yield a file's rows up to an id, and the one that its current version lacks.

        A row has `UNRECORDED_START` unless it is known which change began it.
        """
        state = self._state
        gaps = state.kept.rules.gaps_of(name, is_prefix=False) or []
        ruled = (self._as_in_net(row, gaps) for row in self._ruled.rows_of(name, last=last, reverse=True))
        rows = merge(self._in_net.rows_of(name, last=last, reverse=True), ruled, key=_id_of, reverse=True)
        current = state.table.get(name)
        if current is not None and (is_lock(current) or current.version > min(self._now, last)):
            current = None
        for _, same_id in groupby(rows, _id_of):
            row, *duplicates = same_id
            if duplicates and row.flags & UNRECORDED_START:  # The rule may know more than the net.
                row = duplicates[0]._replace(flags=duplicates[0].flags | row.flags & UNRECORDED_END)
            if current is not None and current.version != row.version:
                yield state.net.rows.missing_row(name, current)
            current = None
            yield row
        if current is not None:
            yield state.net.rows.missing_row(name, current)

    def _as_in_net(self, row: Row, gaps: list[Gap]) -> Row:
        """A rule makes up the beginning of a version that is older than itself, and keeps no null version."""
        flags = row.flags & ~(NULL | BARE)
        if creation := self._state.net.rows.creations.find(row.id):
            return row._replace(flags=flags, since=creation.since, client=creation.author)
        if row.flags & NULL or any(start.version <= row.since <= end.version for start, end in gaps):
            flags |= UNRECORDED_START
        return row._replace(flags=flags)


@attrs.define
class NetSteps:
    """The changes of one file since a period began, newest first. A hole counts as changes by nobody."""

    _state: State
    _rows: JoinedRows
    _name: Name
    _period: Period
    is_complete: bool = True
    """After the iteration: whether no change is missing that the query would select."""

    def __iter__(self) -> Iterator[FileStep]:
        later = None
        for row in self._rows.newest_first(self._name):
            yield from self._between(row, later)
            if row.version != row.id:  # The row may have become current again, after others were removed.
                self._check_gaps(row, later)
            if self._period.begins_after(row.began):
                return
            if row.flags & UNRECORDED_START and row.since >= row.until > 0:
                self.is_complete = False  # The transaction that has ended this version may have replaced another first.
            later = row
        yield from self._between(None, later)

    def _between(self, row: Row | None, later: Row | None) -> Iterator[FileStep]:
        """Yield the changes that lead from a row to the next one. None is before the first, or after the last."""
        if row is not None and row.flags & CURRENT and later is None:
            return
        ended = row if row is not None and row.flags & KEPT else None
        lacks_start = later is not None and later.flags & UNRECORDED_START
        lacks_end = ended is not None and ended.flags & UNRECORDED_END
        if ended is not None and later is not None and ended.until == later.since and not lacks_start:
            yield step_of(self._state, ended, later, self._period)
            return

        self._check_gaps(row, later)
        period = self._period
        start = BEGINNING if row is None else row.began
        if ended is not None:
            start = Instant(ended.until, ended.until_us)
        if (lacks_start or lacks_end) and not period.query.only_deletes:  # The net skips no deletion.
            self.is_complete &= not period.is_obscured_by(Gap(start, _END if later is None else later.began))

        if later is not None and lacks_start:
            yield FileStep(later.began, b"", LOST_VERSION, later.version)
        elif later is not None:
            yield step_of(self._state, None, later, self._period)
        if ended is not None and not lacks_end:  # A lock has replaced the version, or the next row has been removed.
            self.is_complete &= period.query.by is None or not period.contains(start)
            yield FileStep(start, b"", ended.version, 0)
        elif ended is not None and not period.begins_after(start):
            yield FileStep(start, b"", ended.version, LOST_VERSION)

    def _check_gaps(self, row: Row | None, later: Row | None) -> None:
        """Note whether rows that matter may have been removed between two others."""
        after = 0 if row is None else row.id
        before = VERSION_MAX if later is None else later.id
        for gap in _gaps_of_file(self._state, self._name):
            if gap.end.version > after and gap.start.version <= before and self._period.is_obscured_by(gap):
                self.is_complete = False
