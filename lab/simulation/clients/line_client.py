"""Clients that ask, and check every reply.

A client sends one request at a time, or a few in a row. The outcome of a request without a reply is unknown, except to
*insistent* clients: they number their changes (``once``), and send them again until they know what has become of them.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from random import Random

from fileserver.model.commands import DeleteAll, RenameAll, Write
from fileserver.model.errors import NOT_FOUND, OVER_QUOTA, OVER_QUOTA_KEPT, Invalid, Reason, WrongVersion
from fileserver.model.queries import Read
from fileserver.protocol.replies import RELEASED_SENTENCES
from lab.replies import Reply
from lab.simulation.checks.consistency import Listed
from lab.simulation.checks.renaming import FILE_ONTO_FOLDER, PATH_TOO_LONG
from lab.simulation.checks.requests import Request, Violation, unescaped
from lab.simulation.clients.connected_client import ConnectedClient
from lab.simulation.clients.line_protocol import encode, is_put, queued_requests
from lab.simulation.clients.request_source import RequestSource
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

HURRIED_THINK_US = 1_000_000
PROBE_PAUSE_US = 20_000
PROBE_PATIENCE_US = 60_000_000


class SimulatedClient(ConnectedClient):
    """See the module's docstring."""

    def __init__(
        self,
        environment: Environment,
        servers: Mapping[int, SimulatedServer],
        number: int,
        name: bytes = b"",
        patience_us: int | None = None,
    ) -> None:
        """Prepare a client of these servers, which record its changes under ``name``."""
        load = environment.load
        rng = Random(f"client {environment.seed} {number}")
        super().__init__(environment, servers, rng, patience_us or load.patience_us)
        self._number = number
        self._name = name
        insistent = number <= load.insistent * load.clients
        self._source = RequestSource(environment, rng, number, name, insistent=insistent)
        self._waiting: deque[Request] = deque()
        self._unsettled: list[Request] = []
        """Changes to send again."""
        self._is_welcome = True
        """Whether the server knows the client's name."""
        self._queued = 0
        """How many replies the present transaction has had."""
        self._think_us = load.think_us

    @property
    def is_idle(self) -> bool:
        """Whether it waits for no reply."""
        return not (self._waiting or self._unsettled)

    @property
    def _is_waiting(self) -> bool:
        return bool(self._waiting)

    def think(self) -> None:
        """Send the next requests after a pause."""
        if not self._is_done:
            super().think()

    @property
    def _is_done(self) -> bool:
        return self.stopped and not self._unsettled

    def hurry(self) -> None:
        """Pause for a second at most from now on."""
        self._think_us = min(self._think_us, HURRIED_THINK_US)

    def _pause_us(self) -> int:
        return self._rng.randrange(self._think_us) + 1

    def _act(self) -> None:
        if self._is_done:
            return
        if self._unsettled:
            requests, self._unsettled = self._unsettled, []
            self._request(requests)
        else:
            self._ask(self._next_requests())

    def _ask(self, requests: Sequence[Request]) -> None:
        """Send new requests."""
        assert self._server is not None, "there is a connection"
        for request in requests:
            self._environment.asks(request, self._server.server_id)
        self._request(requests)

    def _request(self, requests: Sequence[Request]) -> None:
        self._waiting.extend(requests)
        data = b"".join(map(encode, requests))
        self._environment.note("asks", self._number, data[:80])
        self._send(data)

    def _next_requests(self) -> list[Request]:
        return self._source.next_requests()

    def _connect(self) -> bool:
        if not super()._connect():
            return False
        if self._name:
            self._is_welcome = False
            self._send(self._introduction())
        return True

    def _introduction(self) -> bytes:
        return b"client %b%b\r\n" % (self._name, b" 1" if self._number % 2 else b"")

    def _lose_connection(self) -> None:
        """Forget the requests without a reply, whose outcome is unknown, or send them again."""
        for request in self._waiting:
            if request.once is None:
                self._environment.never_answered(request)
            else:
                self._unsettled.append(request)
        self._waiting.clear()
        self._is_welcome = True
        self._queued = 0
        super()._lose_connection()

    def _replied(self, reply: Reply) -> None:
        if not self._is_welcome and reply.line == b"OK":
            self._is_welcome = True
            return
        if not self._waiting:
            raise Violation(f"a reply without a request: {reply}")
        operation = self._waiting[0].operation
        if isinstance(operation, tuple) and not is_put(operation) and self._queued <= len(queued_requests(operation)):
            self._queued += 1
            return  # The last reply tells the outcome.
        self._queued = 0
        self._judge(self._waiting.popleft(), reply)
        if not self._waiting:
            self.think()

    def _judge(self, request: Request, reply: Reply) -> None:
        self._environment.note("told", self._number, reply.line)
        if gives_reason(reply, Reason.CLIENT_UNKNOWN):
            self._source.begin_again(request)
        if request.once is not None and (
            reply.word in (b"ERR_BUSY", b"ERR_INTERNAL") or _is_over_limit(self._environment, request, reply)
        ):
            self._unsettled.append(request)
        else:
            judge(self._environment, self._source, request, reply)


