"""The state that commands change."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain
from typing import Final

import attrs

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.domain import Domain
from fileserver.model.commands import Command, Proposal
from fileserver.model.content.contents import Content
from fileserver.model.copies.progress import ProgressRecord
from fileserver.model.errors import OVER_QUOTA, OVER_QUOTA_KEPT, Error, Invalid, Reason
from fileserver.model.files import DATE_US_MAX, Name
from fileserver.model.keeping.kept import Instant, abbreviated
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.quotas import Quota
from fileserver.model.versions import PROTECTION_IN_CLUSTER_TIME_SINCE
from fileserver.store.content.blob_table import Sealer
from fileserver.store.meter import Meter, Work, finish
from fileserver.store.refused import Refused
from fileserver.store.tables.amendments import Amendments
from fileserver.store.tables.bucket_table import BucketTable
from fileserver.store.tables.checkpoint import CheckpointState
from fileserver.store.tables.clients import ClientTable
from fileserver.store.tables.copy_table import CopyTable
from fileserver.store.tables.date_table import DateTable
from fileserver.store.tables.files.file_map import FileMap
from fileserver.store.tables.files.file_table import FileTable
from fileserver.store.tables.files.packing_limits import PackingLimits
from fileserver.store.tables.history.history import History
from fileserver.store.tables.imports import Import
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.locks import is_unkept_lock
from fileserver.store.tables.kept.protection import GuardedTime, may_destroy
from fileserver.store.tables.kept.row import KEPT, Row
from fileserver.store.tables.kept.version_table import VersionTable
from fileserver.store.tables.lock_table import LockTable
from fileserver.store.tables.multipart_table import MultipartTable, UploadChange, growth_of, unused_growth_of
from fileserver.store.tables.net.net import SafetyNet
from fileserver.store.tables.purges import Purges
from fileserver.store.tables.staging_table import StagingTable
from fileserver.store.tables.users import UserTable

_REFUSED_NAMES_MAX: Final = 1000
_STEPS_PER_UPLOAD: Final = 20


@attrs.define(eq=False)
class State:
    """The data of a :class:`~fileserver.store.store.Store`."""

    history: History = attrs.field(factory=History, repr=False)
    sealer: Sealer = attrs.field(factory=Sealer, repr=False)
    packing: PackingLimits = attrs.field(factory=PackingLimits, repr=False)
    version: int = attrs.field(default=0, init=False)
    """The last version used; 0 for a new store."""
    skipped_versions: int = attrs.field(default=0, init=False, repr=False)
    """How many versions a restore or a recovery has skipped since this state was loaded. Not part of snapshots."""
    clock_us: int = attrs.field(default=0, init=False)
    """The cluster clock when the last batch was applied, in microseconds."""
    date_us: int = attrs.field(default=0, init=False)
    """The date of the last batch or expiry. Before cluster version 4, that of the last batch that had one."""
    first_date_us: int = attrs.field(default=0, init=False)
    """The first date that a batch had. It stands for the dates of older files."""
    dated_clock_us: int = attrs.field(default=0, init=False)
    """The clock at `date_us`, which dates expiries before cluster version 4. Snapshots have it only with rules."""
    meter: Meter = attrs.field(factory=Meter, init=False, repr=False)
    dates: DateTable = attrs.field(factory=DateTable, init=False, repr=False)
    table: FileTable = attrs.field(
        default=attrs.Factory(lambda self: FileTable(FileMap(self.sealer.table, self.packing)), takes_self=True),
        init=False,
        repr=False,
    )
    kept: VersionTable = attrs.field(
        default=attrs.Factory(lambda self: VersionTable(self.table.quotas, self.meter), takes_self=True),
        init=False,
        repr=False,
    )
    net: SafetyNet = attrs.field(
        default=attrs.Factory(lambda self: SafetyNet(self.kept.rules, self.meter), takes_self=True),
        init=False,
        repr=False,
    )
    on_rules_changed: Callable[[], None] = attrs.field(default=lambda: None, init=False, repr=False)
    """Called whenever a rule or a permission may have changed, before any client can see that."""
    on_domain_changed: Callable[[], None] = attrs.field(default=lambda: None, init=False, repr=False)
    """Called whenever `domains` may have changed."""
    on_rights_changed: Callable[[int, Proposal, Command], None] = attrs.field(default=lambda *_: None, init=False)
    """Called with the session after a command with an audit event has succeeded. The command has its staged content."""
    stagings: StagingTable = attrs.field(factory=StagingTable, init=False, repr=False)
    multipart: MultipartTable = attrs.field(factory=MultipartTable, init=False, repr=False)
    clients: ClientTable = attrs.field(factory=ClientTable, init=False, repr=False)
    users: UserTable = attrs.field(factory=UserTable, init=False, repr=False)
    admissions: Admissions = attrs.field(factory=Admissions, init=False, repr=False)
    domains: tuple[Domain, ...] = attrs.field(default=(), init=False, repr=False)
    buckets: BucketTable = attrs.field(factory=BucketTable, init=False, repr=False)
    locks: LockTable = attrs.field(factory=LockTable, init=False, repr=False)
    amendments: Amendments = attrs.field(factory=Amendments, init=False, repr=False)
    purges: Purges = attrs.field(factory=Purges, init=False, repr=False)
    restored_us: dict[Name, int] = attrs.field(factory=dict, init=False, repr=False)
    """The date of the restore, for each bucket that had lifecycle rules in the backup. Their days count from then."""
    last_backup_us: int = attrs.field(default=0, init=False)
    """The date at which the last backup was completed; 0 if there was none since the start or the restore."""
    last_restore_us: int = attrs.field(default=0, init=False)
    """The date at which a restore filled the store; 0 if none did, or that was before cluster version 9."""
    refused_names: dict[int, Name] = attrs.field(factory=dict, init=False, repr=False)
    """The names of the protected versions in recent refusals, which only have abbreviations. Not part of snapshots."""
    progress_records: tuple[ProgressRecord, ...] = attrs.field(default=(), init=False, repr=False)
    copies: CopyTable = attrs.field(factory=CopyTable, init=False, repr=False)
    unfinished_import: Import | None = attrs.field(default=None, init=False)
    """Set while the store loads a backup. It makes no other changes then."""
    cluster_version: int = attrs.field(default=1, init=False)
    """Which commands may be used, and what they do (:mod:`fileserver.model.versions`). Not part of snapshots."""
    checkpoint: CheckpointState | None = attrs.field(default=None, init=False, repr=False)
    """The last checkpoint. Not part of snapshots."""
    saved_history_bytes: int | None = attrs.field(default=None, init=False)
    """The limit of the history when the snapshot that this was restored from was made; None if that isn't known."""

    def __attrs_post_init__(self) -> None:
        self.kept.on_excess = self.net.forget_excess

    @property
    def now(self) -> Instant:
        """The last version, and the date of the last batch."""
        return Instant(self.version, self.date_us)

    @property
    def version_tables(self) -> tuple[VersionTable, VersionTable]:
        """The kept versions of the retention rules, and those of the safety net."""
        return self.kept, self.net.rows

    @property
    def served_domains(self) -> tuple[Domain, ...]:
        """The domains, without those whose certificates are missing."""
        return tuple(each for each in self.domains if each.key)

    @property
    def loose_bytes(self) -> int:
        """How much content of files and kept versions stays in memory even if all blobs are evicted."""
        return self.table.resident_bytes + self.kept.resident_bytes

    @property
    def sealable_bytes(self) -> int:
        """How much loose content of files and kept versions the leader could move into blobs."""
        return self.table.sealable.size_bytes + self.kept.sealable.size_bytes

    def recorder(self) -> Callable[[FileChange], None]:
        """Return the function that lets the retention rules and the safety net keep what a change replaces."""
        return self._record_with_net if self.net.age_us else self.kept.record

    def _record_with_net(self, change: FileChange) -> None:
        if self.kept.rules.by_prefix:
            self.kept.record(change)
        self.net.record(change)

    def table_with(self, name: Name, version: int) -> VersionTable:
        """Return the net's table if only that has kept a version, and otherwise the table of the retention rules."""
        in_net = self.net.rows.find(name, version) if self.net.rows.versions else None
        if in_net is None or not in_net.flags & KEPT:
            return self.kept
        ruled = self.kept.find(name, version)
        return self.net.rows if ruled is None else self.kept

    def note_compacted(self, name: Name, version: int, content: Content, freed_bytes: int) -> None:
        """Let the rows of a file share its content again, after that was replaced by equal content."""
        for table in self.version_tables:
            if table.rows:
                table.note_compacted(name, version, content, freed_bytes)

    def count_changes(self) -> int:
        """Return a counter that rises by one with each change. Unlike the version, it never jumps."""
        return self.version - self.skipped_versions

    def skip_to(self, version: int) -> None:
        """Continue after a higher version, without any change."""
        self.skipped_versions += version - self.version
        self.version = version

    def is_purged(self, name: Name, version: int) -> bool:
        """Return whether a version must not be read from the history, even if its content is still there."""
        if self.purges.pending and self.purges.covers(name, version):
            return (file := self.table.get(name)) is None or file.version != version
        return version in self.history.purged

    def guarded_time(self) -> GuardedTime:
        """Return the time by which protection ends."""
        return self.guarded_time_at(self.clock_us)

    def guarded_time_at(self, clock_us: int, latest_date_us: int = DATE_US_MAX) -> GuardedTime:
        """Return the guarded time for a later clock, with a date that is no later than the given one."""
        date_us = min(self.dates.passed_us(clock_us), latest_date_us)
        ages_by_date = self.cluster_version < PROTECTION_IN_CLUSTER_TIME_SINCE
        return GuardedTime(clock_us, max(date_us, 0), ages_by_date)

    def row_with_id(self, name: Name, row_id: int) -> Row | None:
        """Return the row with an id or a version. A file that is older than its rule gets the one that it lacks."""
        file = self.table.get(name)
        if file is not None and file.version == row_id and not is_unkept_lock(self.kept.index, name, file):
            return self.kept.index.row_of(name, file)
        return self.kept.find(name, row_id)

    def refuse_if_protected(self, row: Row | None) -> None:
        """Raise Refused unless a version may be removed or altered."""
        if row is not None and not may_destroy(self.kept.rules, row, self.guarded_time()):
            if len(self.refused_names) >= _REFUSED_NAMES_MAX:
                del self.refused_names[next(iter(self.refused_names))]
            self.refused_names[row.version] = row.name
            raise Refused(Invalid(Reason.PROTECTED, (row.version, abbreviated(row.name))))

    def rule_set(self) -> RuleSet:
        """Return all rules and the settings of all buckets, in an order that is the same on all servers."""
        buckets = dict(sorted(self.buckets.by_prefix.items()))
        restored_us = dict(sorted(self.restored_us.items()))
        return attrs.evolve(self.kept.rules.rule_set(), buckets=buckets, restored_us=restored_us)

    def load_rules(self, rule_set: RuleSet, *, is_backup: bool = False) -> None:
        """Add the rules and settings of a snapshot or a backup."""
        if is_backup:
            self.kept.rules.import_rules(rule_set)
        else:
            self.kept.rules.load(rule_set)
        self.restored_us |= rule_set.restored_us
        for bucket, settings in rule_set.buckets.items():
            self.buckets.put(bucket, settings)

    def set_quota(self, limits: Quota) -> None:
        """Replace the limits for the files, kept versions and uploads with a prefix; without any, remove the quota."""
        finish(self.count_quota(limits))

    def count_quota(self, limits: Quota) -> Work[None]:
        """Do what `set_quota` does, with pauses."""
        prefix = limits.prefix
        yield from self.table.set_quota(limits)
        if quota := self.table.quotas.by_prefix.get(prefix):
            files, charged_bytes = self.kept.charges(prefix)
            quota.used_bytes += charged_bytes
            quota.used_files += files
            for count, upload in enumerate(self.multipart.scan((prefix,)), 1):
                quota.used_bytes += upload.size
                quota.used_files += upload.files
                if upload.parts:
                    quota.unused_bytes += sum(size for _, size in unused_growth_of((None, upload), self.table.quotas))
                self.meter.charge(_STEPS_PER_UPLOAD + len(upload.parts))
                if not count % self.meter.slice_files or len(upload.parts) > self.meter.slice_files:
                    yield
            self.meter.charge(quota.used_files)

    def quota_error(self, prefixes: Iterable[Name]) -> Error:
        """Return the error for a change that exceeds these quotas."""
        rules = self.kept.rules
        has_rules = any(next(chain(rules.covering(each), rules.within(each)), None) for each in prefixes)
        return OVER_QUOTA_KEPT if has_rules else OVER_QUOTA

    def change_upload(self, change: UploadChange) -> None:
        """Add, replace or remove a multipart upload, and count that for the quotas."""
        self.multipart.apply(change)
        for growth in growth_of(change):
            self.table.quotas.add(*growth)
        for name, size in unused_growth_of(change, self.table.quotas):
            self.table.quotas.add_unused(name, size)
