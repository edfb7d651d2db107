"""Bugs in copying and renaming, in listings, in dates and attributes, and in keeping replaced content."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from fileserver.model.access.users import ALL_RIGHTS
from fileserver.model.commands import Rename, RenameAll, Result
from fileserver.model.files import File
from fileserver.store.commands import changes, executor, handlers
from fileserver.store.commands.changes import Changes
from fileserver.store.formats.batches import Payload
from fileserver.store.meter import finish
from fileserver.store.tables.files import views
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.transaction_bounds import TransactionBounds
from lab.simulation.checks.model import batch_in
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_FOLDERS = "faults=none folders=0.5 think-us=100000 files=2"


class RenameAllOneByOne(BuggyServer):
    """Moving a folder into one of its own subfolders destroys files."""

    conditions = _FOLDERS

    def patched(self) -> AbstractContextManager[object]:
        """Rename each file before looking at the next one."""

        def handle(command: Any, pending: Changes) -> int | File:
            if not isinstance(command, RenameAll):
                return handlers.handle(command, pending)
            if command.target.endswith(b"/") and not command.name.endswith(b"/"):  # Keep the guard of markers.
                return handlers.handle(command, pending)
            files = finish(pending.select(command.name))
            for name, _ in files:
                handlers.handle(Rename(name, name.replace(command.name, command.target, 1)), pending)
            return len(files)

        return patch.object(executor, "handle", handle)


class RenameSeenInHalves(BuggyServer):
    """A mirror shows a renamed file under both of its names."""

    conditions = f"{_FOLDERS} followers=2 transactions=0.0"

    def patched(self) -> AbstractContextManager[object]:
        """Don't record which changes were made together."""
        return patch.object(TransactionBounds, "add", lambda *_: None)


class RenameEscapesPermissions(BuggyServer):
    """A user removes files of others by renaming them."""

    conditions = f"{_FOLDERS} users=3"

    def patched(self) -> AbstractContextManager[object]:
        """Check only the new name."""

        def handle(command: Any, pending: Changes) -> int | File:
            rights = pending.rights
            if isinstance(command, Rename) and command.target.startswith(rights.write):
                pending.rights = ALL_RIGHTS
            try:
                return handlers.handle(command, pending)
            finally:
                pending.rights = rights

        return patch.object(executor, "handle", handle)


class ListedByName(BuggyServer):
    """Files with spaces are listed out of order, so that a program that merges two listings misses some."""

    conditions = f"{_FOLDERS} lists=0.5"

    def patched(self) -> AbstractContextManager[object]:
        """Sort each slice by name."""
        next_slice = views.PathView.next_slice
        return patch.object(views.PathView, "next_slice", lambda *arguments: sorted(next_slice(*arguments)))


class ChecksumOutlivesContent(BuggyServer):
    """After an append, a file still has the checksum of its earlier content."""

    conditions = _FOLDERS

    def patched(self) -> AbstractContextManager[object]:
        """Keep all attributes."""
        return patch.object(changes, "after_edit", lambda attributes: attributes)


class DateFromOwnClock(ApplicationBug):
    """Each server has another date for the same file."""

    conditions = _FOLDERS

    class Application(BuggyMachine):
        """Reads the wall clock while it applies a batch."""

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Replace the date."""
            return self.execute(clock_us, session, batch_in(payload.read())[0], self._server.clock.now_us())


class ReplacedContentLost(BuggyServer):
    """Overwriting an old file destroys its content at once."""

    conditions = "faults=none think-us=100000 files=10 past=0.5 history-bytes=2000 history-changes=20"

    def patched(self) -> AbstractContextManager[object]:
        """Keep only what the history has anyway."""
        return patch.object(History, "_hold", lambda *_: (0, None, 0, 0, ()))
