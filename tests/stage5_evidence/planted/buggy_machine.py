"""The interface between the node and the files, where bugs of the application are planted."""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO
from typing import Any

from fileserver.model.commands import Proposal, Result
from fileserver.server.backend.machine import StoreMachine
from fileserver.store.formats.batches import Payload, encode_batch
from fileserver.store.store import Store
from lab.simulation.cluster.server import WatchedMachine
from raftnode.sessions.replica import Machine
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class BuggyMachine:
    """Passes everything on to a machine. Subclasses change some of it."""

    def __init__(self, machine: Machine, server: BuggyServer) -> None:
        """Wrap a machine of that server."""
        self._machine = machine
        self._server = server

    def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
        """See Machine."""
        return self._apply_at_once(clock_us, session, payload)

    def _apply_at_once(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
        start, results = payload.tell(), None
        while results is None:
            payload.seek(start)
            results = self._machine.apply(clock_us, session, payload)
        return results

    def execute(self, clock_us: int, session: int, proposals: Sequence[Proposal], date_us: int) -> Sequence[Result]:
        """Apply these proposals in place of a batch."""
        payload = encode_batch(proposals, self._server.store.cluster_version, date_us=date_us)
        return self._apply_at_once(clock_us, session, BytesIO(payload))

    def advance(self, clock_us: int) -> None:
        """See Machine."""
        self._machine.advance(clock_us)

    def __getattr__(self, name: str) -> Any:
        """Everything else is the machine's own."""
        return getattr(self._machine, name)


class ApplicationBug(BuggyServer):
    """A server whose application has a bug that the simulator can see in its files."""

    Application: type[BuggyMachine]

    def make_machine(self, store: Store) -> Machine:
        """Put the bug between the store and whoever watches it."""
        return WatchedMachine(self, self.Application(StoreMachine(store), self), store)
