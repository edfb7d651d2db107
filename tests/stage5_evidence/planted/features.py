"""Bugs in memcached's commands, verify, signing in, settings and upgrades. Most of them were once real."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import cbor2

from fileserver.model.access.users import Author
from fileserver.model.commands import Checkpoint, Result
from fileserver.model.content.contents import PIECE_BYTES, pieces_of, slice_of
from fileserver.model.errors import invalid
from fileserver.model.files import File
from fileserver.model.queries import SignIn
from fileserver.protocol import fields
from fileserver.server.backend import comparison
from fileserver.server.backend.machine import SUPPORTED
from fileserver.server.frontends.transactions import Transaction
from fileserver.server.service.access import AccessControl
from fileserver.server.service.caller import Caller
from fileserver.store.formats.batches import Payload
from fileserver.store.formats.snapshot_chunks import CLIENTS
from fileserver.store.tables.history.history import History
from lab.simulation.checks.model import batch_in
from lab.simulation.cluster.server import AnyConnection
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_QUIET = "faults=none clients=1 watchers=0"
_CARELESS = f"{_QUIET} careless=2 users=1"
_VERIFY = f"{_QUIET} verifiers=1"
_SETTINGS = "faults=settings snapshot-log-bytes=330 history-bytes=2000 history-changes=20"


class VerifyHashesFirstPiece(BuggyServer):
    """Damage beyond the first 128 KiB of a file goes unnoticed."""

    conditions = f"{_VERIFY} big=0.3 weights=0,0,1,0,0,0,0 think-us=1000000"

    def patched(self) -> AbstractContextManager[object]:
        """Hash only the beginning."""
        return patch.object(comparison, "pieces_of", lambda content: pieces_of(slice_of(content, 0, PIECE_BYTES)))


class CompareBelievesAnyDigest(BuggyServer):
    """A client stops a sound server by telling it a wrong digest."""

    conditions = _VERIFY

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Stop without asking the others."""
        own = self.backend.comparison
        if b"compare " in data and own.digest and own.digest.encode() not in data:
            own.differs.set()
        super().receive_from_client(connection, data)


class FailedSignInChangesUser(BuggyServer):
    """After a wrong token, a connection counts as one of the user whose name it has tried."""

    conditions = _CARELESS

    def patched(self) -> AbstractContextManager[object]:
        """Take the name before the token is checked."""
        sign_in = AccessControl.sign_in

        def take_name(access: AccessControl, caller: Caller, query: SignIn) -> bool:
            caller.author = Author(query.name[:64], 2**62)
            return sign_in(access, caller, query)

        return patch.object(AccessControl, "sign_in", take_name)


class HalfATransaction(BuggyServer):
    """A transaction is committed although one of its changes was refused."""

    conditions = _CARELESS

    def patched(self) -> AbstractContextManager[object]:
        """Forget the refusal."""
        return patch.object(Transaction, "_refuse", lambda _, *refusal: invalid(*refusal))


class LongPrefixReachesTheLog(BuggyServer):
    """A request for a quota runs into an internal error, and its client loses the connection."""

    conditions = _CARELESS
    crashes_with = ("ValueError",)

    def patched(self) -> AbstractContextManager[object]:
        """Don't check the prefix."""
        return patch.object(fields, "QUOTA_PREFIX_BYTES_MAX", 1000)


class UnknownBatchSkipped(ApplicationBug):
    """A server that doesn't know a command goes on without its batch, and with other files than the rest."""

    conditions = _VERIFY

    class Application(BuggyMachine):
        """Lets the first server lack `Checkpoint`."""

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Skip the batch."""
            start = payload.tell()
            kinds = {type(command) for proposal in batch_in(payload.read())[0] for command in proposal.commands}
            if self._server.server_id == 1 and Checkpoint in kinds:
                self.advance(clock_us)
                return []
            payload.seek(start)
            return super().apply(clock_us, session, payload)


class StopBeforeLogIsApplied(BuggyServer):
    """Anybody can stop a server that has just started."""

    conditions = "faults=kill clients=1 careless=2 users=1"

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Decide by the users that this server knows so far."""
        if data == b"stop\r\n" and not self.store.users.by_name:
            self.reply(self._clients[connection], b"OK\r\n")
        else:
            super().receive_from_client(connection, data)


class HistoryOffBreaksSnapshots(BuggyServer):
    """After history_bytes was set to 0, no server can read its snapshots."""

    conditions = _SETTINGS

    def patched(self) -> AbstractContextManager[object]:
        """Write a history whose slots and versions disagree."""
        copy = History.copy

        def with_old_slots(history: History) -> History:
            copied = copy(history)
            if not history.limit_bytes and history.next_version > 1:
                copied.first_version = copied.first_with_content = 1
            return copied

        return patch.object(History, "copy", with_old_slots)


class _PlainResults(BuggyMachine):
    """Keeps the files among results in snapshots as plain CBOR: with all their content, and without their type."""

    def results_to_keep(self, results: Sequence[Any]) -> Sequence[Any]:
        """Keep all content."""
        return results

    def pack_results(self, results: Sequence[Any]) -> bytes:
        """Encode them."""
        bytes_of = self._server.environment.consistency.blob_bytes.of
        results = [it._replace(content=bytes_of(it.content)) if isinstance(it, File) else it for it in results]
        return cbor2.dumps([it if isinstance(it, (int, File)) else self._machine.pack_results([it]) for it in results])

    def unpack_results(self, packed: bytes) -> Any:
        """Decode them."""
        return [self._machine.unpack_results(it)[0] if isinstance(it, bytes) else it for it in cbor2.loads(packed)]


class ContentInRememberedResults(ApplicationBug):
    """Each gat copies files into the next snapshot, until the servers run out of memory."""

    conditions = f"{_QUIET} memcached=3 big=0.3 weights=1,0,0,0,0,0,0 snapshot-log-bytes=70"
    Application = _PlainResults


class ResultsLoseTheirType(ApplicationBug):
    """A client loses its connection when the result of its incr arrives in a snapshot."""

    conditions = "faults=one-way clients=1 users=0 memcached=6 think-us=100000 snapshot-log-bytes=70 segment-bytes=500"
    crashes_with = ("TypeError",)  # If the next snapshot meets the untyped result before its client does.
    Application = _PlainResults


class ClientTableTooLarge(ApplicationBug):
    """The table of clients that number their changes takes far more room than they need."""

    conditions = "faults=none insistent=1.0"
    seconds = 2

    class Application(BuggyMachine):
        """Repeats the table."""

        def snapshot(self) -> Iterator[bytes]:
            """Return the chunks of clients many times."""
            for chunk in self._machine.snapshot():
                yield from [chunk] * (100 if cbor2.loads(chunk)[0] == CLIENTS else 1)


class UpgradeIgnoresOldServers(BuggyServer):
    """During a rolling upgrade, servers that still run the old release get entries that they can't read."""

    conditions = "faults=kill old-servers=1.0"
    crashes_with = ("ReleaseTooOld",)
    first_seed = 14

    def supported_version(self, _server_id: int) -> int:
        """Take all servers for new ones."""
        return SUPPORTED.number
