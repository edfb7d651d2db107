"""Bugs in how committed entries change the files, planted around the node's application."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import attrs
import cbor2

from fileserver.model.commands import Result
from fileserver.store.formats.batches import Payload
from fileserver.store.formats.snapshot_chunks import CLIENTS, HEADER
from fileserver.store.store import Store
from lab.simulation.checks.model import batch_in
from raftnode.sessions.replica import Machine, Restore
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class BatchAppliedTwice(ApplicationBug):
    """A client appends a line once, and the file has it twice."""

    known_from = "etcd#14890"
    conditions = "faults=none"

    class Application(BuggyMachine):
        """Applies every tenth batch again."""

        _batches = 0

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Apply, and perhaps once more."""
            self._batches += 1
            if self._batches % 10 == 0:
                start = payload.tell()
                super().apply(clock_us, session, payload)
                payload.seek(start)
            return super().apply(clock_us, session, payload)


class ChangeSentAgainMadeAgain(ApplicationBug):
    """A client that got no reply sends its change to another server, and the file has the line twice."""

    conditions = "faults=partition,kill insistent=1 patience-us=300000 think-us=100000"

    class Application(BuggyMachine):
        """Ignores who makes a change."""

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Apply without the names and numbers of clients."""
            proposals, date_us = batch_in(payload.read())
            return self.execute(clock_us, session, [attrs.evolve(it, once=None) for it in proposals], date_us)


class ClientsMissingFromSnapshots(ApplicationBug):
    """The same, but only after a server has caught up by a snapshot."""

    conditions = "faults=partition,kill insistent=1 patience-us=300000 think-us=100000 snapshot-log-bytes=330"

    class Application(BuggyMachine):
        """Leaves the clients out of snapshots."""

        def snapshot(self) -> Iterator[bytes]:
            """Return the other chunks."""
            for chunk in self._machine.snapshot():
                kind, *fields = cbor2.loads(chunk)
                if kind == HEADER:
                    yield cbor2.dumps([kind, *fields[:-1], 0])
                elif kind != CLIENTS:
                    yield chunk


class VersionGivenTwice(ApplicationBug):
    """Two clients hold the same fencing token."""

    conditions = "faults=none pass-us=30000 clients=8 think-us=100000"

    class Application(BuggyMachine):
        """Gives all changes of a batch the version of the first."""

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Apply, and repeat the first version."""
            results = super().apply(clock_us, session, payload)
            return [results[0] if isinstance(each, int) and each else each for each in results]


class ExpiryByLocalClock(ApplicationBug):
    """A file that has expired on one server is still there on another."""

    known_from = "etcd#15247"
    conditions = "faults=none expires=0.5"

    class Application(BuggyMachine):
        """Uses the server's clock instead of the cluster's."""

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Apply at the local time."""
            return super().apply(self._server.clock.now_us(), session, payload)


class ExpiryForgotten(ApplicationBug):
    """While nobody changes anything, files stay for ever."""

    conditions = "faults=none expires=0.5"

    class Application(BuggyMachine):
        """Lets files expire only as others are changed."""

        def advance(self, clock_us: int) -> None:
            """Do nothing."""


class SnapshotOfEarlierState(ApplicationBug):
    """A server that catches up lacks changes, and nobody notices for weeks."""

    known_from = "etcd 3.5.0 to 3.5.2"
    conditions = "faults=kill,partition snapshot-log-bytes=330 segment-bytes=1000"

    class Application(BuggyMachine):
        """Puts the state of one snapshot into the next."""

        _earlier: tuple[bytes, ...] = ()

        def snapshot(self) -> Iterator[bytes]:
            """Return the chunks of the snapshot before."""
            now = tuple(self._machine.snapshot())
            earlier, self._earlier = self._earlier or now, now
            yield from earlier


class SnapshotIgnored(ApplicationBug):
    """A server that catches up goes on with its old files."""

    conditions = "faults=partition,lost-disk snapshot-log-bytes=330 segment-bytes=1000 think-us=100000"

    class Application(BuggyMachine):
        """Reads snapshots, and then leaves its state as it is."""

        class _Restore:
            def __init__(self, restore: Restore) -> None:
                self.feed = restore.feed

            def finish(self) -> None:
                """Do nothing."""

        def unload(self) -> Iterator[None]:
            """Keep the files."""
            return iter(())

        def begin_restore(self) -> Restore:
            """Return something that reads a snapshot and drops it."""
            return self._Restore(self._machine.begin_restore())


class AbandonedUploadsKept(ApplicationBug):
    """Every upload that a dying server leaves behind takes memory on all servers for ever."""

    conditions = (
        "faults=kill fault-pause-us=1000000 big=1.0 weights=0,0,1,0,0,0,0 think-us=200000 "
        "delay-us-min=20000 delay-us-max=30000 append-bytes=200 inflight-messages=1"
    )
    seconds = 10

    class Application(BuggyMachine):
        """Keeps what ended sessions had staged."""

        def end_session(self, session: int) -> None:
            """Do nothing."""


class ResultsMixedUp(BuggyServer):
    """A client is told the outcome of another client's change."""

    conditions = "faults=none pass-us=30000 clients=8 think-us=100000"

    class _Machine(BuggyMachine):
        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Return the results in reverse."""
            return super().apply(clock_us, session, payload)[::-1]

    def make_machine(self, store: Store) -> Machine:
        """Put the bug between the application and the server's clients."""
        return self._Machine(super().make_machine(store), self)


class ResultsMissingInSnapshots(BuggyServer):
    """A client is never told that its change was made."""

    known_from = "Raft thesis 6.3"
    conditions = (
        "faults=partition,one-way fault-pause-us=1000000 snapshot-log-bytes=70 segment-bytes=500 think-us=50000 "
        "clients=8 patience-us=20000000"
    )

    class _Machine(BuggyMachine):
        def pack_results(self, results: Any) -> bytes:
            """Pack nothing."""
            packed: bytes = self._machine.pack_results([])
            return packed

    def make_machine(self, store: Store) -> Machine:
        """Put the bug between the application and its snapshots."""
        return self._Machine(super().make_machine(store), self)
