"""What the servers, clients and faults of a simulation share: options, time, network, checkers and a record.

Everything that happens goes into a rolling hash, :attr:`Environment.digest`. Two runs with the same hash were the same.
"""

from __future__ import annotations

import logging
import zlib
from collections import Counter
from collections.abc import Iterator
from random import Random

import attrs

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.host.blob_format import RUN_BLOBS
from fileserver.model.content.blobs import BlobId
from fileserver.server.service import reply_budget
from lab.replies import Reply
from lab.simulation.checks.blobs import BlobChecker
from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.durability import DurabilityChecker
from lab.simulation.checks.history import HistoryLimits
from lab.simulation.checks.locks import LockChecker
from lab.simulation.checks.lost_majority import Log
from lab.simulation.checks.mounts import MountChecker
from lab.simulation.checks.requests import Request
from lab.simulation.cluster.network import Deliver, SimulatedNetwork
from lab.simulation.cluster.simulated_time import Clocks, Loop
from lab.simulation.cluster.wall_clocks import WallClocks
from lab.simulation.options import FaultKind, Load, RunOptions
from lab.simulation.raft_invariants import InvariantChecker
from lab.simulation.watcher import Watcher


@attrs.frozen(slots=True)
class Record:
    """A client's request and its reply."""

    request: Request
    returned_us: int | None = None
    """In true microseconds; None if no reply came."""
    reply: Reply | None = None


@attrs.frozen(slots=True, eq=False)
class Cluster:
    """A cluster from its beginning until a majority of its servers is lost for good."""

    first_members: tuple[ServerConfig, ...]
    earlier_log: Log = ()
    """All entries before the cluster began."""
    raft_checker: InvariantChecker = attrs.Factory(InvariantChecker)
    durability: DurabilityChecker = attrs.Factory(DurabilityChecker)
    blobs: BlobChecker = attrs.Factory(BlobChecker)

    def log_until(self, index: int, term: int) -> Log:
        """Return the whole log that ends with this entry."""
        log = *self.earlier_log, *self.raft_checker.log_until(index, term)
        assert len(log) == index, "the checker has missed an entry"
        return log


@attrs.frozen(slots=True)
class Abandoned:
    """A cluster whose majority has come back after a new one was made of one of its servers."""

    since_us: int
    consistency: ConsistencyChecker
    """Goes on with the old log, so the old servers may lose nothing either."""


_FREE_BYTES = (None, 80, None, 4 << 20)
_FIRST_SEED = 100
"""Tests have chosen lower seeds for what they do."""
# Without any handler, Python would print a warning for each slow client that is disconnected.
logging.getLogger(reply_budget.__name__).addHandler(logging.NullHandler())


class Environment:
    """See the module's docstring."""

    def __init__(
        self,
        seed: int,
        options: RunOptions,
        load: Load,
        watcher: Watcher,
        deliver: Deliver,
        network_class: type[SimulatedNetwork] = SimulatedNetwork,
    ) -> None:
        """``deliver`` hands a message to a server."""
        self.seed = seed
        self.options = options
        self.load = load
        self.watcher = watcher
        self.config = config_of(options)
        self.loop = Loop()
        self.clocks = Clocks(self.loop)
        # `recover` derives versions from the date, which therefore has to be right.
        may_all_err = load.protectors > 0 and FaultKind.RECOVERY not in options.faults
        self.wall_clocks = WallClocks(self.loop, seed, options.servers, may_all_err=may_all_err)
        self.network = network_class(
            self.loop, Random(f"network {seed}"), attrs.evolve(options.link_quality), deliver, watcher
        )
        self.cluster = Cluster(self.config.servers)
        """The latest. Servers that still have files of an earlier one can't take part."""
        self.abandoned: dict[Cluster, Abandoned] = {}
        self.consistency = ConsistencyChecker(
            self.clocks.fastest_us, HistoryLimits(options.history_bytes, options.history_changes)
        )
        self.consistency.max_file_bytes.add(options.max_file_bytes)
        self.locks = LockChecker(self.consistency, load.names.lock)
        self.mounts = MountChecker(self.consistency, load.names)
        self.initial_names: Iterator[bytes] = (b"file-%d" % number for number in range(load.initial_files))
        """Files that a client has yet to write when the run begins."""
        is_reliable = not (options.link_quality.loss or options.link_quality.long_delays or options.old_servers)
        is_fast = options.link_quality.bytes_per_second is None
        self.is_calm = is_reliable and is_fast and options.faults == (FaultKind.CONTENT_ROT,)
        """Whether nothing keeps a server from fetching a blob."""
        self.free_bytes = _FREE_BYTES[seed % len(_FREE_BYTES)] if load.corner_cases and seed >= _FIRST_SEED else None
        """The servers' free memory, which sets their budget for unread replies. If it is known, clients read slowly."""
        self.run_blobs = 1 + seed % 7 if seed >= _FIRST_SEED else RUN_BLOBS
        """How many consecutive blobs share a folder."""
        self.harmed_blobs: set[BlobId] = set()
        """The blobs that some server may rightly report as damaged."""
        self.next_fault_us = 0
        """When the next fault strikes; in the past if none is planned."""
        self.digest = 0
        self.events: Counter[str] = Counter()
        """The number of events by kind."""
        self.history: list[Record] = []
        self.unknown = 0
        """The number of requests whose outcome no client knows."""
        self.unknown_to_undo: tuple[bytes, ...] = ()
        """The files of which the undo or revert that has just returned warns that their past is unknown."""

    def tell(self, kind: str, who: str, what: str) -> None:
        """Note something that people may want to read."""
        self.events[kind] += 1
        self.note(kind, 0, f"{who} {what}".encode())
        self.watcher.told(self.loop.now_us, kind, who, what)

    def note(self, kind: str, number: int, data: bytes) -> None:
        """Add an event to the rolling hash."""
        event = b"%b %d %d" % (kind.encode(), self.loop.now_us, number)
        self.digest = zlib.crc32(data, zlib.crc32(event, self.digest))

    def asks(self, request: Request, server_id: int) -> None:
        """Note that a client sends a request."""
        self.consistency.asks(request)
        self.watcher.asked(self.loop.now_us, server_id, request)

    def record(self, request: Request, reply: Reply) -> None:
        """Note that a client has its reply."""
        self.history.append(Record(request, self.loop.now_us, reply))
        self.watcher.answered(self.loop.now_us, request, reply.line)

    def never_answered(self, request: Request) -> None:
        """Note that a client has stopped waiting for a reply."""
        self.unknown += 1
        self.history.append(Record(request))
        self.watcher.unanswered(self.loop.now_us, request)


def config_of(options: RunOptions) -> ClusterConfig:
    """Return the configuration of a server with these options."""
    servers = tuple(
        ServerConfig(number, *(Address("127.0.0.1", port + number) for port in (8000, 8100, 9000)))
        for number in range(1, options.servers + 1)
    )
    return ClusterConfig(
        cluster="simulated",
        servers=servers,
        request_timeout_us=options.request_timeout_us,
        max_file_bytes=options.max_file_bytes,
    )
