"""The versions that rules keep, and the tombstones of deleted files.

Theory of operation
    Each change under a rule adds a row (:mod:`fileserver.store.tables.kept.row`). While its version is current, the row
    has only what the file lacks: the author, the instant and S3's id. The next change of the file completes the row
    with the content and attributes, which makes it a kept version. A file that is older than its rule has no row until
    then.

    Content is shared with the files and the history. An append would still make a copy of small content for each
    version, so the version that it replaces has none, and is read from the beginning of the next row that has some.
    A version that patches replace has only what they have overwritten (:mod:`fileserver.store.content.undo`).

    Since cluster version 4, a change of attributes counts as an append of nothing, and a change of times alone adds no
    row. What a rename leaves behind is free while the new name has the content
    (:mod:`fileserver.store.tables.kept.renamed`).

Invariants
    The rows of a name are in order of id, and also of ``version`` and ``since``. Only the last can be current.
    A kept version without content is directly followed by a row of its name that has, or leads to, that content.
    Whatever removes a version or fails to keep one adds a gap (:mod:`fileserver.store.tables.kept.rule_table`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

import attrs

from fileserver.model.contents import Content, memory_of, pieces_of, size_of, slice_from_end, unused_bytes
from fileserver.model.files import VERSION_MAX, Attributes, File, Name
from fileserver.model.keeping.kept import BEGINNING, PURGED_AT_ONCE, Instant, KeepRule, RuleState
from fileserver.model.names import path_ranges, stem_of
from fileserver.model.quotas import Growth
from fileserver.store.content.layout import STEPS_PER_PIECE
from fileserver.store.content.medium import LOOSE_BYTES_MAX, SealableIndex
from fileserver.store.content.undo import rebuilt
from fileserver.store.meter import Meter
from fileserver.store.tables.kept.chains import Chains
from fileserver.store.tables.kept.renamed import RenamedVersions
from fileserver.store.tables.kept.row import BARE, CURRENT, EDITED, HAS_CONTENT, KEPT, NULL, TOMBSTONE, Row, as_row
from fileserver.store.tables.kept.row_index import Place, RowIndex
from fileserver.store.tables.kept.rule_table import RuleTable
from fileserver.store.tables.quota_table import QuotaTable

_ENDED: Final = RuleState.ENDED
_KEEPING: Final = RuleState.KEEPING
"""Looking up a member of an enum takes as long as two calls."""
_WITHOUT_CONTENT: Final = bytes(flags for flags in range(256) if not flags & HAS_CONTENT)
RECORDS_MAX: Final = 4096
"""The most undo records in a row. Reading the oldest of these versions goes through all."""
RANGES_MAX: Final = 8192
"""Since cluster version 4, records in a row also end at this many ranges, so that a revert fits into one budget."""
_ROWS_PER_STEP: Final = 4


class FileChange(NamedTuple):
    """One change of one file."""

    name: Name
    old: File | None
    new: File | None
    version: int
    since: int
    """The first version of its transaction."""
    date_us: int
    clock_us: int
    client: bytes = b""
    is_append: bool = False
    old_unused_bytes: int = 0
    undo: Content | None = None
    """Set if patches have kept some of the old content."""
    freed_bytes: int = 0
    """What only undo records hold of blobs from now on, beside their own bytes."""
    is_renamed: bool = False
    """Whether the old content is charged under another name from now on."""
    only_times: bool = False
    tombstone_attributes: Attributes = ()

    @property
    def kept_bytes(self) -> int:
        """What keeping the old version is charged."""
        if self.undo is not None:
            return size_of(self.undo) + self.freed_bytes
        return 0 if self.is_append or self.is_renamed or self.old is None else self.old.size + self.old_unused_bytes


def _memory_of(content: Content) -> int:
    if isinstance(content, bytes):
        return len(content)
    return memory_of(content) + sum([len(piece) for piece in content[1:-1] if type(piece) is bytes])


@attrs.define(eq=False, repr=False)
class VersionTable:
    """The rules and rows of one store. The attributes are for reading only."""

    _quotas: QuotaTable
    _meter: Meter
    rules: RuleTable = attrs.field(factory=RuleTable, init=False)
    index: RowIndex = attrs.field(factory=RowIndex, init=False)
    rows: int = attrs.field(default=0, init=False)
    versions: int = attrs.field(default=0, init=False)
    """How many rows are kept versions."""
    charged_bytes: int = attrs.field(default=0, init=False)
    resident_bytes: int = attrs.field(default=0, init=False)
    """The memory that the content takes beside its blobs."""
    sealable: SealableIndex[tuple[Name, int]] = attrs.field(factory=SealableIndex, init=False)
    """The kept versions, by name and id."""
    digest: int = attrs.field(default=0, init=False)
    removed: int = attrs.field(default=0, init=False)
    """How many rows this server has removed since it loaded the store."""
    _chains: Chains = attrs.field(factory=Chains, init=False)
    _renamed: RenamedVersions = attrs.field(factory=RenamedVersions, init=False)

    # Reading

    def find(self, name: Name, version: int) -> Row | None:
        """Return the row with this version or id."""
        row = self.index.last_of(name, version)
        return row if row is not None and version in (row.id, row.version) else None

    def removal_after(self, name: Name, version: int) -> Attributes:
        """Return the attributes of a file's first tombstone after a version, if there is one."""
        tombstone = self.index.next_of(name, version, TOMBSTONE)
        return () if tombstone is None else tombstone.attributes

    def file_of(self, row: Row) -> File:
        """Return a kept version with its content. It never expires."""
        return row.file(row.content if row.flags & HAS_CONTENT else self.range_of(row, 0, row.size))

    def range_of(self, row: Row, start: int, end: int) -> Content:
        """Return the bytes of a kept version from ``start`` to ``end``, as far as it has them."""
        if start >= (end := min(end, row.size)):
            return b""
        holder = self.index.next_of(row.name, row.id, HAS_CONTENT)
        assert holder is not None, "see the invariants"
        records, searched = self.index.contents_of(row.name, row.id, holder.id, EDITED)
        self._meter.charge(searched // _ROWS_PER_STEP)
        if records:
            return rebuilt(start, end, records, holder.content, self._meter)
        self._meter.charge(STEPS_PER_PIECE * len(pieces_of(holder.content)))
        return slice_from_end(holder.content, holder.size, start, end)

    def takes_record(self, name: Name) -> bool:
        """Return whether the next version of a file to be kept may be an undo record, and needn't be whole."""
        earlier = self.index.last_flags(name, RECORDS_MAX + 1)[:-1]
        if len(earlier) >= RECORDS_MAX and not earlier.translate(None, _WITHOUT_CONTENT):
            return False
        return not self._meter.is_enforced or self._chains.weight(name, self.index) < RANGES_MAX

    def can_pass_charge(self, name: Name, target: Name) -> bool:
        """Return whether a rename leaves content under the same rule, and within all of its quotas."""
        rule = self.rules.in_force(name)
        if rule is None or rule.state is not _KEEPING or rule is not self.rules.in_force(target):
            return False
        return all(target.startswith(quota.prefix) for quota in self._quotas.applying_to(name))

    def usage(self, prefix: Name) -> tuple[int, int]:
        """Return the number of kept versions with a prefix, and the bytes that they are charged."""
        if not prefix or not self.versions:
            return self.versions, self.charged_bytes
        leaves = [*self.index.leaves_with(prefix)]
        return sum([leaf.kept for leaf in leaves]), sum([leaf.charged_bytes for leaf in leaves])

    def usages(self, prefixes: Sequence[Name]) -> dict[Name, tuple[int, int]]:
        """Return the `usage` of many prefixes. Those that contain each other don't repeat the work."""
        # The names with a prefix that ends within an escape aren't neighbours.
        ranges = {prefix: path_ranges(prefix)[0] for prefix in prefixes if stem_of(prefix) == prefix}
        found = dict(zip(ranges, self.index.usage_between(ranges.values()), strict=True))
        return {prefix: found.get(prefix) or self.usage(prefix) for prefix in prefixes}

    def charges(self, prefix: Name) -> tuple[int, int]:
        """Return the files and the bytes that the rows with a prefix count for quotas."""
        leaves = [*self.index.leaves_with(prefix)]
        return sum([leaf.count_with(KEPT | BARE) for leaf in leaves]), sum([leaf.charged_bytes for leaf in leaves])

    # Changes of files

    def growth(self, changes: Iterable[FileChange]) -> Iterator[Growth]:
        """Yield what `record` would add to the quotas, or a little more."""
        seen = set()
        for change in changes:
            name, old, rule = change.name, change.old, self.rules.in_force(change.name)
            if old is None and change.new is None:
                yield name, 0, 1
            if rule is None or old is None or change.only_times:
                continue
            if rule.state is not _KEEPING and not self._keeps(rule, self.index.row_of(name, old)):
                continue
            yield name, change.kept_bytes, 1
            # A file that has all the versions that its rule allows can be replaced even if the quota is used up.
            if rule.versions and name not in seen and (oldest := self._oldest_beyond(rule, name, rule.versions - 1)):
                yield name, -oldest[1].charged_bytes, -1
            seen.add(name)

    def record(self, change: FileChange) -> None:
        """Keep what a change replaces if a rule says so, add the row of the change, and apply the limit of versions."""
        name, old, new, version, since, date_us, clock_us, client, is_append, _, undo, _, _, only_times, _ = change
        index, rule = self.index, self.rules.in_force(name)
        if rule is None:
            return
        end = index.place_of(name, VERSION_MAX)
        place, stored = index.last_before(end, name) or (end, None)
        if stored is not None and stored.flags & CURRENT and (old is None or old.version != stored.version):
            self.remove(stored)  # The backup from which it was restored lacked its file.
            self.rules.add_gap(name, (*stored.began, since, date_us))
            self.record(change)
            return
        last = stored if old is None else index.row_after(stored, name, old)
        is_keeping = rule.state is _KEEPING
        adds_row = is_keeping or rule.state is RuleState.SUSPENDED
        rows = []
        if only_times and last is not None and adds_row:
            rows, adds_row = [last._replace(version=version)], False
        elif not is_keeping:
            last = self._drop_unkept(rule, change, last)
            end = index.place_of(name, VERSION_MAX)
            place = end[0], end[1] - 1
        if last is not None and not rows:
            name = last.name  # All rows of a file share one object.
            if last.flags & CURRENT:
                rows.append(self._completed(last, change))
            elif not last.until:
                rows.append(last.ended(since, date_us, clock_us))
        replaced = stored if rows and last is stored else None
        if adds_row:
            flags = (CURRENT if new else TOMBSTONE if old else TOMBSTONE | BARE) | (0 if is_keeping else NULL)
            row = as_row((name, flags, version, version, since, date_us, 0, 0, 0, 0, 0, 0, b"", (), client, ()))
            if (is_append or undo is not None) and new is not None and rows and rows[0].flags & KEPT:
                row = row._replace(flags=flags | HAS_CONTENT, size=new.size, content=new.content)
            elif new is None and last is None:
                self.rules.revision += 1  # No version precedes the tombstone.
            if new is None and change.tombstone_attributes:
                row = row._replace(attributes=change.tombstone_attributes)
            rows.append(row)
        index.splice(end if replaced is None else place, replaced, rows)
        self._count(replaced, rows)
        if rule.versions and (oldest := self._oldest_beyond(rule, name, rule.versions)):
            self._remove_with_tombstone(*oldest)

    @staticmethod
    def _keeps(rule: KeepRule, row: Row) -> bool:
        return rule.state is _KEEPING or (rule.state is RuleState.SUSPENDED and not row.flags & NULL)

    def _drop_unkept(self, rule: KeepRule, change: FileChange, last: Row | None) -> Row | None:
        """Remove what a change destroys under a rule that has ended or is suspended. Return ``last`` if it stays."""
        name = change.name
        is_lost = last is not None and bool(last.flags & CURRENT) and not self._keeps(rule, last)
        if rule.state is RuleState.SUSPENDED:
            dropped = self.index.next_of(name, mask=NULL)
        else:
            dropped = self.find(name, last.id) if last is not None and is_lost else None
        if dropped is not None:
            self.remove(dropped)
        if is_lost and change.old is not None:
            self.charge_old_name(change.old)
        if rule.state is RuleState.ENDED:  # The change gets no row, so a revert to any earlier instant would miss it.
            self.rules.add_gap(name, (*BEGINNING, change.version, change.date_us))
        elif last is not None and is_lost:
            self.rules.add_gap(name, (*last.began, change.since, change.date_us))
        return None if is_lost or (last is not None and dropped is not None and dropped.id == last.id) else last

    @staticmethod
    def _completed(row: Row, change: FileChange) -> Row:
        old = change.old
        assert old is not None, "the row is that of a current file"
        flags = row.flags & NULL | KEPT
        content: Content = b""
        if change.undo is not None:
            flags, content = flags | EDITED, change.undo
        elif not change.is_append:
            flags, content = flags | HAS_CONTENT, old.content
        until = change.since, change.date_us, change.clock_us
        file = old.size, old.modified_us, change.kept_bytes, content, old.attributes, row.client, old.origin
        return as_row((row.name, flags, row.id, row.version, row.since, row.since_us, *until, *file))

    def _oldest_beyond(self, rule: KeepRule, name: Name, count: int) -> tuple[Place, Row] | None:
        """Return a file's oldest kept version if it has more than ``count``, and this rule limits that version."""
        start = self.index.place_of(name)
        if self.index.count_kept(start, name) <= count or rule.state is _ENDED:
            return None
        oldest = self.index.first_from(start, name, KEPT)
        assert oldest is not None, "it was just counted"
        return oldest if (self.rules.limiting(name, oldest[1].until) or rule) is rule else None

    # Changes of rows

    def put(self, *rows: Row) -> None:
        """Add rows that no other lies between. The first may replace one."""
        self._count(self.index.put(*rows), rows)

    def remove(self, row: Row) -> None:
        """Remove a row, and wake the search for what is due if that leaves a tombstone without an older row."""
        self.remove_at(self.index.place_of(row.name, row.id), row)
        if (first := self.index.next_of(row.name)) and first.flags & TOMBSTONE:
            self.rules.revision += 1

    def remove_at(self, place: Place, row: Row) -> None:
        """Remove the row at a place. The version before it takes over the content if it has none of its own."""
        _, previous = self.index.last_before(place, row.name) or (place, None)
        if previous and previous.flags & (KEPT | HAS_CONTENT) == KEPT and row.flags & (HAS_CONTENT | EDITED):
            content, flags = self.file_of(previous).content, previous.flags & ~EDITED | HAS_CONTENT
            charged_bytes = previous.size + unused_bytes(pieces_of(content))
            self.put(previous._replace(flags=flags, content=content, charged_bytes=charged_bytes))
        elif row.charged_bytes and self._renamed.by_identity:
            self.charge_old_name(row.file())
        self.index.splice(place, row, ())
        self._count(row, ())
        if row.flags & KEPT:  # A tombstone says nothing that the version before it doesn't.
            self.rules.add_gap(row.name, (row.since, row.since_us, row.until, row.until_us))
        self.removed += 1

    def charge_old_name(self, lost: File) -> None:
        """Charge the kept version that has shared its content with a version that is no longer charged, if any."""
        if (found := self._renamed.before(lost)) and (row := self.find(found[1], found[0])):
            self.put(row._replace(charged_bytes=row.size + unused_bytes(pieces_of(row.content))))

    def note_compacted(self, name: Name, version: int, content: Content, freed_bytes: int) -> None:
        """Share a file's content again after it was replaced by equal content. Undo records hold what is freed."""
        row = self.index.last_of(name)
        if row is None or row.version != version or not row.flags & HAS_CONTENT:
            return
        self.put(row._replace(content=content))
        earlier = next(self.index.rows_of(name, 0, row.id - 1, EDITED | HAS_CONTENT, reverse=True), None)
        if earlier is not None and earlier.flags & EDITED:
            self.put(earlier._replace(charged_bytes=earlier.charged_bytes + freed_bytes))

    def _remove_with_tombstone(self, place: Place, row: Row) -> None:
        """Remove a file's oldest kept version, and the tombstone of its deletion if no older row is left."""
        may_have_tombstone = self.index.may_border_tombstone(place)
        self.remove_at(place, row)
        if may_have_tombstone and (first := self.index.next_of(row.name)) and first.flags & TOMBSTONE:
            if first.since == row.until:
                self.remove(first)
            else:
                self.rules.revision += 1

    def _count(self, old: Row | None, rows: Iterable[Row]) -> None:
        """Update the totals and the other indexes for rows that take the place of another, if any."""
        for row in rows if old is None else (old, *rows):
            sign, flags = -1 if row is old else 1, row.flags
            self.rows += sign
            self.digest += sign * (row.version * 256 + flags + (row.until << 72))
            if flags & KEPT:
                self.versions += sign
                self.charged_bytes += sign * row.charged_bytes
                self.resident_bytes += sign * _memory_of(content := row.content)
                if type(content) is not bytes or len(content) > LOOSE_BYTES_MAX:
                    self.sealable.note((row.name, row.id), content if sign > 0 else b"")
                if self._quotas.by_prefix:
                    self._quotas.add(row.name, sign * row.charged_bytes, sign)
                if not row.charged_bytes and row.size and flags & HAS_CONTENT:
                    self._renamed.count(row, sign)
                if row.name in self._chains.by_name:
                    self._chains.count(row, sign)
            elif flags & BARE:
                self._quotas.add(row.name, 0, sign)

    # Rules

    def set_rule(self, prefix: Name, state: RuleState, age_us: int, versions: int, now: Instant) -> None:
        """Add a rule or change it. It knows as much of the past as the rules that have covered its files so far."""
        earlier = next(self.rules.covering(prefix), None)
        ended = now.version if state is RuleState.ENDED else 0
        rule = KeepRule(prefix, state, age_us, versions, now if earlier is None else earlier.known_since, ended)
        self.rules.put(rule)
        self.dissolve(rule)

    def can_dissolve(self, rule: KeepRule) -> bool:
        """Return whether a rule has ended, and neither a kept version nor another rule needs it."""
        if rule.state is not RuleState.ENDED or self.usage(rule.prefix)[0]:
            return False
        return self._has_parent(rule) or next(self.rules.within(rule.prefix), None) is None

    def dissolve(self, rule: KeepRule) -> None:
        """Take a step towards removing a rule with its remaining rows, if that is possible."""
        if self.can_dissolve(rule):
            rows = [] if self._has_parent(rule) else [*islice(self.index.rows_with(rule.prefix), PURGED_AT_ONCE)]
            for row in rows:
                self.remove(row)
                self.rules.add_gap(row.name, (*BEGINNING, row.version, row.since_us))
            if len(rows) < PURGED_AT_ONCE:
                self.rules.remove(self.rules.by_prefix[rule.prefix])

    def _has_parent(self, rule: KeepRule) -> bool:
        return any(each.prefix != rule.prefix for each in self.rules.covering(rule.prefix))
