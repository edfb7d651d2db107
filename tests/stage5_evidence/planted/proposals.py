"""Bugs on the way of a proposal: in the scheduler, in staging, in batches, and in how the store executes them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any
from unittest.mock import patch

import attrs

from fileserver.model.access.users import Author
from fileserver.model.commands import Aborted, Command, Proposal, Result
from fileserver.model.errors import Error
from fileserver.server.service import batches as service_batches
from fileserver.server.service.scheduler import Scheduler
from fileserver.server.service.uploads import staging
from fileserver.store.commands import executor, shortcut
from fileserver.store.commands.changes import Changes
from fileserver.store.formats import batches
from fileserver.store.meter import Work
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.clients import ClientTable
from fileserver.store.tables.files import file_table
from fileserver.store.tables.files.file_table import FileTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_USERS = "faults=none users=3 think-us=100000 flagged=0.0"


class FastPathIgnoresPermissions(BuggyServer):
    """A user can overwrite any file, though not append to it or delete it."""

    conditions = _USERS

    def patched(self) -> AbstractContextManager[object]:
        """Permit every run of plain writes."""
        return patch.object(shortcut, "_are_permitted", lambda *_: True)


class FastPathIgnoresQuotas(BuggyServer):
    """A user fills the servers' memory with small files in spite of a quota."""

    conditions = _USERS

    def patched(self) -> AbstractContextManager[object]:
        """Find room for every run of plain writes."""
        return patch.object(FileTable, "has_room", lambda *_: True)


class FastPathIgnoresVersions(BuggyServer):
    """Two clients replace the same version of a file, and both are told that they have succeeded."""

    conditions = "faults=none think-us=100000"

    def patched(self) -> AbstractContextManager[object]:
        """Find the required versions for every run of cas."""
        return patch.object(FileTable, "has_versions", lambda *_: True)


class FastPathIgnoresRequestIds(BuggyServer):
    """A write that is sent again overwrites what another client has written in between."""

    conditions = "faults=partition,kill insistent=1 patience-us=300000 think-us=100000 weights=1,0,6,0,0,0,0"

    def patched(self) -> AbstractContextManager[object]:
        """Record the request ids of a run of plain writes, but execute it even if one of them is known."""
        record_all = ClientTable.record_all
        return patch.object(ClientTable, "record_all", lambda *arguments: record_all(*arguments) or True)


class AbortedTransactionCommitted(BuggyServer):
    """A client is told that its transaction has changed nothing, and some of its files have changed."""

    conditions = "faults=none transactions=1 think-us=100000"

    def patched(self) -> AbstractContextManager[object]:
        """Commit the overlay after a refusal."""
        run = executor._run_transaction  # noqa: SLF001

        def run_and_commit(state: State, commands: Sequence[Command], changes: Changes) -> Work[Result]:
            result = yield from run(state, commands, changes)
            if isinstance(result, Aborted):
                with suppress(Refused):
                    yield from changes.commit()
            return result

        return patch.object(executor, "_run_transaction", run_and_commit)


class UploadProposedWithoutAPiece(BuggyServer):
    """A large file is saved with a part of its content missing."""

    conditions = (
        "faults=partition,one-way fault-pause-us=500000 request-timeout-us=300000 patience-us=20000000 "
        "big=1.0 weights=0,0,1,0,0,0,0 clients=3 think-us=500000"
    )
    seconds = 10

    def patched(self) -> AbstractContextManager[object]:
        """Go on after a piece has timed out."""
        failed = staging.Staging.failed

        def go_on(self: Any, error: Error) -> None:
            if not self._pieces.in_flight:
                failed(self, error)
            else:
                self._end_travel(sum(map(len, self._complete_step().blocks)))
                self._update()

        return patch.object(staging.Staging, "failed", go_on)


class CredentialLostInTheLog(BuggyServer):
    """A user who has signed in is denied files that belong to that user."""

    conditions = _USERS

    def patched(self) -> AbstractContextManager[object]:
        """Encode only the names of authors."""

        def encode(proposals: Sequence[Proposal], cluster_version: int, date_us: int) -> bytes:
            changed = [attrs.evolve(each, author=each.author and Author(each.author.name)) for each in proposals]
            return batches.encode_batch(changed, cluster_version, date_us=date_us)

        return patch.object(service_batches, "encode_batch", encode)


class ThrottledForEver(BuggyServer):
    """A client that sends many requests at once never gets the last replies."""

    conditions = "faults=none greedy=0.1 pass-us=30000 think-us=100000"

    def patched(self) -> AbstractContextManager[object]:
        """Never release throttled clients, nor ask for a turn to do so."""
        return patch.multiple(Scheduler, _release=lambda _: None, deadline_us=lambda _: None)


class FastPathDropsMode(BuggyServer):
    """A plain write makes a private file readable."""

    conditions = "servers=1 faults=none users=0 folders=0.6 files=1"

    def patched(self) -> AbstractContextManager[object]:
        """Keep no attribute in a run of plain writes."""
        return patch.object(file_table, "after_overwrite", lambda *_: ())
