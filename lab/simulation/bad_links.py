"""Checks that a bad link only slows a cluster down.

After its recovery, the cluster gets links that are slow, lossy or long, but on which small requests get through. No
connection breaks. Then:

* Every server takes writes, and answers reads.
* An upload through a follower succeeds, and so do writes that are large for the log.
* A follower that was cut off catches up, from the log or from a snapshot, and fetches the blobs that it lacks.
* A burst of writes that exceeds the bandwidth may time out, but the next write succeeds.
* Meanwhile no server loses its leader, and no data is sent twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import count
from random import Random
from typing import Final

from fileserver.model.commands import Write
from fileserver.model.queries import Read
from lab.replies import Reply
from lab.simulation.checks.requests import Operation, Request, Violation
from lab.simulation.clients.line_client import SimulatedClient
from lab.simulation.cluster.network import LinkQuality
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.options import BadLink, RunOptions
from raftnode.attachments import ApplicationMessage
from raftnode.network import codec
from raftnode.network.proposals import Proposals
from statemachine.interface.messages import AppendEntries, InstallSnapshot

MEGABIT_BYTES: Final = 125_000
PATIENCE_US: Final = 120_000_000
SETTLE_US: Final = 2_000_000
UPLOAD_BYTES: Final = 1_500_000
ENTRY_BYTES: Final = 60_000
"""A file of this size travels in the log."""
ENTRIES: Final = 10
BURST_ENTRIES: Final = 70
"""This many take longer than a request's timeout on the slow link."""
BURST_PAUSE_US: Final = 30_000
DATA_BYTES_MIN: Final = 2_000
"""Anything smaller costs no more to repeat than to ask about."""
FIRST_CLIENT: Final = 20_000


