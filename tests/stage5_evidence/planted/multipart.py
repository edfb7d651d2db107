"""Bugs in multipart uploads."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.store.commands import commit
from fileserver.store.tables.multipart_table import MultipartTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_UPLOADS = "faults=none uploaders=2 think-us=100000"


class PartsEscapeQuotas(BuggyServer):
    """A user fills the memory with unfinished uploads, in spite of a quota."""

    conditions = f"{_UPLOADS} users=1"

    def patched(self) -> AbstractContextManager[object]:
        """Don't count the change of an upload."""
        return patch.object(commit, "growth_of", lambda _: [])


class PartsDoNotPostponeExpiry(BuggyServer):
    """An upload expires while its client is still sending parts."""

    conditions = _UPLOADS

    def patched(self) -> AbstractContextManager[object]:
        """Keep the first deadline."""
        apply = MultipartTable.apply

        def keeping(table: MultipartTable, change: tuple) -> None:
            old, new = change
            apply(table, (old, new._replace(deadline_us=old.deadline_us) if old and new else new))

        return patch.object(MultipartTable, "apply", keeping)
