"""A bug in each path that can destroy a protected version.

They affect only protected versions, and disable the store's own assertion, so that the simulator has to find them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from unittest.mock import patch

from fileserver.model.commands import SetRule
from fileserver.model.keeping.kept import UNPROTECTED, RuleState
from fileserver.store.commands import kept_handlers, shortcut
from fileserver.store.commands.kept_changes import KeptChanges
from fileserver.store.formats import dumped_rows
from fileserver.store.queries import due
from fileserver.store.store import Store
from fileserver.store.tables.kept import version_table
from fileserver.store.tables.kept.rule_table import RuleTable
from fileserver.store.tables.kept.version_table import VersionTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class _ProtectionBug(BuggyServer):
    conditions = (
        "protectors=3 keepers=1 users=0 watchers=0 clients=2 think-us=200000 expires=0.3 pipelined=0.3 "
        "transactions=0.3 folders=0.4 faults=none servers=1 files=2 released-only=no old-servers=0"
    )
    seconds = 8

    @contextmanager
    def patched(self) -> Iterator[None]:
        with patch.object(version_table, "may_destroy", lambda *_: True), self.mistake():
            yield

    def mistake(self) -> AbstractContextManager[object]:
        raise NotImplementedError


def _without_protection() -> AbstractContextManager[object]:
    return patch.multiple(RuleTable, protecting=lambda *_: [], protecting_within=lambda *_: [])


def _accepting_rules(is_accepted: Callable[[SetRule], bool]) -> AbstractContextManager[object]:
    rule_after = kept_handlers.rule_after

    def unchecked(command: SetRule, store: Store) -> object:
        if not is_accepted(command):
            return rule_after(command, store)
        with _without_protection():
            return rule_after(command, store)

    return patch.object(kept_handlers, "rule_after", unchecked)


class CommitAltersProtectedVersion(_ProtectionBug):
    """A change of attributes rewrites a protected version in place."""

    conditions = f"{_ProtectionBug.conditions} publishers=2"

    def mistake(self) -> AbstractContextManager[object]:
        """Let the new version take over the row."""
        return patch.object(KeptChanges, "_may_share_row", lambda *_: True)


class ShortcutOverwritesProtectedVersion(_ProtectionBug):
    """Plain writes destroy protected versions."""

    def mistake(self) -> AbstractContextManager[object]:
        """Keep nothing under protection."""
        with_rules = shortcut._with_rules  # noqa: SLF001 - it is wrapped

        def unlocked(store: Store, *others: Any) -> object:
            return (it for it in with_rules(store, *others) if not (it.old and store.kept.rules.protecting(it.name)))

        return patch.object(shortcut, "_with_rules", unlocked)


class ExpiryRemovesProtectedVersion(_ProtectionBug):
    """A TTL destroys a protected version."""

    def mistake(self) -> AbstractContextManager[object]:
        """Remove the version that an expiry has just kept."""
        record = VersionTable.record

        def removing(table: VersionTable, change: Any) -> None:
            record(table, change)
            has_expired = change.old and change.old.deadline_us == change.clock_us
            if (
                has_expired
                and table.rules.is_locked(change.name)
                and (row := table.find(change.name, change.old.version))
            ):
                table.remove(row)

        return patch.object(VersionTable, "record", removing)


class PurgeRemovesProtectedVersion(_ProtectionBug):
    """An admin's token erases a locked folder."""

    def mistake(self) -> AbstractContextManager[object]:
        """Find no protected version."""
        return patch.object(kept_handlers, "first_protected", lambda *_arguments, **_options: iter(()))


class DeletionByIdRemovesProtectedVersion(_ProtectionBug):
    """An admin's S3 key erases a locked bucket."""

    def mistake(self) -> AbstractContextManager[object]:
        """Skip the check."""
        return patch.object(kept_handlers, "_clear_for_deletion", lambda *_: None)


class PrunerRemovesProtectedVersion(_ProtectionBug):
    """The age limit of a rule overrides a retention or a legal hold."""

    def mistake(self) -> AbstractContextManager[object]:
        """Go by the limits alone."""
        return patch.multiple(
            due, may_destroy=lambda *_: True, protection_left_us=lambda *_: 0, shared_protection_us=lambda *_: 0
        )


class LimitAppliesToProtectedVersions(_ProtectionBug):
    """A limit of versions lets a few writes push protected ones out."""

    def mistake(self) -> AbstractContextManager[object]:
        """Accept such a rule under protection."""
        return _accepting_rules(lambda command: command.versions > 0)


class ProtectedRuleCanBeSuspended(_ProtectionBug):
    """Suspending or disabling a rule gets around its protection."""

    def mistake(self) -> AbstractContextManager[object]:
        """Accept such a rule under protection."""
        return _accepting_rules(lambda command: command.state != RuleState.KEEPING)


class RestoreDropsProtection(_ProtectionBug):
    """Retentions and legal holds don't survive a restore."""

    def mistake(self) -> AbstractContextManager[object]:
        """Import rows without their protection."""
        row_from = dumped_rows.row_from
        return patch.object(
            dumped_rows, "row_from", lambda *arguments: row_from(*arguments)._replace(protection=UNPROTECTED)
        )
