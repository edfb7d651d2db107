"""Bugs in keeping versions, in removing them, and in showing the past. All of them patch the product."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import attrs

from fileserver.model.keeping.rule_set import RuleSet
from fileserver.store.commands import shortcut
from fileserver.store.commands.changes import Changes
from fileserver.store.queries.due import Due
from fileserver.store.queries.past import Past
from fileserver.store.tables.kept import former_names, version_table
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.kept.former_names import FormerNames
from fileserver.store.tables.kept.row import Row
from fileserver.store.tables.kept.rule_table import RuleTable
from fileserver.store.tables.kept.version_table import VersionTable
from fileserver.store.tables.purges import Purges
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_KEEPING = "keepers=2 users=0 watchers=0 clients=2 think-us=200000 expires=0.3 pipelined=0.3 transactions=0.3"
_CALM = f"{_KEEPING} faults=none servers=1 files=10"


class ExpiredFileNotKept(BuggyServer):
    """A file that was given an expiry by mistake can't be brought back."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Let files expire without a look at the rules."""
        record = VersionTable.record

        def without_expiries(table: VersionTable, change: FileChange) -> None:
            if not (change.old and change.old.deadline_us == change.clock_us):
                record(table, change)

        return patch.object(VersionTable, "record", without_expiries)


class FastPathKeepsNothing(BuggyServer):
    """Ransomware that sends plain writes leaves no earlier versions behind."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Forget the rules in the shortcut for writes."""
        return patch.object(shortcut, "_with_rules", lambda *_arguments: ())


class PastShowsHalfATransaction(BuggyServer):
    """A folder is restored with the new index and the old data."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Leave out what the same transaction has written after the version that was asked for."""
        page = Past.page

        def half(past: Past, prefixes: tuple[bytes, ...], start: bytes, at: int, *others: Any) -> object:
            files, following = page(past, prefixes, start, at, *others)
            return [(name, file) for name, file in files if file.version <= at], following

        return patch.object(Past, "page", half)


class GapsMissingInSnapshots(BuggyServer):
    """After a restart, a server shows a folder of yesterday without the files that were purged since."""

    conditions = f"{_KEEPING} faults=kill fault-pause-us=1000000 snapshot-log-bytes=330"

    def patched(self) -> AbstractContextManager[object]:
        """Load only the rules."""
        load = RuleTable.load

        def without_gaps(table: RuleTable, rule_set: RuleSet) -> None:
            load(table, attrs.evolve(rule_set, gaps=()))

        return patch.object(RuleTable, "load", without_gaps)


class KeptVersionRemovedEarly(BuggyServer):
    """A version is gone before the time that its rule has promised."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Count the age from a second earlier."""
        exceeds_limits = Due.exceeds_limits

        def early(due: Due, row: Row, *, is_first: bool) -> bool:
            return exceeds_limits(due, row._replace(until_clock_us=row.until_clock_us - 1_000_000), is_first=is_first)

        return patch.object(Due, "exceeds_limits", early)


class PurgeLeavesTheHistory(BuggyServer):
    """A purged password can still be read, because no rule had kept that version."""

    conditions = f"{_CALM} past=0.5"

    def patched(self) -> AbstractContextManager[object]:
        """Remove only kept versions."""
        return patch.object(Purges, "add", lambda _purges, _purged: None)


class DueVersionsStay(BuggyServer):
    """The disks fill up with versions that their rule has given up long ago."""

    conditions = _CALM
    seconds = 5

    def patched(self) -> AbstractContextManager[object]:
        """Find nothing."""
        return patch.object(Due, "commands", lambda _due: iter(()))


class KeptVersionsTakeNoQuota(BuggyServer):
    """A user fills the disks by overwriting one file again and again."""

    conditions = "keepers=2 users=2 watchers=0 clients=1 think-us=200000 faults=none servers=1 files=2"

    def patched(self) -> AbstractContextManager[object]:
        """Accept a change if its new file alone fits."""
        return patch.object(VersionTable, "growth", lambda _table, _changes: [])


class TouchLeavesNoRecord(BuggyServer):
    """A stolen key puts permanent files beyond the reach of a folder revert by letting them expire."""

    conditions = f"{_CALM} updaters=2 released-only=no old-servers=0"

    def patched(self) -> AbstractContextManager[object]:
        """Leave the origin as it is."""
        return patch.object(Changes, "_origin_after_touch", lambda _changes, _name, touched: touched.origin)


class LocksAreKept(BuggyServer):
    """A busy lock uses up the quota, and evicts the versions of the file that had its name."""

    conditions = f"{_CALM} lockers=2 released-only=no old-servers=0"

    def patched(self) -> AbstractContextManager[object]:
        """Record every change as it is."""
        return patch.object(version_table, "without_locks", lambda change, _rule, _index: change)


class TemporaryFilesStay(BuggyServer):
    """A program that saves atomically fills the servers' memory in spite of its limit of versions."""

    conditions = f"{_CALM} folders=0.5 released-only=no old-servers=0"

    def patched(self) -> AbstractContextManager[object]:
        """Find no temporary file."""
        return patch.object(FormerNames, "temporary_files", lambda _names, _saved, _rule: [])


class BackupsOfSavesStay(TemporaryFilesStay):
    """An editor that moves each old version to a new backup name escapes the limit of versions."""

    def patched(self) -> AbstractContextManager[object]:
        """Find no backup."""
        return patch.object(FormerNames, "_backup_of", lambda _names, _saved: None)


class SavesDestroyHistory(TemporaryFilesStay):
    """A writer removes the kept versions of a draft by saving the file that it was renamed over."""

    def patched(self) -> AbstractContextManager[object]:
        """Take every earlier version for a step in writing the file."""
        return patch.object(former_names, "_is_unfinished", lambda _row, _last: True)


class TemporaryFilesLeaveGaps(TemporaryFilesStay):
    """The saves of one file make the past of its whole folder unknown."""

    def patched(self) -> AbstractContextManager[object]:
        """Add a gap for every version that is removed."""
        remove_at = VersionTable.remove_at
        return patch.object(VersionTable, "remove_at", lambda *arguments, **_options: remove_at(*arguments))
