"""Bugs in what watching clients are sent, and in transactions."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from fileserver.model.commands import Aborted, Cas, Proposal, Result, Write
from fileserver.model.errors import Error
from fileserver.store.formats.batches import Payload
from lab.simulation.checks.model import batch_in
from lab.simulation.cluster.server import AnyConnection
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_WATCHED = "faults=none watchers=2 think-us=100000"


class _EventBug(BuggyServer):
    """A server that does something to the events that it sends."""

    conditions = _WATCHED
    _sent = 0

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Take the events apart."""
        if data.startswith(b"EVENT"):
            data = b"".join(self.changed(re.split(rb"(?<=\r\n)(?=EVENT )", data)))
        super().reply(client, data)

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Return what to send instead."""
        raise NotImplementedError

    def is_chosen(self) -> bool:
        """Return whether it is the turn of the bug: every tenth time."""
        self._sent += 1
        return self._sent % 10 == 0


class EventLost(_EventBug):
    """A program that follows the changes never hears of one of them."""

    known_from = "etcd#15248"

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Leave some out."""
        return [event for event in events if not self.is_chosen()]


class EventRepeated(_EventBug):
    """A program that counts changes counts one twice."""

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Send some twice."""
        return [event * (2 if self.is_chosen() else 1) for event in events]


class EventsOutOfOrder(_EventBug):
    """A program ends up with an older configuration than the cluster."""

    conditions = f"{_WATCHED} pass-us=30000 clients=8"

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Send the latest first."""
        return events[::-1]


class EventOfAnotherFile(_EventBug):
    """A program reloads a file that nobody has changed."""

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Change the name in some."""
        return [
            re.sub(rb" file-\d+\r", b" file-x\r", event, count=1) if self.is_chosen() else event for event in events
        ]


class ExpiryShownAsDeletion(_EventBug):
    """A person looks for somebody who has deleted a file, and it has only expired."""

    conditions = f"{_WATCHED} expires=0.5"

    def changed(self, events: list[bytes]) -> list[bytes]:
        """Take one for the other."""
        return [event.replace(b" expire ", b" delete ", 1) for event in events]


class WatchContinuesTooLate(BuggyServer):
    """A program that connects again misses the change right after the last one that it knows."""

    conditions = "faults=kill fault-pause-us=1000000 watchers=2 think-us=100000"

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Skip one change."""
        later = re.sub(rb"^watch (\d+)", lambda match: b"watch %d" % (int(match[1]) + 1), data)
        super().receive_from_client(connection, later)


class _TransactionBug(ApplicationBug):
    """A server that carries out the commands of a transaction one by one."""

    conditions = "faults=none transactions=1 think-us=100000 files=3 insistent=0.0"

    class Application(BuggyMachine):
        """Takes transactions apart."""

        ignores_conditions = False

        def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
            """Execute each command by itself, and give each transaction one result."""
            self.advance(clock_us)
            proposals, date_us = batch_in(payload.read())
            return [self._result(clock_us, session, proposal, date_us) for proposal in proposals]

        def _result(self, clock_us: int, session: int, proposal: Proposal, date_us: int) -> Result:
            """Return the last version, or the first refusal."""
            if not proposal.is_transaction:
                return self.execute(clock_us, session, [proposal], date_us)[0]
            commands = [
                Write(it.name, it.content, it.exptime) if self.ignores_conditions and isinstance(it, Cas) else it
                for it in proposal.commands
            ]
            results = self.execute(
                clock_us, session, [Proposal((it,), author=proposal.author) for it in commands], date_us
            )
            refused = (Aborted(result, place) for place, result in enumerate(results) if isinstance(result, Error))
            return next(refused, self._server.store.version)


class TransactionCarriedOutInPart(_TransactionBug):
    """Money leaves one account, and never arrives at the other."""


class ConditionsOfTransactionsIgnored(_TransactionBug):
    """Two people change the same files together, and one of them overwrites the other's work."""

    class Application(_TransactionBug.Application):
        """Writes whatever the version is."""

        ignores_conditions = True
