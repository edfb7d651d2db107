"""Draws what a simulated client asks for. The content of every change is unique."""

from __future__ import annotations

from collections import deque
from itertools import islice
from random import Random

import attrs

from fileserver.lab.simulation.checks.requests import Once, Request
from fileserver.lab.simulation.environment import Environment
from fileserver.lab.simulation.options import OPERATIONS
from fileserver.protocol.requests import ENTRY, LAST_CHANGE, LIST, LOG, READ
from fileserver.store.commands import ANY_VERSION, APPEND, CAS, DELETE, KEEP_EXPTIME, TOGETHER, TOUCH, WRITE

BULK = 500
"""How many of the initial files a client writes without waiting for replies."""
REMEMBERED = 30
"""How many versions a client remembers, to ask for them later."""


class RequestSource:
    """See the module's docstring."""

    def __init__(self, environment: Environment, rng: Random, client: int, name: bytes, *, insistent: bool) -> None:
        """``name`` is the one under which the client's changes are recorded; ``insistent`` clients number them."""
        self._environment = environment
        self._rng = rng
        self._client = client
        self._name = name
        self._is_insistent = insistent
        self._identities: dict[int, Once] = {}
        """The last identity for each place in a row of requests: changes that are under way together need one each."""
        self._count = 0
        self._versions: dict[bytes, int] = {}
        """The last versions seen, for cas and delete."""
        self._seen: deque[tuple[bytes, int]] = deque(maxlen=REMEMBERED)
        """All versions seen, with their files."""

    def learn(self, name: bytes, version: int) -> None:
        """Remember the version of a file; 0 if there is none. A transaction has no file."""
        self._versions[name] = version
        if name and version:
            self._seen.append((name, version))

    def begin_again(self, request: Request) -> None:
        """Take another name for numbered changes, as the cluster has forgotten the one of this request."""
        assert request.once is not None, "only numbered changes depend on it"
        place = next(place for place, last in self._identities.items() if last.client == request.once.client)
        self._identities[place] = request.once = Once(request.once.client + b"+", 1)

    def next_requests(self) -> list[Request]:
        """Return one request, or a few that are sent in a row."""
        names = list(islice(self._environment.initial_names, BULK))
        if names:
            return [self.request(WRITE, name) for name in names]
        count = self._rng.randint(2, 4) if self._rng.random() < self._environment.load.pipelined else 1
        requests = [self._any_request() for _ in range(count)]
        for place, request in enumerate(requests):
            if self._is_insistent and request.operation <= LAST_CHANGE:
                request.once = self._next_identity(place)
            elif request.operation == WRITE and self._rng.random() < self._environment.load.flagged:
                request.flags = self._rng.randrange(1, 1 << 32)
        return requests

    def _next_identity(self, place: int) -> Once:
        """Number the next change. The first number of each client has to be 1."""
        last = self._identities.get(place)
        new = Once(b"%d/%d" % (self._client, place), 1) if last is None else last._replace(number=last.number + 1)
        self._identities[place] = new
        return new

    def _any_request(self) -> Request:
        rng, load = self._rng, self._environment.load
        if rng.random() < load.transactions:
            return self._transaction()
        if load.past and rng.random() < load.past:
            return self._request_for_the_past()
        operation = rng.choices(OPERATIONS, load.weights)[0]
        name = self._any_name()
        if load.lists and rng.random() < load.lists:
            operation, name = LIST, rng.choice((b"", b"file-", name))
        return self.request(operation, name)

    def _any_name(self) -> bytes:
        return b"file-%d" % self._rng.randrange(self._environment.load.files)

    def request(self, operation: int, name: bytes) -> Request:
        """Draw the rest of a request."""
        rng, load = self._rng, self._environment.load
        self._count += 1
        argument = exptime = 0
        content = b""
        if operation in (WRITE, CAS, APPEND):
            content = b"%d.%d;" % (self._client, self._count)
            if rng.random() < load.big:
                content += _noise(rng.randrange(140_000, 300_000))
            if rng.random() < load.expires:
                exptime = rng.randint(1, 8)
        if operation == CAS:
            argument = self._versions.get(name, 0) if rng.random() < 0.8 else rng.randrange(3)
        elif operation == DELETE:
            argument = self._versions.get(name) or ANY_VERSION if rng.random() < 0.5 else ANY_VERSION
        elif operation == APPEND:
            argument = self._environment.config.max_file_bytes
            exptime = exptime or KEEP_EXPTIME
        elif operation == TOUCH:
            exptime = rng.randint(0, 8)
        return self._made(operation, name, argument, exptime, content)

    def _made(self, operation: int, name: bytes, argument: int, exptime: int, content: bytes = b"") -> Request:
        environment = self._environment
        now_us, known_index = environment.loop.now_us, environment.consistency.known_index
        return Request(self._client, operation, name, argument, exptime, content, now_us, known_index, by=self._name)

    def _transaction(self) -> Request:
        """Draw some changes, whose contents together tell it from all others."""
        operations = self._rng.choices((WRITE, CAS, APPEND, DELETE), (5, 2, 2, 1), k=self._rng.randint(1, 3))
        changes = tuple(self.request(operation, self._any_name()) for operation in (WRITE, *operations))
        content = b"".join(change.content for change in changes)
        return attrs.evolve(self._made(TOGETHER, b"", len(changes), 0, content), commands=changes)

    def _request_for_the_past(self) -> Request:
        """Ask for a log, a change, or an earlier version of a file; sometimes for one that isn't there."""
        rng = self._rng
        name, version = rng.choice(self._seen) if self._seen else (self._any_name(), 1)
        if rng.random() < 0.2:
            name, version = self._any_name(), max(version + rng.randint(-5, 5), 1)
        operation = rng.choice((LOG, ENTRY, READ))
        if operation == LOG:
            last = rng.choice((0, version, version + rng.randrange(10)))
            return self._made(LOG, rng.choice((b"", b"file-", name)), rng.choice((0, version)), last)
        return self._made(operation, name if operation == READ else b"", version, 0)


def _noise(size_bytes: int) -> bytes:
    """Return bytes that can't be compressed."""
    return Random(size_bytes).randbytes(size_bytes)
