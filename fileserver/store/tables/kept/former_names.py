"""Follows files back through their renames, since cluster version 8.

Rows belong to names, so a rename leaves a file's past behind. Two things have to reach that past all the same. If the
file expires, a folder revert must not bring it back under its old name. And a program that saves through temporary
files uses each name only once, so no temporary file would ever reach the limit of versions by itself.

A kept version records whether a rename has ended it, and a file keeps its identity through renames. That links them.

Any writer can trigger the limit, so it reaches only true temporary files: they are under the same rule as the saved
file, and have no history of their own, such as overwritten content or more than `TEMPORARY_VERSIONS_MAX` versions. A
file that was copied into place, or renamed to an unused name, doesn't count as temporary.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice, takewhile
from typing import Final

import attrs

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import MICROSECONDS, File
from fileserver.model.keeping.kept import PURGED_AT_ONCE, KeepRule
from fileserver.store.tables.kept.renamed import RenamedVersions
from fileserver.store.tables.kept.row import (
    CURRENT,
    DELETED_AFTER_RENAME,
    EDITED,
    HAS_CONTENT,
    KEPT,
    RENAMED_OVER,
    TOMBSTONE,
    Row,
)
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.kept.rule_table import RuleTable

RENAMES_MAX: Final = 16
"""An expiry or a limit reaches back through this many renames of a file, which bounds its work."""
TEMPORARY_VERSIONS_MAX: Final = PURGED_AT_ONCE
"""A file with more kept versions wasn't a temporary one. This bounds the work of a write."""
PATCHING_US_MAX: Final = 60 * MICROSECONDS
"""Programs fill in headers as they write a file. Content that stood for longer than this is the file's history."""


@attrs.define(eq=False)
class FormerNames:
    """Answers questions about renamed files, and changes no row."""

    _index: RowIndex
    _rules: RuleTable
    renamed: RenamedVersions = attrs.Factory(RenamedVersions)
    """The kept versions that a rename has ended, or the deletion of a renamed file."""

    def tombstones_of(self, file: File) -> Iterator[Row]:
        """Yield the tombstones that a file's renames have left, newest first."""
        for _ in range(RENAMES_MAX):
            former = self._before(file) or self._before_rewrite(file)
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

    def temporary_files(self, saved: Row, rule: KeepRule) -> list[list[Row]]:
        """Return the versions of the temporary files that had the content of a kept version, by name and oldest first.

        These are the file that was renamed to become the version, and the backup to which the next save moved it.
        """
        files: list[list[Row]] = []
        source = self._source_of(saved)
        if source is not None and source.rename != RENAMED_OVER:
            source = None
        while source is not None and len(files) < RENAMES_MAX:
            rows = self._temporary_versions(source, rule)
            if not rows or source.name == saved.name:
                break
            first = next(row for row in rows if row.identity == saved.identity)
            source = self._source_of(first)
            if source is not None and source.rename == RENAMED_OVER:
                break  # The name was itself the target of a save.
            files.append(rows)
        backup = self._backup_of(saved)
        if backup is not None:
            files.append(self._temporary_versions(backup, rule))
        return [rows for rows in files if rows]

    def _backup_of(self, saved: Row) -> Row | None:
        """Return what a rename has made of a version, if that was deleted once another file had taken its place."""
        found = self.renamed.after(saved) if saved.rename else None
        if found is None:
            return None
        row_id, name = found
        backup = self._index.last_of(name, row_id)
        assert backup is not None, "the index has only existing rows"
        if backup.rename != DELETED_AFTER_RENAME or backup.since != saved.until:
            return None
        successor = self._index.next_of(saved.name, saved.id + 1, CURRENT | KEPT)
        is_replaced = successor is not None and successor.since <= backup.until
        return backup if is_replaced else None

    def _temporary_versions(self, last: Row, rule: KeepRule) -> list[Row]:
        """Return the versions of a file up to ``last``; none if it has a history of its own, or another rule."""
        rows = self._index.rows_of(last.name, last=last.id, reverse=True)
        own = [*islice(takewhile(_is_kept, rows), TEMPORARY_VERSIONS_MAX + 1)]
        if len(own) > TEMPORARY_VERSIONS_MAX or not all(_is_unfinished(row, last) for row in own[1:]):
            return []
        # Some programs first reserve the name with an empty file, and delete that again.
        earlier = [*islice(takewhile(_is_kept, rows), 2)]
        if len(earlier) == 1 and not earlier[0].size and not earlier[0].rename:
            own += earlier
        if any(self._rules.limiting(row.name, row.until) is not rule for row in own):
            return []
        return own[::-1]

    def _source_of(self, row: Row) -> Row | None:
        """Return the kept version from which a rename has made this one."""
        former = self._before(row.file()._replace(version=row.id))
        return former if former is not None and former.until == row.since else None

    def _before_rewrite(self, file: File) -> Row | None:
        """Return the last renamed version of the file whose deadline a write has taken over."""
        if not file.origin:
            return None
        identity = Origin(*file.origin).former_identity
        return self._before(file._replace(origin=Origin(identity=identity).packed)) if identity else None

    def _before(self, file: File) -> Row | None:
        found = self.renamed.before(file)
        if found is None:
            return None
        row_id, name = found
        return self._index.last_of(name, row_id)


def _is_kept(row: Row) -> bool:
    return row.flags & KEPT != 0


def _is_unfinished(row: Row, last: Row) -> bool:
    """Return whether an earlier version was only a step in writing the last one."""
    if row.rename:
        return False
    is_appended_to = not row.flags & (HAS_CONTENT | EDITED)
    if is_appended_to or not row.size:
        return True
    is_patched = row.identity == last.identity and row.size <= last.size
    return is_patched and last.modified_us - row.modified_us <= PATCHING_US_MAX
