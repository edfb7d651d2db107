"""The model's rules and kept versions: a plain list for each file, with the whole content of each version.

It also knows from which version on the past has to be readable. What the files were then isn't taken from these lists,
but from the record of all changes in :class:`~lab.simulation.checks.model.FilesModel`. So a server that
claims to know more than it has kept is found out even if this module makes the same claim.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import attrs

from fileserver.model.commands import SAME_LIMIT, SetRule
from fileserver.model.keeping.kept import PURGED_AT_ONCE, UNPROTECTED, Protection, RuleState, VersionKind
from fileserver.model.locks.lock_marks import LOCK_MARK
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.protection import Protections, Times
from lab.simulation.checks.requests import Violation, unescaped

SOON_US = 10_000_000
"""Longer than any period for which simulated clients protect a version, apart from defaults."""


class Rule(NamedTuple):
    """A rule without its prefix."""

    state: RuleState
    age_us: int
    versions: int
    known_since: int
    ended: int


class Entry(NamedTuple):
    """A version or a tombstone of one file."""

    kind: VersionKind
    id: int
    version: int
    since: int
    """The first version of the transaction that has made it."""
    is_null: bool
    client: bytes = b""
    until: int = 0
    """The first version of the transaction that has replaced it."""
    until_clock_us: int = 0
    is_bare: bool = False
    """Whether it is a tombstone that has removed no file, and so counts as one for quotas."""
    file: FileState | None = None
    """Only for a kept version."""
    is_free: bool = False
    """Whether quotas ignore its bytes, because the next entry begins with them."""
    is_renamed: bool = False
    """Whether quotas ignore its bytes, because they are charged under the file's new name."""
    ttl: int = 0
    """The seconds that a kept version gets if it comes back, 0 for ever."""
    has_moved: bool = False
    """Whether a rename has ended the version."""
    has_saved: bool = False
    """Whether the name to which it moved was in use."""
    is_discarded: bool = False
    """Whether the file was deleted with the content that a rename had brought."""
    began_expiring: bool = False
    """Whether it is on record that the version had a deadline from its start."""
    protection: Protection = UNPROTECTED
    until_us: int = 0
    """The date at which a kept version was replaced."""
    shared: tuple[int, int] | None = None
    """The first id and the size of content that reverts have given to several entries. Quotas count it once."""

    @property
    def charged_bytes(self) -> int:
        """What it counts for quotas."""
        return 0 if self.file is None or self.is_free or self.is_renamed else len(self.file.content)


class Effect(NamedTuple):
    """One change of one file. A state with the version 0 is no file."""

    name: bytes
    old: FileState
    new: FileState
    version: int
    client: bytes
    is_append: bool
    """Also true of a change of attributes."""
    only_times: bool = False
    is_renamed: bool = False
    ttl: int = 0
    has_moved: bool = False
    has_saved: bool = False
    is_discarded: bool = False
    has_no_entry: bool = False
    """Whether it writes a lock."""
    follows_lock: bool = False
    restores: int = 0
    """The version that it brings back."""

    @property
    def is_bare(self) -> bool:
        """Whether it deletes a file that doesn't exist."""
        return not self.old.version and not self.new.version and not self.follows_lock


def joined_gaps(gaps: Iterable[tuple[bytes, int, int]]) -> list[tuple[bytes, int, int]]:
    """Return gaps in order, with those joined that touch."""
    joined: list[tuple[bytes, int, int]] = []
    for name, start, end in sorted(gaps):
        if joined and joined[-1][0] == name and start <= joined[-1][2]:
            _, start, earlier_end = joined.pop()
            end = max(end, earlier_end)
        joined.append((name, start, end))
    return joined


def _is_history(earlier: Entry, last: Entry) -> bool:
    """Return whether a user would miss an earlier version of a file, given the last one."""
    assert earlier.file is not None, "both are kept versions"
    assert last.file is not None, "both are kept versions"
    if earlier.has_moved or earlier.is_discarded:
        return True
    if earlier.is_free or not earlier.file.content:
        return False
    if earlier.file.identity != last.file.identity or len(earlier.file.content) > len(last.file.content):
        return True
    return last.file.modified_us - earlier.file.modified_us > 60_000_000


