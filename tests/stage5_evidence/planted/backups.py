"""Bugs in making backups and in restoring them. All of them patch the product."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

import attrs

from fileserver.backup import restoring
from fileserver.model.settings import ClusterSettings
from fileserver.store.formats import dumped_rows
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_KEEPING = "keepers=2 users=0 watchers=0 clients=2 think-us=200000 faults=none servers=1"


class RestoreDropsVersionsBeforePurgedOne(BuggyServer):
    """After a restore, a log file has lost all versions that are older than a purged one."""

    conditions = f"{_KEEPING} weights=1,1,1,1,1,12,1"

    def patched(self) -> AbstractContextManager[object]:
        """Let the store take a purged version for one whose content was lost."""
        return patch.object(dumped_rows, "is_unbroken", lambda _details: False)


class BackupLacksIdentities(BuggyServer):
    """After a restore, a file that was renamed or edited counts as another file."""

    conditions = _KEEPING

    def patched(self) -> AbstractContextManager[object]:
        """Leave them out of the imports."""
        return patch.multiple(restoring, fold_origin=lambda attributes, _: attributes, encode_origin=lambda *_: b"")


class RestoreForgetsGaps(BuggyServer):
    """After a restore, reverting a folder deletes a file whose version of that time was purged."""

    conditions = _KEEPING

    def patched(self) -> AbstractContextManager[object]:
        """Leave them out of the settings."""
        lines = restoring.settings_lines

        def without_gaps(settings: ClusterSettings, dump_format: int) -> Iterator[bytes]:
            return lines(attrs.evolve(settings, rule_set=attrs.evolve(settings.rule_set, gaps=())), dump_format)

        return patch.object(restoring, "settings_lines", without_gaps)
