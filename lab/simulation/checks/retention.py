"""Checks that retention rules keep everything but locks, whatever the model takes for a lock.

The model could repeat a mistake of the store. So this check only uses it to learn which proposal has created which
version. It calls a version data unless a request has written it whole, with the mark and a TTL. Once data is replaced
under a rule, the store must have a row for it, even if the rule is younger than the version.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fileserver.model import commands as c
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import PAST, TOMBSTONE
from lab.simulation.checks.model import Applied, FilesModel
from lab.simulation.checks.requests import Violation, bytes_in
from lab.simulation.checks.writing import TAGS

_Removing = c.SetRule | c.LockRule | c.Purge | c.DeleteVersion | c.RemoveDue | c.RemoveDueVersions
"""The commands that remove kept versions, or change the rules in the middle of an entry."""


class RetentionChecker:
    """Checks that retention rules keep every version that is not a lock."""

    def __init__(self, model: FilesModel) -> None:
        """Begin before the first change."""
        self._model: Final = model
        self._last_version = 0
        self._data: dict[bytes, int] = {}
        """The current version of each file that is known to be data."""
        self._must_be_kept: list[tuple[bytes, int]] = []
        """The data that the last entry has replaced under a rule."""

    def note(self, applied: Sequence[Applied]) -> None:
        """Follow an entry that the model has just executed."""
        model = self._model
        versions = range(max(self._last_version + 1, model.first_version), model.version + 1)
        self._last_version = model.version
        replaced = []
        for version in versions:
            change = model.changes[version]
            old = self._data.pop(change.name, 0)
            if old and not self._is_interim(old, version):
                replaced.append((change.name, old))
            if change.left.version and not self._may_be_lock(version):
                self._data[change.name] = version
        commands = [it for each in applied for it in each.proposal.commands]
        if any(isinstance(command, _Removing) for command in commands):
            replaced = []
        self._must_be_kept = [(name, old) for name, old in replaced if self._is_kept(name, len(versions))]
        for each in applied:
            if isinstance(each.outcome, int) and not each.is_repetition:
                self._note_changes_in_place(each)

    def check(self, server_id: int, store: Store) -> None:
        """Check a store that has just applied the last entry.

        Raises:
            Violation: it has lost data.
        """
        for name, version in self._must_be_kept:
            rows = (row for row in store.kept.index.rows_of(name) if row.flags & PAST != TOMBSTONE)
            # New times change a version in place, so one row can stand for several.
            if not any(row.id <= version <= row.version for row in rows):
                raise Violation(f"server {server_id} hasn't kept version {version} of {name!r}, which was no lock")

    def _may_be_lock(self, version: int) -> bool:
        change = self._model.changes[version]
        if change.what is not EventKind.WRITE or version in self._model.links:
            return False
        commands = self._model.causes[version].proposal.commands
        writes = (it for it in commands if isinstance(it, c.Write | c.Cas) and it.name == change.name)
        return any(it.exptime > 0 and LOCK_MARK in it.attributes and bytes_in(it) == change.written for it in writes)

    def _is_interim(self, old: int, new: int) -> bool:
        """Return whether a patch may have replaced a version in the transaction that created it."""
        creation = self._model.causes[old].proposal
        replacement = self._model.causes.get(new)  # An expiry has none.
        is_same_transaction = replacement is not None and replacement.proposal is creation
        return is_same_transaction and any(isinstance(it, c.Patch | c.Truncate) for it in creation.commands)

    def _is_kept(self, name: bytes, changes: int) -> bool:
        """Return whether a rule keeps a file. With a limit of versions, one change may push out another's."""
        kept = self._model.kept
        has_limit = any(rule.versions for prefix, rule in kept.rules.items() if name.startswith(prefix))
        return kept.state_for(name) is RuleState.KEEPING and (changes == 1 or not has_limit)

    def _note_changes_in_place(self, applied: Applied) -> None:
        """Note the versions that have got other tags, and those that were permanent before or after a touch."""
        for command in applied.proposal.commands:
            if not isinstance(command, c.SetTags | c.Touch):
                continue
            step = next(it for it in reversed(self._model.steps[command.name]) if it.proposal is applied.proposal)
            version = step.after.version
            if isinstance(command, c.SetTags):
                old_tags = dict(step.before.attributes).get(TAGS, "")
                is_data = applied.outcome == version and bytes_in(command).decode() != old_tags
            else:
                was_permanent = step.before.version == version and not step.before.deadline_us
                is_data = was_permanent or not step.after.deadline_us
            if is_data and version and version == self._model.past[command.name][-1].version:
                self._data[command.name] = version