class Probe(SimulatedClient):
    """A client that finds out when a server works again, by changing and then reading a file."""

    _may_dawdle = False

    def __init__(self, environment: Environment, server: SimulatedServer) -> None:
        """Use only this server."""
        servers = {server.server_id: server}
        super().__init__(environment, servers, 10_000 + server.server_id, patience_us=PROBE_PATIENCE_US)
        self.server = server
        self.file = b"probe-%d" % server.server_id
        self._left: list[type] = [Read, Write]

    @property
    def is_done(self) -> bool:
        """Whether the server works, or never will."""
        return not self._left or self.server.retired is not None

    def _pause_us(self) -> int:
        return PROBE_PAUSE_US

    def _next_requests(self) -> list[Request]:
        return [self._source.request(self._left[-1], self.file)]

    def _judge(self, request: Request, reply: Reply) -> None:
        super()._judge(request, reply)
        if reply.word not in (b"ERR_BUSY", b"ERR_INTERNAL"):
            self._left.pop()
            self.stopped = not self._left


def judge(environment: Environment, source: RequestSource, request: Request, reply: Reply) -> None:
    """Record and check the last reply to a request, and tell the request's source the version in it."""
    word = reply.word
    fields = reply.fields
    content = reply.content
    consistency = environment.consistency
    environment.record(request, reply)
    is_over_limit = _is_over_limit(environment, request, reply)
    if _is_too_large(request, reply) and not is_over_limit:
        return
    is_not_applied = word == b"ERR_BUSY" or (word == b"ERR_INTERNAL" and fields[:2] == [b"not", b"applied:"])
    if is_not_applied or is_over_limit:
        consistency.refused(request)
    elif word == b"ERR_INTERNAL" and fields[:2] == [b"outcome", b"unknown:"]:
        environment.unknown += 1
    elif request.is_about_the_past:
        consistency.saw_past(request, reply)
    elif word == b"OK":
        version = int(fields[0]) if fields else 0
        if not isinstance(request.operation, (RenameAll, DeleteAll)):
            source.learn(getattr(request.operation, "target", request.name), version)
        consistency.changed(request, version)
    elif error := _refusal_by_the_store(reply):
        consistency.changed(request, error)
    elif word == b"ERR_DENIED":
        consistency.denied(request)
    elif word == b"ERR_VERSION":
        source.learn(request.name, int(fields[0]))
        consistency.changed(request, WrongVersion(int(fields[0])))
    elif word == b"ERR_FILE_NOT_FOUND":
        source.learn(request.name, 0)
        if request.commands:
            consistency.changed(request, NOT_FOUND)
        else:
            consistency.saw_none(request)
    elif word in (b"CONTENTS", b"STAT"):
        version, size, exptime, *whole = map(int, fields)
        source.learn(request.name, version)
        consistency.saw(
            request, version, whole[0] if whole else size, exptime, content if word == b"CONTENTS" else None
        )
    elif word in (b"LIST", b"DIR", b"INFO"):
        consistency.saw_list(request, [*map(_listed if word == b"LIST" else described, content.splitlines())])
    else:
        raise Violation(f"a reply that isn't one: {reply.line!r} to {request}")


def _refusal_by_the_store(reply: Reply) -> Invalid | None:
    if reply.word != b"ERR_CMD_ERR":
        return None
    if held_lock := re.search(r"(\S+) is locked by (the holder of version \d+):", reply.line.decode()):
        return Invalid(Reason.IN_USE, held_lock.groups())
    errors = OVER_QUOTA, OVER_QUOTA_KEPT, PATH_TOO_LONG, FILE_ONTO_FOLDER
    return next((error for error in errors if gives_reason(reply, error.reason)), None)


def _is_too_large(request: Request, reply: Reply) -> bool:
    is_refused = reply.word == b"ERR_CMD_ERR" and bool(request.commands)
    return is_refused and not _refusal_by_the_store(reply)


def _is_over_limit(environment: Environment, request: Request, reply: Reply) -> bool:
    """Return whether a change was refused before it got into the log. Another server may have a higher limit."""
    return _is_too_large(request, reply) and not environment.consistency.too_large(request)


def gives_reason(reply: Reply, reason: Reason) -> bool:
    """Return whether a reply without a code is an error with this reason."""
    sentence = RELEASED_SENTENCES.get(reason, reason.value)
    return all(part in reply.line for part in re.split(rb"\{\d*\}", sentence.encode()))


def _listed(line: bytes) -> Listed:
    name, version, size, exptime = line.split(b" ")
    return Listed(name, int(version), int(size), int(exptime))


def described(line: bytes, *, with_exptime: bool = True) -> Listed:
    """Return the file or folder in a line of JSON."""
    entry = json.loads(line)
    name = entry["name"].encode()
    if entry["path"].encode() != unescaped(name):
        raise Violation(f"a name and a path that don't belong together: {entry}")
    if entry.get("folder"):
        return Listed(name, 0, 0, 0)
    epoch = datetime.fromtimestamp(0, UTC)
    attributes = tuple(sorted(entry["attributes"].items()))
    age = datetime.fromisoformat(entry["modified"]) - epoch if entry["modified"] else timedelta()
    numbers = entry["version"], entry["size"], (entry["expires_in"] or 0) if with_exptime else 0
    return Listed(name, *numbers, attributes, age // timedelta(microseconds=1), entry.get("identity", entry["version"]))
