"""Times the steps of a write and of a read one by one, in one process.

Each step calls the code that servers run for it. What is missing is what lies between the steps: waking up, waiting for
a CPU, and the time that messages take.
"""

from __future__ import annotations

import socket
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from io import BytesIO
from itertools import chain
from pathlib import Path
from random import Random
from typing import Final, TypeVar

from fileserver.lab.bench.measurements.disk import open_log
from fileserver.model.answers import Contents
from fileserver.model.commands import Proposal
from fileserver.model.queries import Read
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import encode_answer, encode_results
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from raftnode.network import codec
from raftnode.sessions import entries
from raftnode.storage.segments import SIZE_BYTES_MAX
from statemachine.interface.configuration import Configuration
from statemachine.interface.events import Persisted, Submit, Timeout
from statemachine.interface.messages import AppendEntries
from statemachine.interface.options import Options
from statemachine.raft import Raft
from statemachine.state.disk import Restored

CONTENT: Final = bytes(256)
WRITE: Final = "write"
READ: Final = "read"
_RECEIVE_BYTES: Final = 64 * 1024
_SESSION: Final = 1

T = TypeVar("T")


def _parse(received: list[bytes], kind: type[T]) -> list[T]:
    """Parse one request from each client."""
    requests: list[T] = []
    for data in received:
        parser = RequestParser(len(CONTENT))
        parser.feed(data)
        (request,) = parser.next_requests(1)
        assert isinstance(request, kind), "the request is valid"
        requests.append(request)
    return requests


class StepTimer:
    """Takes requests through all steps, and keeps the CPU time and the duration of each."""

    def __init__(self, requests: int, directory: Path) -> None:
        """Prepare to handle ``requests`` at a time, with a log in ``directory``. Raises OSError."""
        self._times: dict[tuple[str, str], list[tuple[int, int]]] = {}
        self._open = ExitStack()
        self._log = self._open.enter_context(open_log(directory / f"steps-{requests}"))
        self._offset = 0
        self._store = Store()
        self._store.upgrade(SUPPORTED_VERSION)
        self._raft = Raft(1, Configuration(frozenset({1})), Options(), Random(1), Restored(), 0)
        self._raft.step(Timeout(), self._raft.deadline_us)
        self._save_raft()
        self._connections = [socket.socketpair() for _ in range(requests)]
        for end in chain.from_iterable(self._connections):
            self._open.enter_context(end)

    def __enter__(self) -> StepTimer:
        """Return this timer."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connections and remove the log."""
        self._open.close()

    def medians_us(self) -> dict[tuple[str, str], tuple[float, float]]:
        """Return the median CPU time and duration of each step, by kind of request and name of the step."""
        return {
            step: (
                statistics.median(cpu_ns for cpu_ns, _ in times) / 1000,
                statistics.median(wall_ns for _, wall_ns in times) / 1000,
            )
            for step, times in self._times.items()
        }

    @contextmanager
    def _step(self, kind: str, name: str) -> Iterator[None]:
        cpu_ns = time.thread_time_ns()
        wall_ns = time.perf_counter_ns()
        yield
        taken = (time.thread_time_ns() - cpu_ns, time.perf_counter_ns() - wall_ns)
        self._times.setdefault((kind, name), []).append(taken)

    def write(self) -> None:
        """Handle one write of each client."""
        received = self._receive(WRITE, lambda number: b"write f%d %d\r\n%b\r\n" % (number, len(CONTENT), CONTENT))
        with self._step(WRITE, "parse"):
            proposals = _parse(received, Proposal)
        with self._step(WRITE, "encode the batch"):
            payload = encode_batch(proposals, SUPPORTED_VERSION)
            entry = entries.encode_batch(1, _SESSION, 1, 0, payload)
        with self._step(WRITE, "add it to the leader's log"):
            self._raft.step(Submit((entry,), frozenset()), 0)
            self._save_raft()
        with self._step(WRITE, "encode a message to the followers"):
            message = codec.encode(AppendEntries(1, 1, 0, 0, 1, (entry,), 0, 0), 0, 0)
        with self._step(WRITE, "decode it"):
            codec.decode(message)
        with self._step(WRITE, "write to the disk and flush"):
            filesystem, handle = self._log
            filesystem.append(handle, [message], self._offset)
        self._offset = (self._offset + len(message)) % (SIZE_BYTES_MAX - 2 * len(message))
        with self._step(WRITE, "apply, and make the replies"):
            reply = encode_results(self._store.apply(1, _SESSION, BytesIO(payload)), proposals)
        self._reply(WRITE, [reply] * len(received))

    def read(self) -> None:
        """Handle one read of each client."""
        received = self._receive(READ, lambda number: b"read f%d\r\n" % number)
        with self._step(READ, "parse"):
            requests = _parse(received, Read)
        with self._step(READ, "look up, and make the replies"):
            files = [self._store.lookup(request.name) for request in requests]
            replies = [encode_answer(Contents(file, 1)) for file in files if file is not None]
        self._reply(READ, [reply for reply in replies if isinstance(reply, bytes)])

    def _receive(self, kind: str, request: Callable[[int], bytes]) -> list[bytes]:
        for number, (client, _) in enumerate(self._connections):
            client.sendall(request(number))
        with self._step(kind, "receive the requests"):
            return [server.recv(_RECEIVE_BYTES) for _, server in self._connections]

    def _reply(self, kind: str, replies: list[bytes]) -> None:
        with self._step(kind, "send the replies"):
            for (_, server), reply in zip(self._connections, replies, strict=True):
                server.send(reply)
        for client, _ in self._connections:
            client.recv(_RECEIVE_BYTES)

    def _save_raft(self) -> None:
        while self._raft.has_output:
            ready = self._raft.ready()
            if ready.must_save:
                term, index = (ready.stretches[-1].term, ready.stretches[-1].last_index) if ready.stretches else (0, 0)
                self._raft.step(Persisted(term, index, ready.hard_state), 0)