def check_bad_links(environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
    """Check a settled cluster on each kind of link in its options, if it can spare a follower.

    Raises:
        Violation: a link has done more than slow the cluster down.
    """
    can_spare_one = len(servers) >= 3 and all(server.up for server in servers.values())
    if not environment.options.bad_links or not can_spare_one:
        return
    trial = _Trial(environment, list(servers.values()))
    for kind in environment.options.bad_links:
        trial.check(kind)


def _quality_of(kind: BadLink, options: RunOptions) -> LinkQuality:
    match kind:
        case BadLink.SLOW:
            return LinkQuality(bytes_per_second=2 * MEGABIT_BYTES)
        case BadLink.LOSSY:
            return LinkQuality(bytes_per_second=100 * MEGABIT_BYTES, packet_loss=0.08)
        case BadLink.DISTANT:
            # One round trip fits into an election timeout, but two don't.
            delay_us = min(options.raft.election_timeout_us_min * 2 // 5, options.request_timeout_us // 40)
            return LinkQuality(bytes_per_second=100 * MEGABIT_BYTES, delay_us_min=delay_us, delay_us_max=delay_us)


class _Errand(SimulatedClient):
    """A client that sends some requests to one server, and insists that they succeed."""

    _may_dawdle = False
    _may_fail = False

    def __init__(
        self, environment: Environment, server: SimulatedServer, number: int, operations: Sequence[Operation]
    ) -> None:
        super().__init__(environment, {server.server_id: server}, number, patience_us=PATIENCE_US)
        self._server_id = server.server_id
        self._operations = operations
        self.unanswered = len(operations)

    def _pause_us(self) -> int:
        return 1

    def _next_requests(self) -> list[Request]:
        self.stopped = True
        now_us = self._environment.loop.now_us
        known_index = self._environment.consistency.known_index
        return [Request(self._number, operation, now_us, known_index) for operation in self._operations]

    def _judge(self, request: Request, reply: Reply) -> None:
        super()._judge(request, reply)
        if reply.word in (b"ERR_BUSY", b"ERR_INTERNAL") and not self._may_fail:
            what = f"{type(request.operation).__name__} of {request.name!r}"
            raise Violation(f"a bad link makes server {self._server_id} fail the {what}: {reply.line!r}")
        self.unanswered -= 1


class _ExcessErrand(_Errand):
    """One of more clients than the link can serve in time."""

    _may_fail = True


class _Trial:
    def __init__(self, environment: Environment, servers: list[SimulatedServer]) -> None:
        self._environment = environment
        self._loop = environment.loop
        self._network = environment.network
        self._servers = servers
        self._rng = Random(f"bad links {environment.seed}")
        self._numbers = count(FIRST_CLIENT)
        self._sent: Counter[Hashable] = Counter()
        self._leader = next(server for server in servers if server.is_leader)
        self._term = self._leader.node.raft.current_term
        self._absent: SimulatedServer | None = None
        """The follower that was cut off, until it knows the leader again."""

    def check(self, kind: BadLink) -> None:
        self._environment.tell("phase", "bad links", kind.value)
        follower = self._rng.choice(self._leader.others_up())
        with self._links(kind):
            for server in self._servers:
                self._ask(server, [self._write(b"small", 20)])
                self._ask(server, [Read(b"link-small")])
            self._write_much(follower)
        self._leave_behind(follower)
        with self._links(kind):
            self._network.cut_exactly(frozenset())
        if kind is BadLink.SLOW:
            with self._links(kind):
                self._overload(follower)

    @contextmanager
    def _links(self, kind: BadLink) -> Iterator[None]:
        """Make the links bad until the block has ended, and all servers have caught up."""
        self._sent.clear()
        self._network.link_quality = _quality_of(kind, self._environment.options)
        self._network.on_sent = self._note_sent
        yield
        index = self._leader.node.raft.commit_index
        self._wait(lambda: all(each.node.replica.applied_index >= index for each in self._servers), "catching up")
        self._network.on_sent = None
        self._network.calm()
        self._loop.run_until(self._loop.now_us + SETTLE_US)

    def _leave_behind(self, follower: SimulatedServer) -> None:
        """Cut a follower off, and let it miss some writes. Usually drop those from the leader's log."""
        others = [other.server_id for other in follower.others_up()]
        outgoing = {(follower.server_id, other) for other in others}
        incoming = {(other, follower.server_id) for other in others}
        self._absent = follower
        self._network.cut_exactly(frozenset(outgoing | incoming))
        self._write_much(self._leader)
        self._loop.run_until(self._loop.now_us + 2 * self._environment.options.raft.election_timeout_us_max)
        if self._rng.random() < 0.7:
            self._leader.soon(self._leader.node.request_snapshot)
            self._loop.run_until(self._loop.now_us + SETTLE_US)
            self._ask(self._leader, [self._write(b"small", 20)])
            self._leader.soon(self._leader.node.request_snapshot)
        self._loop.run_until(self._loop.now_us + SETTLE_US)

    def _write_much(self, server: SimulatedServer) -> None:
        self._ask(server, [self._write(b"%d" % number, ENTRY_BYTES) for number in range(ENTRIES)])
        self._ask(server, [self._write(b"upload", UPLOAD_BYTES)])

    def _overload(self, server: SimulatedServer) -> None:
        errands = []
        for number in range(BURST_ENTRIES):
            write = self._write(b"burst-%d" % number, ENTRY_BYTES)
            errand = _ExcessErrand(self._environment, server, next(self._numbers), [write])
            errand.think()
            errands.append(errand)
            self._loop.run_until(self._loop.now_us + BURST_PAUSE_US)
        self._wait(lambda: not any(errand.unanswered for errand in errands), "a burst of writes")
        self._ask(server, [self._write(b"small", 20)])

    def _write(self, name: bytes, size_bytes: int) -> Write:
        return Write(b"link-" + name, self._rng.randbytes(size_bytes))

    def _ask(self, server: SimulatedServer, operations: Sequence[Operation]) -> None:
        errand = _Errand(self._environment, server, next(self._numbers), operations)
        errand.think()
        self._wait(lambda: not errand.unanswered, f"a request at server {server.server_id}")

    def _wait(self, is_done: Callable[[], bool], what: str) -> None:
        until_us = self._loop.now_us + PATIENCE_US
        while not is_done():
            if self._loop.now_us >= until_us:
                raise Violation(f"{what} takes more than {PATIENCE_US / 1e6:g} s on a bad link")
            self._loop.run_until(self._loop.now_us + 10_000)
            self._check_leader(what)

    def _check_leader(self, what: str) -> None:
        for server in self._servers:
            raft = server.node.raft
            is_following = raft.leader_id == self._leader.server_id and raft.current_term == self._term
            if server is not self._absent and not is_following:
                raise Violation(f"a bad link makes server {server.server_id} lose its leader during {what}")
            if server is self._absent and is_following and not self._network.cut:
                self._absent = None

    def _note_sent(self, sender: int, receiver: int, data: bytes) -> None:
        for what, content in _data_in(codec.decode(data).message):
            key = sender, receiver, what, content
            self._sent[key] += 1
            if self._sent[key] > 1 and len(content) >= DATA_BYTES_MIN:
                raise Violation(f"server {sender} sends {what} to server {receiver} twice on a healthy connection")


def _data_in(message: codec.PeerMessage) -> Iterator[tuple[str, bytes]]:
    """Yield the pieces of data in a message, each with a description."""
    match message:
        case InstallSnapshot():
            yield f"the chunk at {message.offset} of snapshot {message.last_included_index}", message.data
        case AppendEntries():
            for index, entry in enumerate(message.entries, message.prev_log_index + 1):
                yield f"entry {index}", entry
        case Proposals():
            for item in message.items:
                yield f"batch {item.sequence}", item.payload
        case ApplicationMessage(strings=(head, *blocks)):
            for position, block in enumerate(blocks):
                yield f"block {position} of the blob message {head.hex()}", block