@attrs.define
class KeptModel:
    """The rules, kept versions and gaps that every server must have."""

    rules: dict[bytes, Rule] = attrs.Factory(dict)
    entries: dict[bytes, tuple[Entry, ...]] = attrs.Factory(dict)
    """By name, oldest first."""
    gaps: frozenset[tuple[bytes, int, int]] = frozenset()
    """Each name with the first version at which it isn't known, and the first at which it is again."""
    purged: frozenset[int] = frozenset()
    """What admins have removed. The history mustn't reveal it either."""

    skipped: tuple[range, ...] = ()
    """The versions that a new cluster has jumped over while there were rules."""
    gone_locks: frozenset[int] = frozenset()
    """The versions that the past lacks without any gap, because they were locks."""
    unmarked: frozenset[int] = frozenset()
    """The versions that have lost the mark of a lock during their lives. The past shows them without it."""
    omitted: frozenset[tuple[bytes, int, int]] = frozenset()
    """Like `gaps`, for the times in which the past has no file in place of a temporary one."""
    protections: Protections = attrs.Factory(Protections)
    times: Times = attrs.field(factory=Times, eq=False)

    def copy(self) -> KeptModel:
        """Return the present state, which later changes don't affect."""
        return attrs.evolve(self, rules={**self.rules}, entries={**self.entries})

    # Questions

    def of(self, name: bytes) -> tuple[Entry, ...]:
        """Return the entries of a file."""
        return self.entries.get(name, ())

    def find(self, name: bytes, number: int) -> Entry | None:
        """Return the entry with an id or a version."""
        return next((entry for entry in self.of(name) if number in (entry.id, entry.version)), None)

    def version_of(self, name: bytes, number: int, current: FileState) -> FileState | None:
        """Return the current or kept version of a file that has a number as its version or its id."""
        entry = self.find(name, number)
        if 0 < current.version == (entry.version if entry else number):
            return current
        return entry.file if entry else None

    def shown(self, name: bytes, file: FileState, at: int, changed: Callable[[int], FileState]) -> FileState:
        """Return how the past shows a file: new times change a version in place. ``changed`` finds any version."""
        for entry in self.of(name):
            if entry.id <= file.version <= entry.version != entry.id:
                version = entry.id if at < entry.version else entry.version
                return attrs.evolve(file, version=version, attributes=changed(entry.version).attributes)
        return file

    def hides(self, name: bytes, file: FileState, at: int) -> bool:
        """Return whether the past lacks a temporary file or a lock.

        Only its own version dates a lock, not its transaction. That doesn't change if the lock later becomes data.
        """
        if file.version in self.gone_locks or self.omits(name, at):
            return True
        entry = self.find(name, file.version)
        began_as_lock = LOCK_MARK in file.attributes or file.version in self.unmarked
        return began_as_lock and at < (entry.since if entry else file.version)

    def omits(self, name: bytes, at: int) -> bool:
        """Return whether a name had a temporary file at a version, which has gone with its save."""
        return any(each == name and start <= at < end for each, start, end in self.omitted)

    def share_rule(self, name: bytes, other: bytes) -> bool:
        """Return whether one rule keeps the versions of two files."""
        return self.state_for(name) is RuleState.KEEPING and self._in_force(name) == self._in_force(other)

    def under(self, prefix: bytes) -> list[tuple[bytes, Entry]]:
        """Return the entries of all files with a prefix, by path."""
        names = sorted((name for name in self.entries if name.startswith(prefix)), key=unescaped)
        return [(name, entry) for name in names for entry in self.entries[name]]

    def usage(self, prefix: bytes) -> tuple[int, int]:
        """Return the bytes and the number of the kept versions with a prefix."""
        sizes = [entry.charged_bytes for _, entry in self.under(prefix) if entry.file]
        return sum(sizes), len(sizes)

    def charges(self, prefix: bytes) -> tuple[int, int]:
        """Return the bytes and the files that the entries with a prefix count for quotas."""
        size, versions = self.usage(prefix)
        shared = [entry.shared for _, entry in self.under(prefix) if entry.shared]
        size -= sum(each for _, each in shared) - sum(each for _, each in set(shared))
        return size, versions + sum(entry.is_bare for _, entry in self.under(prefix))

    def state_for(self, name: bytes) -> RuleState:
        """Return what happens to the next change of a file."""
        prefix = self._in_force(name)
        return RuleState.ENDED if prefix is None else self.rules[prefix].state

    def is_skipped(self, version: int) -> bool:
        """Return whether a number must be refused as an instant, although it isn't in the future."""
        return any(version in each for each in self.skipped)

    def overlaps(self, prefix: bytes) -> bool:
        """Return whether a rule covers any name with a prefix."""
        return any(each.startswith(prefix) or prefix.startswith(each) for each in self.rules)

    def unknown(self, name: bytes, *, is_prefix: bool) -> list[range] | None:
        """Return the versions at which a file or a prefix isn't completely known; None if no rule covers it."""
        if not (covering := self._covering(name)):
            return None
        rules = covering[:1] + [each for each in self.rules if is_prefix and each.startswith(name)]
        gaps = [range(*gap) for each, *gap in self.gaps if each == name or (is_prefix and each.startswith(name))]
        return gaps + [range(self.rules[each].known_since) for each in rules]

    def is_protected(self, name: bytes, entry: Entry, times: Times | None = None) -> bool:
        """Return whether nothing may remove or alter an entry, now or at other times."""
        times = times or self.times
        if entry.kind is VersionKind.TOMBSTONE:
            return False
        for prefix in self.protections.locked_rules(name):
            age_us = self.rules[prefix].age_us
            if entry.kind is VersionKind.CURRENT or not age_us:
                return True
            if not times.has_reached(age_us, entry.until_clock_us):
                return True
        return entry.protection.is_held or times.is_retained(entry.protection)

    def is_due(self, name: bytes, entry: Entry, clock_us: float) -> bool:
        """Return whether the limits of its rule allow removing an entry."""
        prefix = self._limiting(name, entry.until if entry.file else entry.version)
        if prefix is None or entry.kind is VersionKind.CURRENT:
            return False
        rule = self.rules[prefix]
        if entry.kind is VersionKind.TOMBSTONE:
            return entry is self.of(name)[0] and bool(rule.age_us or rule.versions)
        newer = sum(each.id > entry.id for each in self._kept_of(name)) if rule.versions else 0
        return 0 < rule.age_us <= clock_us - entry.until_clock_us or 0 < rule.versions <= newer

    def awaits_removal(self, earliest_date_us: int) -> bool:
        """Return whether the leader has to remove anything, now or later, even if no client does anything.

        Protection counts only if it ends soon. Faults of clocks can prolong it by minutes.
        """
        soon = self.times.after(SOON_US, earliest_date_us)
        entries = ((name, entry) for name, own in self.entries.items() for entry in own)
        due = (each for each in entries if self.is_due(*each, float("inf")))
        return any(not self.is_protected(*each, soon) for each in due) or any(map(self._is_unused, self.rules))

    def _covering(self, name: bytes) -> list[bytes]:
        return sorted(filter(name.startswith, self.rules), key=len, reverse=True)

    def _in_force(self, name: bytes) -> bytes | None:
        return next((each for each in self._covering(name) if self.rules[each].state is not RuleState.ENDED), None)

    def _limiting(self, name: bytes, until: int) -> bytes | None:
        """Return the longest prefix whose rule hadn't ended when a version was replaced."""
        rules = ((each, self.rules[each]) for each in self._covering(name))
        return next((each for each, rule in rules if rule.state is not RuleState.ENDED or until <= rule.ended), None)

    def _kept_of(self, name: bytes) -> list[Entry]:
        return [entry for entry in self.of(name) if entry.file]

    def entry_for(self, name: bytes, file: FileState) -> Entry:
        """Return the entry of a file. One that was written without a rule has none yet, and is the null version."""
        if (entries := self.of(name)) and entries[-1].version == file.version:
            return entries[-1]
        is_null = not any(entry.is_null for entry in entries)
        return Entry(VersionKind.CURRENT, file.version, file.version, file.version, is_null)

    def _keeps(self, effect: Effect) -> bool:
        state = self.state_for(effect.name)
        if not effect.old.version or state is RuleState.ENDED:
            return False
        return state is RuleState.KEEPING or not self.entry_for(effect.name, effect.old).is_null

    def _surplus(self, name: bytes, added: int) -> Entry | None:
        """Return the oldest version of a file if it has too many with ``added`` more."""
        prefix = self._in_force(name)
        kept = self._kept_of(name)
        if prefix is None or not 0 < self.rules[prefix].versions < len(kept) + added:
            return None
        return kept[0] if self._limiting(name, kept[0].until) == prefix else None

    def is_unkept_lock(self, name: bytes, file: FileState) -> bool:
        """Return whether a file is a lock that has no entry."""
        return file.is_lock and self.find(name, file.version) is None

    def without_locks(self, effect: Effect) -> Effect | None:
        """Return what rules see of a change, since they don't keep locks; None for nothing."""
        was_lock = self.is_unkept_lock(effect.name, effect.old)
        is_lock = effect.new.is_lock and (was_lock or not effect.only_times)
        if not was_lock and not is_lock:
            return effect
        seen = effect._replace(is_append=False, only_times=False, follows_lock=was_lock, has_no_entry=is_lock)
        if is_lock:
            return seen._replace(new=NEVER_WAS) if effect.old.version and not was_lock else None
        entries = self.of(effect.name)
        needs_tombstone = entries and entries[-1].file and self.state_for(effect.name) is RuleState.KEEPING
        return seen._replace(old=NEVER_WAS) if effect.new.version or needs_tombstone else None

    def note_lock_gone(self, name: bytes, version: int) -> None:
        """Note that a lock without an entry has been replaced or removed."""
        if self._covering(name):
            self.gone_locks |= {version}

    def adopt(self, name: bytes, lock: FileState, clock_us: int) -> None:
        """Give a lock an entry, since it has become data without a new version."""
        if not self.is_unkept_lock(name, lock):
            return
        entries = [*self.of(name)]
        if entries and not entries[-1].until:
            entries[-1] = entries[-1]._replace(until=lock.version, until_clock_us=clock_us)
            self.entries[name] = tuple(entries)
        if self.state_for(name) is RuleState.KEEPING:
            is_undated = lock.identity != lock.version
            date_us = self.times.date_us if is_undated else max(lock.modified_us, lock.renamed_us)
            self.entries[name] = (
                *entries,
                Entry(
                    VersionKind.CURRENT,
                    lock.version,
                    lock.version,
                    lock.version,
                    is_null=False,
                    began_expiring=True,
                    protection=self.protections.default_for(name, lock.content, date_us, self.times),
                ),
            )

    def growth(self, effects: Sequence[Effect]) -> tuple[int, int]:
        """Return the bytes and files that a proposal needs room for. Each file gets credit for one that leaves."""
        keeping = [effect for effect in effects if self._keeps(effect) and not effect.only_times]
        leaving = [entry for name in {effect.name for effect in keeping} if (entry := self._surplus(name, 1))]
        added_bytes = sum(len(effect.old.content) for effect in keeping if not (effect.is_append or effect.is_renamed))
        added_files = len(keeping) + sum(effect.is_bare for effect in effects)
        freed_bytes = sum(entry.charged_bytes for entry in leaving if not self._is_shared(entry))
        return added_bytes - freed_bytes, added_files - len(leaving)

    def _is_shared(self, entry: Entry) -> bool:
        return entry.shared is not None and sum(it.shared == entry.shared for _, it in self.under(b"")) > 1

    # Changes

    def record(self, effect: Effect, since: int, clock_us: int) -> None:
        """Note a change that belongs to the transaction which begins with the version ``since``."""
        name, old, new, version, client, is_append, only_times, is_renamed, *_ = effect
        if not self._covering(name):
            return
        state = self.state_for(name)
        is_kept = self._keeps(effect)
        replaced = self.entry_for(name, old)
        if only_times and state in (RuleState.KEEPING, RuleState.SUSPENDED):
            self.entries[name] = *(it for it in self.of(name) if it is not replaced), replaced._replace(version=version)
            self._remove_surplus(name)
            return
        if state is not RuleState.KEEPING:
            for entry in self.of(name):
                is_replaced = entry.is_null if state is RuleState.SUSPENDED else entry.kind is VersionKind.CURRENT
                if is_replaced:
                    self.remove(name, entry)
        if old.version and not is_kept:
            self._demand_unprotected(name, replaced)
            self.charge_old_name(old)
        if state is RuleState.ENDED:
            self.add_gap(name, 0, version)
        elif old.version and not is_kept:
            self.add_gap(name, replaced.since, since)
        entries = [entry for entry in self.of(name) if entry.kind is not VersionKind.CURRENT]
        if is_kept:
            if effect.ttl and not replaced.began_expiring and old.touched == (0, 0):
                old = attrs.evolve(old, is_undated=True)
            kept = replaced._replace(kind=VersionKind.KEPT, file=old, is_free=is_append, is_renamed=is_renamed)
            kept = kept._replace(is_discarded=effect.is_discarded and not effect.has_moved, until_us=self.times.date_us)
            entries.append(kept._replace(ttl=effect.ttl, has_moved=effect.has_moved, has_saved=effect.has_saved))
        if entries and not entries[-1].until:
            entries[-1] = entries[-1]._replace(until=since, until_clock_us=clock_us)
        if state is not RuleState.ENDED and not effect.has_no_entry:
            kind = VersionKind.CURRENT if new.version else VersionKind.TOMBSTONE
            is_null = state is RuleState.SUSPENDED
            entry = Entry(kind, version, version, since, is_null, client, is_bare=effect.is_bare)
            if new.version:
                entry = entry._replace(
                    protection=self.protections.default_for(name, new.content, self.times.date_us, self.times)
                )
            entries.append(entry._replace(began_expiring=bool(new.deadline_us)))
        self.entries[name] = tuple(entries)
        restored = self.find(name, effect.restores)
        if restored and self.find(name, version):
            shared = restored.shared or (restored.id, len(new.content))
            both = restored.id, version
            self.entries[name] = tuple(it._replace(shared=shared) if it.id in both else it for it in entries)
        self._remove_surplus(name)

    def charge_old_name(self, lost: FileState) -> None:
        """Charge the last version that a file has left behind under another name, because a later one is lost."""
        earlier = [
            (it.id, name)
            for name, it in self.under(b"")
            if it.is_renamed
            and it.file
            and it.file.content
            and it.file.identity == lost.identity
            and it.id < lost.version
        ]
        if earlier:
            number, name = max(earlier)
            self.entries[name] = tuple(it._replace(is_renamed=False) if it.id == number else it for it in self.of(name))

    def _remove_surplus(self, name: bytes) -> None:
        if oldest := self._surplus(name, 0):
            self.remove_temporary_files(name, oldest)
            self.remove(name, oldest)
            first = self.of(name)[0]
            if first.kind is VersionKind.TOMBSTONE and first.since == oldest.until:
                self.remove(name, first)

    def former_names(self, file: FileState) -> list[tuple[bytes, Entry]]:
        """Return the earlier versions of a file that renames have ended, newest first."""
        moved = [(name, it) for name, own in self.entries.items() for it in own if it.has_moved]
        own = [(name, it) for name, it in moved if it.file and it.file.identity == file.identity]
        return sorted(((name, it) for name, it in own if it.id < file.version), key=lambda pair: -pair[1].id)

    def sharing_deadline(self, file: FileState) -> list[tuple[bytes, Entry]]:
        """Like `former_names`, but also go back through the writes that have kept the file's deadline."""
        found = self.former_names(file)
        if not found and file.former_identity:
            found = self.former_names(attrs.evolve(file, made_by=file.former_identity))
        if not found:
            return []
        _, oldest = found[-1]
        assert oldest.file is not None, "only kept versions have moved"
        return found + self.sharing_deadline(attrs.evolve(oldest.file, version=oldest.id))

    def tombstone_of(self, name: bytes, entry: Entry) -> Entry | None:
        """Return the tombstone with which a version has ended."""
        following = next((it for it in self.of(name) if it.id > entry.id), None)
        if following and following.kind is VersionKind.TOMBSTONE and following.since == entry.until:
            return following
        return None

    def _moved_from(self, entry: Entry) -> list[tuple[bytes, Entry]]:
        assert entry.file is not None, "only kept versions have moved"
        last = self.former_names(attrs.evolve(entry.file, version=entry.id))[:1]
        return [(name, it) for name, it in last if it.until == entry.since]

    def _as_temporary(self, name: bytes, last: Entry, prefix: bytes) -> list[Entry]:
        """Return the versions of a temporary file up to the last; none if it is any other file."""
        files: list[list[Entry]] = [[]]
        for entry in self.of(name):
            if entry.id <= last.id and entry.file:
                files[-1].append(entry)
            elif entry.id <= last.id:
                files.append([])
        own = files.pop()
        if any(_is_history(entry, last) for entry in own[:-1]):
            return []
        if files and len(files[-1]) == 1:
            (probe,) = files[-1]
            if probe.file and not (probe.file.content or probe.has_moved or probe.is_discarded):
                own.insert(0, probe)
        return own if all(self._limiting(name, it.until) == prefix for it in own) else []

    def _backups(self, name: bytes, saved: Entry) -> list[tuple[bytes, Entry]]:
        """Return where a version was moved to make way for the next, if it was then deleted there."""
        successors = [it for it in self.of(name) if it.id > saved.id and it.kind is not VersionKind.TOMBSTONE]
        return [
            (backup, it)
            for backup, it in self.under(b"")
            if it.is_discarded and self._moved_from(it) == [(name, saved)]
            if successors and successors[0].since <= it.until
        ]

    def remove_temporary_files(self, name: bytes, saved: Entry) -> None:
        """Remove the temporary file and the backup of a version, if its file has too many newer ones."""
        prefix = self._limiting(name, saved.until)
        newer = sum(each.id > saved.id for each in self._kept_of(name))
        if prefix is None or saved.file is None or not 0 < self.rules[prefix].versions <= newer:
            return
        doomed = []
        sources = [(former, last) for former, last in self._moved_from(saved) if last.has_saved]
        while sources:
            former, last = sources.pop()
            own = self._as_temporary(former, last, prefix) if former != name else []
            same_file = [it for it in own if it.file and it.file.identity == saved.file.identity]
            sources = self._moved_from(same_file[0]) if own else []
            if any(it.has_saved for _, it in sources):
                break
            doomed.append((former, own))
        doomed += [(backup, self._as_temporary(backup, last, prefix)) for backup, last in self._backups(name, saved)]
        for former, own in doomed:
            if own and not any(self.is_protected(former, it) for it in own):
                self._omit(former, own)

    def _omit(self, name: bytes, own: list[Entry]) -> None:
        """Remove a temporary file from the past, with the gap that its own surplus of versions has left."""
        gaps = self.gaps
        for entry in own:
            tombstone = self.tombstone_of(name, entry)
            self.remove(name, entry)
            self.omitted |= {(name, entry.since, entry.until)}
            if tombstone:
                self._merge_tombstone(name, tombstone)
        self.gaps = gaps
        first = own[0]
        for _, start, end in joined_gaps(gap for gap in gaps if gap[0] == name):
            if first.file and first.file.identity <= start and end == first.since:
                self.gaps -= {gap for gap in gaps if gap[0] == name and start <= gap[1] < end}
                self.omitted |= {(name, start, end)}

    def _merge_tombstone(self, name: bytes, tombstone: Entry) -> None:
        earlier = [it for it in self.of(name) if it.id < tombstone.id]
        later = [it for it in self.of(name) if it.id > tombstone.id]
        if earlier and earlier[-1].kind is not VersionKind.TOMBSTONE:
            return
        if earlier:
            earlier[-1] = earlier[-1]._replace(until=tombstone.until, until_clock_us=tombstone.until_clock_us)
        self.entries[name] = *earlier, *later

    def remove(self, name: bytes, entry: Entry) -> None:
        """Remove an entry. If it is a kept version, the file is no longer known for that version's time."""
        entries = [*self.of(name)]
        place = [each.id for each in entries].index(entry.id)
        entry = entries.pop(place)
        self._demand_unprotected(name, entry)
        if is_taken_over := not entry.is_free and place and entries[place - 1].is_free:
            entries[place - 1] = entries[place - 1]._replace(is_free=False)
        self.entries[name] = tuple(entries)
        if entry.file and entry.charged_bytes and not is_taken_over:
            self.charge_old_name(entry.file)
        if entry.file:
            self.add_gap(name, entry.since, entry.until)

    def _demand_unprotected(self, name: bytes, entry: Entry) -> None:
        """Catch a path that the store and the model have both forgotten."""
        if self.is_protected(name, entry):
            raise Violation(f"version {entry.version} of {name!r} is destroyed, although it is protected")

    def purge(self, name: bytes, entry: Entry) -> None:
        """Remove an entry for an admin."""
        self.remove(name, entry)
        self.purged |= {entry.id, entry.version}

    def uncover(self, name: bytes, version: int) -> None:
        """Make the last entry of a file the latest again. A kept version becomes current as ``version``."""
        *earlier, last = self.of(name)
        if file := last.file:
            if self.protections.locked_rules(name):
                raise Violation(f"the past of {name!r} gets a gap, although its rule is locked")
            self.add_gap(name, last.until, version)
            last = Entry(
                VersionKind.CURRENT, last.id, version, last.since, last.is_null, last.client, protection=last.protection
            )._replace(shared=last.shared)
        self.entries[name] = *earlier, last._replace(until=0, until_clock_us=0)
        if file:
            self.charge_old_name(file)

    def add_gap(self, name: bytes, start: int, end: int) -> None:
        """Note that a file isn't known from one version to before another."""
        if start < end:
            self.gaps |= {(name, start, end)}

    def _forget_before(self, name: bytes, version: int) -> None:
        for prefix in self._covering(name)[:1]:
            self.rules[prefix] = self.rules[prefix]._replace(known_since=max(self.rules[prefix].known_since, version))

    def set_rule(self, command: SetRule, version: int) -> bool:
        """Add, change or end a rule after a version. Return False if the rule to end is missing."""
        prefix = command.name
        state = RuleState(command.state)
        old = self.rules.get(prefix)
        if old is None or old.state is RuleState.ENDED:
            if state is RuleState.ENDED:
                return False
            old = Rule(state, 0, 0, 0, 0)
        covering = self._covering(prefix)
        self.rules[prefix] = Rule(
            state,
            old.age_us if command.age_us == SAME_LIMIT else command.age_us,
            old.versions if command.versions == SAME_LIMIT else command.versions,
            self.rules[covering[0]].known_since if covering else version,
            version if state is RuleState.ENDED else 0,
        )
        self.drop_if_unused(prefix)
        return True

    def _is_unused(self, prefix: bytes) -> bool:
        if prefix not in self.rules or self.rules[prefix].state is not RuleState.ENDED or self.usage(prefix)[1]:
            return False
        return len(self._covering(prefix)) > 1 or sum(each.startswith(prefix) for each in self.rules) == 1

    def drop_if_unused(self, prefix: bytes) -> None:
        """Remove an ended rule that has no versions, and the entries that no other rule covers."""
        if not self._is_unused(prefix):
            return
        left = self.under(prefix)[:PURGED_AT_ONCE] if self._covering(prefix) == [prefix] else []
        for name, entry in left:
            self.remove(name, entry)
            self.add_gap(name, 0, entry.version)
        if len(left) < PURGED_AT_ONCE:
            self._forget_before(prefix, self.rules.pop(prefix).known_since)
            self.gaps = self.gaps if self.rules else frozenset()
            self.skipped = self.skipped if self.rules else ()
