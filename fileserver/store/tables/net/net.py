"""Decides which changes the safety net keeps.

Theory of operation
    The net's versions are kept versions in a table of their own. Quotas, S3, backups and views of the past read only
    the rules' table, so they can't see the net, whichever rules come and go. The leader removes the oldest rows
    (:mod:`fileserver.server.resources.net_trimmer`).

    New files, caches and counters must not pay for the net, or flush it. A creation gets no row
    (:mod:`fileserver.store.tables.net.creations`). Nor do the overwrites of a file that expires within the hour, or of
    a *busy* one. A file becomes busy when a change ends its last row without adding another. It stays busy for as long
    as its version has no row and is less than a minute old, so a busy file takes no memory.

    Such a *hole* isn't noted anywhere else, because the rows show it (:mod:`fileserver.store.queries.undo.from_net`).
    Every deletion is kept, so no hole hides one.

Invariants
    A current row describes the current version of its file, even if a retention rule has taken over since.
    Whatever removes a row advances a horizon (:mod:`fileserver.store.tables.net.horizons`).
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import MICROSECONDS, VERSION_MAX, File, Name
from fileserver.model.keeping.kept import BEGINNING, Instant, RuleState
from fileserver.model.keeping.safety_net import leaves_out
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.versions import SAFETY_NET_SINCE
from fileserver.store.meter import Meter
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.leaf import ID, UNTIL_US, VERSION
from fileserver.store.tables.kept.locks import is_unkept_lock, without_locks
from fileserver.store.tables.kept.row import HAS_CONTENT, KEPT, Row
from fileserver.store.tables.kept.row_index import Place, RowIndex
from fileserver.store.tables.kept.rule_table import RuleTable
from fileserver.store.tables.net.horizons import Horizons
from fileserver.store.tables.net.rows import KEEP_ALL, NetRows
from fileserver.store.tables.quota_table import QuotaTable

BUSY_REPLACEMENTS: Final = 5
BUSY_US: Final = 60 * MICROSECONDS
"""A file is busy once it has been replaced that often within this time, and until it rests for as long."""
SHORT_TTL_US: Final = 3600 * MICROSECONDS
_SKIPPED_NAMES_MAX: Final = 100_000
_WHOLE: Final = KEPT | HAS_CONTENT


def last_change_of(row: Row) -> Instant:
    """Return the last change that has begun, altered or ended a row."""
    return Instant(max(row.version, row.until), max(row.since_us, row.until_us))


@attrs.define(eq=False, repr=False)
class SafetyNet:
    """The net of one store. The attributes are for reading only, except in a restore from a snapshot."""

    _rules: RuleTable
    _meter: Meter
    has_begun: bool = attrs.field(default=False, init=False)
    """Whether the cluster version has a net."""
    setting_us: int = attrs.field(default=0, init=False)
    """How long an admin wants a version to stay."""
    is_paused: bool = attrs.field(default=False, init=False)
    """Whether a member has no disk space for the net. Rows would then only be added to be removed."""
    age_us: int = attrs.field(default=0, init=False)
    """How long a version stays; 0 while the net is off or paused."""
    rows: NetRows = attrs.field(init=False)
    horizons: Horizons = attrs.field(factory=Horizons, init=False)
    settled: Instant = attrs.field(default=BEGINNING, init=False)
    """The last time that the net was turned on or a rule was set. Since then, the net has covered the same files."""
    skipped_names: set[Name] = attrs.field(factory=set, init=False)
    """A cache: some of the files whose last overwrite the net has skipped since it has `settled`."""
    undo_steps: int = attrs.field(default=0, init=False)
    """Counts the plans and reverts for which this server has used the net. It isn't replicated."""

    def __attrs_post_init__(self) -> None:
        self._clear(BEGINNING)

    def summary(self) -> str:
        """Return what the net adds to the digests of the state; nothing while it is off."""
        if not self.age_us:
            return f" net paused {self.setting_us}" if self.is_paused else ""
        rows = self.rows
        horizons = self.horizons
        creations = len(rows.creations.ends), *rows.creations.ends[-1:]
        known = *self.settled, *horizons.of_all, len(horizons.by_folder), len(horizons.by_file)
        return f" net {self.age_us} {known} {creations} {rows.charged_bytes} {rows.digest:x}"

    # The setting

    def begin(self, age_us: int, now: Instant) -> None:
        """Start with a setting, unless a snapshot has brought a net."""
        if not self.has_begun:
            self.has_begun = True
            self.set_age(age_us, now)

    def set_age(self, age_us: int, now: Instant) -> None:
        """Change how long versions stay. 0 drops them all at once."""
        self.setting_us = age_us
        if self.is_paused:
            return
        if not (age_us and self.age_us):
            self._clear(now)
        self.age_us = age_us

    def set_paused(self, now: Instant, *, is_paused: bool) -> None:
        """Drop all rows and keep no more, or begin again without a past."""
        if is_paused != self.is_paused:
            self.is_paused = is_paused
            self._clear(now)
            self.age_us = 0 if is_paused else self.setting_us

    def restart(self, age_us: int, now: Instant) -> None:
        """Forget everything, because a restore has brought files whose past the net hasn't seen."""
        if self.has_begun:
            self._clear(now)
            self.set_age(age_us, now)

    def _clear(self, now: Instant) -> None:
        self.rows = NetRows(QuotaTable(), self._meter)
        self.rows.upgrade(SAFETY_NET_SINCE)
        self.horizons = Horizons(now)
        self._settle(now)

    def _settle(self, now: Instant) -> None:
        self.settled = now
        self.skipped_names.clear()

    # Retention rules

    def covers(self, name: Name) -> bool:
        """Return whether the net is responsible for the next change of a file."""
        if not self.age_us:
            return False
        rule = self._rules.in_force(name)
        return rule is None or not (rule.state is RuleState.KEEPING or leaves_out(rule))

    def before_rule_change(self, prefix: Name, now: Instant) -> None:
        """Note that the net may gain or lose some files."""
        if self.age_us:
            if leaves_out(self._rules.in_force(prefix)):
                self.horizons.advance_prefix(prefix, now)
            self._settle(now)

    def after_dissolving(self, prefix: Name) -> None:
        """Take over the gaps of a rule, if that was the last one for its files and has disappeared."""
        if self.age_us and not any(self._rules.covering(prefix)):
            self.horizons.advance_prefix(prefix, self.settled)

    # Changes of files

    def record(self, change: FileChange) -> None:
        """Keep what a change replaces, unless the net skips it. This alters the change, so rules get it first."""
        name = change.name
        was_skipped = name in self.skipped_names
        if was_skipped:
            if _stays_busy(change):
                return
            self.skipped_names.remove(name)
        change.old_unused_bytes = 0  # The shortcut for plain writes doesn't know them.
        change.is_renamed = change.is_renamed_in_net
        if self._rules.by_prefix and not self.covers(name):
            self._hand_over(change)
            return
        old = change.old
        new = change.new
        if old is None and not change.restores and (new is None or _is_original(new)):
            if new is not None:  # Otherwise S3 has added a delete marker.
                version = change.version
                transaction = change.since if change.since < version else 0
                self.rows.creations.add(version, version + 1, transaction, change.client)
        elif (old and old.deadline_us) or (new and new.deadline_us):
            if visible := without_locks(change, KEEP_ALL, self.rows.index):
                self._record_data(visible, was_skipped=was_skipped)
        else:
            self._record_data(change, was_skipped=was_skipped)

    def _hand_over(self, change: FileChange) -> None:
        """End the row of a version that was written before its rule."""
        old = change.old
        if old is not None and old.version <= self.settled.version and self._place_of(change.name, old):
            self.rows.add_last(change)

    def _record_data(self, change: FileChange, *, was_skipped: bool) -> None:
        old = change.old
        new = change.new
        if old is None or change.restores or change.writes_lock or (new is not None and new.renamed_us):
            self.rows.add(change)
        elif new is None:
            if not _ends_short_life(old, change) or self._place_of(change.name, old):
                self.rows.add(change)
        elif self._may_skip(change, old, new):
            self._record_frequent(change, old, None if was_skipped else self._place_of(change.name, old))
        else:
            self.rows.add(change)

    def _may_skip(self, change: FileChange, old: File, new: File) -> bool:
        """Return whether an overwrite may be that of a cache or of a busy file. Most others then need no search."""
        is_short_lived = _expires_soon(new, change)
        if _expires_soon(old, change):
            return is_short_lived
        if is_short_lived or not _is_replacement(change) or change.date_us - old.modified_us >= BUSY_US:
            return False
        return old.version > self.settled.version and not self.rows.creations.has(old.version)

    def _record_frequent(self, change: FileChange, old: File, place: Place | None) -> None:
        """Skip such an overwrite, unless the old version has a row at a place, and the rows have to go on."""
        if place is not None:
            is_last = _is_replacement(change) if _expires_soon(old, change) else self._becomes_busy(change, place)
            if not is_last:
                self.rows.add(change)
                return
            self.rows.begin_skipping(change)
        if len(self.skipped_names) >= _SKIPPED_NAMES_MAX:
            self.skipped_names.clear()
        self.skipped_names.add(change.name)

    def _place_of(self, name: Name, file: File) -> Place | None:
        """Find the row of a current file."""
        index = self.rows.index
        place = index.place_before(index.place_of(name, VERSION_MAX), name, 1)
        return place if place is not None and index.number_at(place, VERSION) == file.version else None

    def _becomes_busy(self, replacement: FileChange, place: Place) -> bool:
        index = self.rows.index
        first = index.place_before(place, replacement.name, BUSY_REPLACEMENTS - 1)
        if first is None or replacement.date_us - index.number_at(first, UNTIL_US) >= BUSY_US:
            return False
        ended = index.last_flags(replacement.name, BUSY_REPLACEMENTS)[:-1]
        return all(flags & _WHOLE == _WHOLE for flags in ended)  # Appends and patches don't count.

    def adopt(self, name: Name, lock: File, clock_us: int) -> None:
        """Give a lock its row, because it has become data without a new version."""
        if self.covers(name) and is_unkept_lock(self.rows.index, name, lock):
            date_us = max(lock.modified_us, lock.renamed_us)
            self.rows.add(FileChange(name, None, lock, lock.version, lock.version, date_us, clock_us))

    # Removing

    def trim(self, name: Name, row_id: int, last_version: int) -> None:
        """Remove a row for its age or its space, unless it has changed after the leader chose it."""
        index = self.rows.index
        found = index.last_before(index.place_of(name, row_id + 1), name)
        if found is not None:
            place, row = found
            last_change = last_change_of(row)
            if row.id == row_id and last_change.version <= last_version:
                self.rows.drop(place, row)
                self.horizons.advance_folder_of(name, last_change)

    def remove(self, row: Row) -> None:
        """Remove a row on request."""
        self.rows.drop(self.rows.index.place_of(row.name, row.id), row)
        self.horizons.advance_file(row.name, last_change_of(row))

    def forget(self, name: Name, version: int) -> None:
        """Remove a version that the net shares with a rule, if it does."""
        if self.rows.rows and (row := self.rows.find(name, version)):
            self.remove(row)

    def forget_copy(self, ruled: Row) -> None:
        """Remove the net's copy of a rule's row. It has the earlier number if the file got new times under the rule."""
        for version in dict.fromkeys((ruled.id, ruled.version)):
            if self.rows.rows and (row := self.rows.find(ruled.name, version)):
                # The shortcut gives a whole run of writes to the rules first, so the copy may not have ended yet.
                self.remove(row._replace(until=ruled.until, until_us=ruled.until_us) if ruled.until else row)

    def forget_excess(self, index: RowIndex, place: Place) -> None:
        """Remove the copy of a version that exceeds its rule's limit. Only a version from before the rule has one."""
        if self.rows.rows and index.number_at(place, ID) <= self.settled.version:
            self.forget_copy(index.row_at(place))

    def note_unkept_change(self, name: Name, now: Instant) -> None:
        """Note that a file has changed behind the net's back. `forget` must have removed its current row."""
        self.skipped_names.discard(name)
        if self.covers(name):
            self.horizons.advance_file(name, now)


def _is_original(new: File) -> bool:
    """Return whether a file that has replaced nothing is data, and has no former name."""
    return not new.origin or (new.identity == new.version and not is_lock(new))


def _stays_busy(change: FileChange) -> bool:
    """Return whether a change simply replaces a recent version, as each step of a counter does."""
    old = change.old
    new = change.new
    if old is None or new is None or old.deadline_us or new.deadline_us or change.restores or new.renamed_us:
        return False
    return _is_replacement(change) and change.date_us - old.modified_us < BUSY_US


def _is_replacement(change: FileChange) -> bool:
    return not change.is_append and change.delta is None


def _expires_soon(file: File, change: FileChange) -> bool:
    return 0 < file.deadline_us <= change.clock_us + SHORT_TTL_US


def _ends_short_life(old: File, removal: FileChange) -> bool:
    """Return whether a file expires within an hour of its write. A touch may have doomed a permanent one by mistake."""
    if not 0 < old.deadline_us <= removal.clock_us or Origin(*old.origin).deadline_since:
        return False
    return removal.date_us - old.modified_us <= SHORT_TTL_US + MICROSECONDS  # Dates drift a little against the clock.
