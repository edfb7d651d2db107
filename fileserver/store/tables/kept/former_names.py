"""Follows files back through their renames, since cluster version 8.

Rows belong to names, so a rename leaves a file's past behind. Two things have to reach that past all the same. If the
file expires, a folder revert must not bring it back under its old name. And a program that saves through temporary
files uses each name only once, so no temporary file would ever reach the limit of versions by itself.

A kept version records whether a rename has ended it, and a file keeps its identity through renames. That links them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from fileserver.model.files import File
from fileserver.model.keeping.kept import PURGED_AT_ONCE, KeepRule, RuleState
from fileserver.store.tables.kept.renamed import RenamedVersions
from fileserver.store.tables.kept.row import KEPT, RENAMED_OVER, TOMBSTONE, Row
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.kept.rule_table import RuleTable

RENAMES_MAX: Final = 16
"""An expiry reaches back through this many renames of its file, which bounds its work."""
TEMPORARY_VERSIONS_MAX: Final = PURGED_AT_ONCE
"""A file with more kept versions wasn't a temporary one. This bounds the work of a write."""


@attrs.define(eq=False)
class FormerNames:
    """Answers questions about renamed files, and changes no row."""

    _index: RowIndex
    _rules: RuleTable
    renamed: RenamedVersions = attrs.Factory(RenamedVersions)
    """The kept versions that a rename has ended."""

    def tombstones_of(self, file: File) -> Iterator[Row]:
        """Yield the tombstones that a file's renames have left, newest first."""
        for _ in range(RENAMES_MAX):
            former = self._before(file)
            if former is None:
                return
            tombstone = self.tombstone_after(former)
            if tombstone is not None:
                yield tombstone
            file = former.file()._replace(version=former.id)

    def tombstone_after(self, row: Row) -> Row | None:
        """Return the tombstone of the transaction that has ended a kept version, if no row lies between them."""
        following = self._index.next_of(row.name, row.id + 1)
        if following is not None and following.flags & TOMBSTONE and following.since == row.until:
            return following
        return None

    def temporary_versions(self, saved: Row, rule: KeepRule) -> list[Row]:
        """Return the versions of the temporary file that was renamed to become a kept version, oldest first.

        They count as older versions of the saved file. But the rename must not let a writer escape a rule that keeps
        more, so versions under such a rule are left out.
        """
        source = self._source_of(saved)
        if source is None or source.rename != RENAMED_OVER:
            return []
        found: dict[int, Row] = {}
        pending = [source]
        while pending:
            last = pending.pop()
            for row in self._index.rows_of(last.name, last=last.id, reverse=True):
                if not row.flags & KEPT or row.id in found or not self._is_limited(row, rule.versions):
                    break
                found[row.id] = row
                if len(found) > TEMPORARY_VERSIONS_MAX:
                    return []
                earlier = self._source_of(row)
                if earlier is not None:
                    pending.append(earlier)
        return [found[row_id] for row_id in sorted(found)]

    def _is_limited(self, row: Row, versions_max: int) -> bool:
        rule = self._rules.limiting(row.name, row.until)
        return rule is not None and rule.state is not RuleState.ENDED and 0 < rule.versions <= versions_max

    def _source_of(self, row: Row) -> Row | None:
        """Return the kept version from which a rename has made this one."""
        former = self._before(row.file()._replace(version=row.id))
        return former if former is not None and former.until == row.since else None

    def _before(self, file: File) -> Row | None:
        found = self.renamed.before(file)
        if found is None:
            return None
        row_id, name = found
        return self._index.last_of(name, row_id)
