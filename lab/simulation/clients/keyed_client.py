"""A client that sends changes with idempotency keys, as the HTTP gateway does, and repeats them through any server.

Each attempt has a note of its own. That identifies it in the log, and tells which attempt a receipt comes from.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import accumulate
from typing import Final, NamedTuple

import attrs

from fileserver.model.commands import Cas, KeepReceipt, KeyedId, TransactionCommand, Write
from lab.replies import Reply
from lab.simulation.checks.requests import Operation, Violation, bytes_in
from lab.simulation.clients.line_protocol import encode_keyed, is_put, queued_requests
from lab.simulation.clients.request_source import RequestSource
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.cluster.server import AnyConnection, SimulatedServer
from lab.simulation.environment import Environment

FIRST_NUMBER: Final = 3_500


@attrs.define
class _Change:
    key: bytes
    operation: Operation
    was_refused: bool = False
    receipt: bytes | None = None
    """The note and the result of the attempt that counts, once a reply has shown them."""


class _Attempt(NamedTuple):
    change: _Change
    identity: KeyedId
    operation: Operation | KeepReceipt

    @property
    def size_bytes(self) -> int:
        if isinstance(self.operation, tuple):
            return len(bytes_in(*self.operation))
        return len(bytes_in(self.operation)) if isinstance(self.operation, TransactionCommand) else 0

    @property
    def reply_count(self) -> int:
        if isinstance(self.operation, tuple) and not is_put(self.operation):
            return len(queued_requests(self.operation)) + 2
        return 1


class KeyedClient(ScriptedClient):
    """Changes the same files as the other clients, and compares each reply with the log and with earlier replies."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a client of these servers; their numbers start at 0."""
        super().__init__(environment, servers, f"keyed-{number}")
        self._source: Final = RequestSource(environment, self._rng, FIRST_NUMBER + number, b"", insistent=False)
        self._model = environment.consistency.model
        self._changes: Final[list[_Change]] = []
        self._attempt_count = 0

    def _open(self, server: SimulatedServer, take: Callable[[bytes], None]) -> AnyConnection:
        return server.connect(take, is_relayed=True)

    def _script(self) -> Script[None]:
        if (yield from self._ask(b"act-as %b 0\r\n" % self._name.encode())) is None:  # Only this enables keys.
            return
        consistency = self._environment.consistency
        if self._model is not consistency.model:  # A recovery may have lost changes along with their receipts.
            self._model = consistency.model
            self._changes.clear()
        attempts = [self._next_attempt() for _ in range(self._rng.choice((1, 1, 3)))]
        requests = [encode_keyed(each.operation, each.identity) for each in attempts]
        ends = list(accumulate(each.reply_count for each in attempts))
        replies = yield b"".join(requests), lambda received: len(received) == ends[-1]
        if replies and self._model is consistency.model:
            for attempt, end in zip(attempts, ends, strict=True):
                self._check(attempt, replies[end - 1])
        if self._rng.random() < 0.3:
            self._disconnect()

    def _next_attempt(self) -> _Attempt:
        """Begin a change, retry the latest one, or repeat any earlier one."""
        rng = self._rng
        self._attempt_count += 1
        note = b"%b.%d" % (self._name.encode(), self._attempt_count)
        if self._changes and rng.random() < 0.6:
            change = rng.choice((self._changes[-1], rng.choice(self._changes)))
        else:
            change = _Change(key=note, operation=self._source.any_change())
            self._changes.append(change)
        identity = KeyedId(change.key, 0, note)
        if change.was_refused and rng.random() < 0.5:  # The gateway records a refusal before it reports that.
            return _Attempt(change, identity, KeepReceipt())
        return _Attempt(change, identity, change.operation)

    def _check(self, attempt: _Attempt, reply: Reply) -> None:
        if reply.word in (b"ERR_BUSY", b"ERR_INTERNAL"):
            return
        consistency = self._environment.consistency
        change = attempt.change
        applied = consistency.scripted_changes.get(attempt.identity)
        if applied is None:
            is_too_large = attempt.size_bytes > min(consistency.max_file_bytes)
            if reply.word != b"ERR_CMD_ERR" or not is_too_large:
                raise Violation(f"{attempt.identity} gets {reply.line!r}, and isn't in the log")
            return
        consistency.saw_index(applied.index)
        receipt = None
        if reply.word == b"RECEIPT":
            receipt = b" ".join(reply.fields)
            is_true = receipt == applied.receipt
            self._environment.events["receipts"] += 1
        elif reply.word == b"OK":
            result = int(reply.fields[0]) if reply.fields else 0
            receipt = b"%b %d" % (attempt.identity.note, result)
            is_true = result == applied.outcome and not applied.is_repetition
            if isinstance(attempt.operation, Write | Cas):
                self._source.learn(attempt.operation.name, result)
        else:
            is_true = not isinstance(applied.outcome, int)
            change.was_refused = True
        if not is_true:
            raise Violation(f"the reply {reply.line!r} doesn't match {applied}")
        if change.receipt not in (None, receipt):
            raise Violation(f"the key {change.key!r} had the result {change.receipt!r}, and now gets {reply.line!r}")
        change.receipt = receipt
