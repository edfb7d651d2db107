"""Bugs in undo."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.client.undo import applying
from fileserver.client.undo.planning import UndoPlan
from fileserver.model.commands import Write
from fileserver.store.queries.undo import verdicts
from fileserver.store.queries.undo.period import Period
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_UNDOERS = "servers=1 faults=none clients=3 watchers=0 users=0 past=0 history-bytes=1000000 undoers=2"


class UndoOverwritesLaterChange(BuggyServer):
    """An undo destroys what somebody else has written since the mistake."""

    conditions = _UNDOERS

    def patched(self) -> AbstractContextManager[object]:
        """See no conflict in any file."""
        return patch.object(verdicts, "_has_conflict", return_value=False)


class UndoOverwritesConcurrentChange(BuggyServer):
    """An undo destroys what somebody else writes while it runs."""

    conditions = f"{_UNDOERS} files=1 think-us=30000"
    seconds = 5

    def patched(self) -> AbstractContextManager[object]:
        """Write the earlier content whatever version the file has."""

        def unconditional(name: bytes, content: bytes, _version: int, *rest: object) -> Write:
            return Write(name, content, *rest)

        return patch.object(applying, "Cas", unconditional)


class UndoDestroysRenamedFile(BuggyServer):
    """Undoing half of a rename deletes the only copy of the file."""

    conditions = f"{_UNDOERS} folders=0.6"

    def patched(self) -> AbstractContextManager[object]:
        """Treat each file by itself."""
        return patch.object(UndoPlan, "skip_dependents")


class HalfAnUndoDeletesCopies(BuggyServer):
    """An undo skips a deleted file, and deletes for good what may be its only copy."""

    conditions = f"{_UNDOERS} folders=0.9 files=1 weights=1,0,4,0,4,0,0 think-us=100000"
    seconds = 10

    def patched(self) -> AbstractContextManager[object]:
        """Change the files without a rule whatever is skipped."""
        return patch.object(UndoPlan, "keep_only_copies")


class UndoDropsTtl(BuggyServer):
    """A deleted file that only the history has comes back permanent."""

    conditions = f"{_UNDOERS} expires=0.8"

    def patched(self) -> AbstractContextManager[object]:
        """Find no TTL in the history."""
        return patch.object(verdicts, "_ttl_in_history", return_value=0)


class UndoMissesFirstChange(BuggyServer):
    """An undo leaves the first bad change in place, and reports success."""

    conditions = _UNDOERS

    def patched(self) -> AbstractContextManager[object]:
        """Leave the beginning out of the period."""
        return patch.object(Period, "begins_after", lambda period, instant: instant.version <= period.first_version)
