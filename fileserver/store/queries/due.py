"""What the limits of rules and the lifecycle rules say has to go.

Nothing is indexed by its deadline, which would double the memory of a version. Instead the leader searches with
`Due.commands`, and proposes the removal of each finding. The store decides again when it applies that command, so a
rule that has been changed in between removes nothing.

A search also learns how long each rule or bucket can rest. What is written meanwhile can't be due before its rule's age
or the next midnight. The few changes that can make something due at once raise the ``revision`` of the rules.

A search passes over runs of protected versions without looking at them, and rests until the first protection ends.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

import attrs

from fileserver.model.commands import RemoveDue, RemoveDueVersions
from fileserver.model.files import File, Name, as_file
from fileserver.model.keeping.kept import DAY_US, KeepRule, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule, first_abort, first_expiry, key_of, midnight_after
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock
from fileserver.model.multipart import MultipartUpload
from fileserver.model.names import end_of_prefix, name_of, path_ranges, stem_of
from fileserver.model.s3.buckets import bucket_of
from fileserver.model.versions import BULK_PRUNING_SINCE, LIFECYCLES_SPARE_LOCKS_SINCE, LOCK_FIELD_SINCE
from fileserver.store.queries.protected import has_removable_tombstone, least_protected, shared_protection_us
from fileserver.store.state import State
from fileserver.store.tables.kept.leaf import Leaf
from fileserver.store.tables.kept.protection import GuardedTime, may_destroy, protection_left_us
from fileserver.store.tables.kept.row import KEPT, PAST, TOMBSTONE, Row

_FILES_AT_ONCE: Final = 50
REMOVED_AT_ONCE: Final = 200
"""Removing this many versions takes about 2 ms, and expiring as many files 10 ms."""
REST_US_MAX: Final = 3_600_000_000
_DELAY_SHARE: Final = 100
"""A version may outlast its age by this part of it, so that one search finds many."""


def _by_outermost(bucket: Name, rules: Iterable[LifecycleRule]) -> dict[Name, list[LifecycleRule]]:
    """Group rules by prefixes of names, none of which begins with another."""
    groups: dict[Name, list[LifecycleRule]] = {}
    outer = None
    for prefix, rule in sorted((bucket + name_of(stem_of(each.prefix.encode())), each) for each in rules):
        if outer is None or not prefix.startswith(outer):
            outer = prefix
        groups.setdefault(outer, []).append(rule)
    return groups


def abort_date_us(state: State, upload: MultipartUpload) -> int | None:
    """Return when a lifecycle rule aborts an upload; None if no rule does."""
    began_us = state.dates.at_latest_us(upload.began_us)
    abort = first_abort(state.kept.rules.lifecycle_of(upload.name), key_of(upload.name), began_us)
    return None if abort is None else abort.date_us


def lifecycle_expiry_us(state: State, name: Name, file: File) -> int:
    """Return when a lifecycle rule deletes a current file; 0 if none does. A rename or a restore restarts its days."""
    rules = state.kept.rules.lifecycle_of(name)
    if not rules:
        return 0
    if file.deadline_us and _is_spared_as_lock(state, file):
        return 0  # Renewals don't change its date, and its holder wouldn't be the only one any more.
    created_us = max(file.modified_us or state.first_date_us, file.renamed_us)
    created_us = max(state.dates.at_latest_us(created_us), _restored_us(state, name))
    expiry = first_expiry(rules, key_of(name), file.size, created_us)
    return 0 if expiry is None else expiry.date_us


def _is_spared_as_lock(state: State, expiring: File) -> bool:
    if state.cluster_version < LOCK_FIELD_SINCE:
        return state.cluster_version >= LIFECYCLES_SPARE_LOCKS_SINCE and LOCK_MARK in expiring.attributes
    return is_lock(expiring)


def _restored_us(state: State, name: Name) -> int:
    return state.dates.at_latest_us(state.restored_us.get(bucket_of(name), 0))


class _Seen(NamedTuple):
    """The counters that reveal what has changed since a search began."""

    rules_revision: int
    version: int
    removed_rows: int


@attrs.define
class Due:
    """Decides what is due at a moment. A long search has to move that moment on."""

    _state: State
    clock_us: int
    date_us: int
    _rests_us: dict[Name, int] = attrs.field(factory=dict, init=False)
    """When to search the prefix of each rule or bucket again. All are searched at `_next_date_us`."""
    _next_date_us: int = attrs.field(default=0, init=False)
    _restless: set[Name] = attrs.field(factory=set, init=False)
    """The prefixes in which any write or removal can make something due."""
    _seen: _Seen | None = attrs.field(default=None, init=False)
    """None before the first search."""

    def guarded_time(self) -> GuardedTime:
        """Return the time by which protection ends."""
        return self._state.guarded_time_at(self.clock_us, self.date_us)

    def has_expired(self, name: Name, file: File) -> bool:
        """Return whether a lifecycle rule deletes a current file."""
        return 0 < lifecycle_expiry_us(self._state, name, file) <= self.date_us

    def is_abandoned(self, upload: MultipartUpload) -> bool:
        """Return whether a lifecycle rule aborts an upload."""
        abort_us = abort_date_us(self._state, upload)
        return abort_us is not None and abort_us <= self.date_us

    def removes(self, row: Row, *, is_first: bool) -> bool:
        """Return whether a row is due. ``is_first`` says that its name has no older row, and matters for tombstones."""
        rules = self._state.kept.rules
        if rules.protected and not may_destroy(rules, row, self.guarded_time()):
            return False
        if self.exceeds_limits(row, is_first=is_first):
            return True
        return bucket_of(row.name) in rules.lifecycles and self.ends_lifecycle(row, is_first=is_first)

    def exceeds_limits(self, row: Row, *, is_first: bool) -> bool:
        """Return whether the limits of its rule remove a row. A tombstone stays as long as an older row does."""
        rule = self._state.kept.rules.limiting(row.name, row.until if row.flags & KEPT else row.version)
        if rule is None or not row.flags & PAST:
            return False
        if row.flags & TOMBSTONE:
            return is_first and bool(rule.age_us or rule.versions)
        if 0 < rule.versions <= self._newer(row):
            self._rests_us[rule.prefix] = 0  # A write may remove this version first, which leaves the next one due.
            return True
        return self._is_older(row, rule.age_us, rule.prefix)

    def exceeded_limit(self, row: Row) -> KeepRule | None:
        """Return the rule of a kept version if its file has as many newer ones as that allows."""
        rule = self._state.kept.rules.limiting(row.name, row.until)
        if rule is not None and row.flags & KEPT and 0 < rule.versions <= self._newer(row):
            return rule
        return None

    def ends_lifecycle(self, row: Row, *, is_first: bool) -> bool:
        """Return whether a lifecycle rule removes a row."""
        bucket = bucket_of(row.name)
        key = key_of(row.name)
        size = row.size if row.flags & KEPT else None
        rules = [rule for rule in self._state.kept.rules.lifecycle_of(row.name) if rule.covers(key, size)]
        restored_us = _restored_us(self._state, row.name)
        if row.until:
            if restored_us:
                rules = [rule for rule in rules if restored_us + rule.noncurrent_days * DAY_US <= self.date_us]
            due_rules = [rule for rule in rules if self._is_older(row, rule.noncurrent_days * DAY_US, bucket)]
            if not due_rules:
                return False
            retained_counts = [rule.newer_versions for rule in due_rules]
            if any(retained_counts):
                self._restless.add(bucket)
            retained = min(retained_counts)
            return retained == 0 or self._newer(row) >= retained
        is_lone_tombstone = is_first and row.flags & TOMBSTONE
        if not is_lone_tombstone:
            return False
        return any(
            rule.expires_markers or (rule.days and rule.expiry_us(max(row.since_us, restored_us)) <= self.date_us)
            for rule in rules
        )

    def _is_older(self, row: Row, age_us: int, prefix: Name) -> bool:
        if age_us > self.clock_us - row.until_clock_us:
            self._expect(prefix, row.until_clock_us, age_us)
            return False
        return age_us > 0

    def _expect(self, prefix: Name, replaced_us: int, age_us: int) -> None:
        if age_us:
            self._rests_us[prefix] = min(self._rests_us.get(prefix, 0), replaced_us + age_us + age_us // _DELAY_SHARE)

    def _waits(self, prefix: Name, row: Row, left_us: int) -> bool:
        """Return whether a version has any protection left. If so, search again when that ends."""
        if left_us:
            replaced_us = min(row.until_clock_us, self.clock_us)
            self._expect(prefix, replaced_us, self.clock_us + left_us - replaced_us)
        return left_us > 0

    def _newer(self, row: Row) -> int:
        index = self._state.kept.index
        return index.count_kept(index.place_of(row.name, row.id + 1), row.name)

    def entries(self, found: list[RemoveDue]) -> Iterator[Sequence[RemoveDue | RemoveDueVersions]]:
        """Divide findings into entries of the log. Rows share a command, since a proposal costs more than a removal."""
        lines: list[bytes] = []
        others: list[RemoveDue] = []
        for finding in found:
            file = self._state.table.get(finding.name)
            is_row = finding.version and (file is None or file.version != finding.version)
            if is_row and self._state.cluster_version >= BULK_PRUNING_SINCE:
                lines.append(b"%b %d\n" % (finding.name, finding.version))
            else:
                others.append(finding)
            # A command that dissolves a rule removes hundreds of rows, so it ends its entry.
            dissolves_rule = not finding.version and not finding.upload
            is_full = len(lines) + len(others) == REMOVED_AT_ONCE
            if is_full or dissolves_rule or finding is found[-1]:
                yield [RemoveDueVersions(b"".join(lines)), *others] if lines else others
                lines = []
                others = []

    # Searching. The store may change whenever these methods yield, and None stands for a unit without a finding.

    def commands(self) -> Iterator[RemoveDue | None]:
        """Search wherever something can have become due since the last search, which must have been completed."""
        rules = self._state.kept.rules
        seen = self._seen
        self._seen = _Seen(rules.revision, self._state.version, self._state.kept.removed)
        rules_changed = seen is None or seen.rules_revision != rules.revision
        if rules_changed or self.date_us >= self._next_date_us:
            self._rests_us = dict.fromkeys((*rules.by_prefix, *rules.lifecycles), 0)
            self._restless = set()
            self._next_date_us = midnight_after(self.date_us + 1, 0)
        prefixes = [prefix for prefix, until_us in self._rests_us.items() if until_us <= self.clock_us]
        if seen != self._seen:
            prefixes += sorted(self._restless)
        for prefix in dict.fromkeys(prefixes):
            self._rests_us[prefix] = self.clock_us + REST_US_MAX
            if rule := rules.by_prefix.get(prefix):
                yield from self._beyond_limits(rule)
            if lifecycle := rules.lifecycles.get(prefix):
                yield from self._past_lifecycle(prefix, [it for it in lifecycle if it.is_enabled])

    def _beyond_limits(self, rule: KeepRule) -> Iterator[RemoveDue | None]:
        kept = self._state.kept
        self._expect(rule.prefix, self.clock_us, rule.age_us)
        if rule.state is RuleState.ENDED:
            self._restless.add(rule.prefix)
        # Writes don't apply a wider rule's limit to a file whose oldest version an ended rule keeps.
        if rule.age_us or rule.versions or (kept.rules.in_force(rule.prefix) or rule).versions:
            yield from self._rows(rule.prefix, is_ordered=True)
        yield RemoveDue(rule.prefix, 0) if kept.can_dissolve(rule) else None

    def _past_lifecycle(self, bucket: Name, rules: Sequence[LifecycleRule]) -> Iterator[RemoveDue | None]:
        """Visit each file, row and upload once, however many rules cover it."""
        future_dates = [rule.date_us for rule in rules if rule.date_us > self.date_us]
        self._next_date_us = min([self._next_date_us, *future_dates])
        if any(0 < it.date_us <= self.date_us for it in rules):
            self._restless.add(bucket)
        for prefix in _by_outermost(bucket, (it for it in rules if it.days or 0 < it.date_us <= self.date_us)):
            yield from self._files(prefix)
        for_rows = (it for it in rules if it.days or it.noncurrent_days or it.expires_markers)
        for prefix, own in _by_outermost(bucket, for_rows).items():
            yield from self._rows(prefix, bucket, is_ordered=all(it.size_above < 0 and not it.size_below for it in own))
            yield None
        for prefix in _by_outermost(bucket, (it for it in rules if it.abort_days)):
            name = after = b""
            while upload := next(self._state.multipart.scan((prefix,), name, after), None):
                yield RemoveDue(upload.name, 0, upload.id) if self.is_abandoned(upload) else None
                name = upload.name
                after = upload.id
            yield None
        yield None

    def _files(self, prefix: Name) -> Iterator[RemoveDue | None]:
        """Search the files without a view, which would slow down all changes for as long as this takes."""
        start = prefix
        while True:
            files = self._files_from(start, prefix)
            yield None
            if not files:
                return
            for name, file in files:
                yield RemoveDue(name, file.version) if self.has_expired(name, file) else None
            last_name, _ = files[-1]
            start = last_name + b"\0"

    def _files_from(self, start: Name, prefix: Name) -> list[tuple[Name, File]]:
        files = self._state.table.files
        names = islice(files.names_between(start, end_of_prefix(prefix)), _FILES_AT_ONCE)
        return [(name, as_file(files[name])) for name in names]

    def _rows(self, prefix: Name, bucket: Name = b"", *, is_ordered: bool) -> Iterator[RemoveDue | None]:
        """Search the rows for a retention rule, or for the lifecycle rules of a bucket.

        ``is_ordered`` says that the older rows of a name are due first, so that the others needn't be looked at.
        """
        kept = self._state.kept
        staying = None  # The last name with a row that stays.
        finished: list[Name] = []
        rules = kept.rules
        has_protection = bool(rules.protecting(prefix) or rules.protecting_within(prefix))

        def can_pass(leaves: Sequence[Leaf]) -> bool:
            nonlocal staying
            if has_removable_tombstone(leaves, staying, counts_ended=bool(bucket)):
                return False
            now = self.guarded_time()
            weakest = least_protected(leaves, now)
            if not self._waits(bucket or prefix, weakest, shared_protection_us(rules, weakest, now)):
                return False
            staying = leaves[-1].names[-1]
            return True

        for low, high in path_ranges(prefix):
            for row in kept.index.scan(low, high, PAST, finished, can_pass if has_protection else None):
                if has_protection and row is not None:
                    left_us = protection_left_us(rules.protecting(row.name), row, self.guarded_time())
                    if self._waits(bucket or prefix, row, left_us):
                        staying = row.name  # Newer versions of this file may be due all the same.
                        yield None
                        continue
                if row is not None and self.removes(row, is_first=row.name != staying):
                    yield RemoveDue(row.name, row.version)
                    continue
                if row is not None:
                    staying = row.name
                    rule = kept.rules.limiting(row.name, row.until)
                    if is_ordered and row.flags & KEPT and (rule is None or rule.state is not RuleState.ENDED):
                        finished[:] = [row.name]
                yield None
