"""Whole clusters of nodes in one process: on Trio's clock, with a network in memory and simulated disks.

Everything that a real server has is there but processes and sockets; "a moment" in these tests is Trio's. Tests
wait for conditions, never for time, unless time is what they are about.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import attrs
import trio
from trio._core import _run

from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk
from lab.simulation.cluster.turns import Turns
from raftnode.disk_tasks.snapshot_keeper import load_limit
from raftnode.network.handshake import Hello
from raftnode.network.inbox import Inbox
from raftnode.network.links import Address
from raftnode.network.transport import Transport
from raftnode.node.node import Node
from raftnode.node.options import NodeOptions
from raftnode.node.trio_runtime import TrioRuntime, monotonic_us, run_node
from raftnode.sessions.submissions import Lane, Submission
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage
from statemachine.interface.configuration import Configuration
from statemachine.interface.options import Options
from tests.stage3_raftnode.network.memory_network import MemoryNetwork
from tests.stage3_raftnode.node.machines import ListMachine

LOOK_AGAIN_SECONDS = 0.01
PATIENCE_SECONDS = 120.0
"""How long to wait for a condition, by Trio's clock."""
DIRECTORY = Path("/data")
LATENCY_US = (100, 300)
"""The shortest and longest time that a message takes by default."""

T = TypeVar("T")


async def run_inline(function: Callable[..., T], *arguments: object) -> T:
    """Call the function in this thread. A mock clock wouldn't wait for a worker thread."""
    await trio.lowlevel.checkpoint()
    return function(*arguments)


@attrs.define(slots=True, eq=False, repr=False)
class Pending:
    """A submitted batch and its result."""

    payload: bytes
    server: Server
    boot: int
    """The run of the server in which the batch was submitted."""
    begun: int
    """The number of the event in which the batch was submitted."""
    ended: int | None = None
    """The number of the event in which the result came."""
    results: int | None = None
    submission: Submission = attrs.field(init=False)

    @property
    def is_lost(self) -> bool:
        """Whether the server has ended since, so that nobody waits for the result."""
        return not self.server.running or self.server.boots != self.boot


@attrs.frozen(slots=True)
class Read:
    """The result of a read."""

    server_id: int
    begun: int
    ended: int
    items: tuple[bytes, ...]


@attrs.define(slots=True, eq=False, repr=False)
class Server:
    """One server. Its disk survives restarts; its node, machine and transport belong to the current run."""

    server_id: int
    cluster: NodeCluster
    disk: SimulatedDisk
    run_blocking: Callable[..., Awaitable[Any]] = run_inline
    now_us: Callable[[], int] = monotonic_us
    load: float = 0.0
    """The share of the time for which the server's CPU is busy."""
    snapshot_log_bytes: int | None = None
    """Replaces the cluster's setting when the server starts."""
    filesystem: FileSystem = attrs.field(init=False)
    boots: int = 0
    turns: int = 0
    """The number of turns in all runs."""
    running: bool = False
    storage: Storage = attrs.field(init=False)
    runtime: TrioRuntime = attrs.field(init=False)
    node: Node = attrs.field(init=False)
    machine: ListMachine = attrs.field(init=False)
    transport: Transport = attrs.field(init=False)
    scope: trio.CancelScope = attrs.field(init=False)
    stopped: trio.Event = attrs.field(init=False)
    ended_by: BaseException | None = None
    """The error that ended the last run, if there was one."""
    said: list[tuple[str, dict[str, object]]] = attrs.Factory(list)
    """The messages that the nodes logged in all runs."""
    leaders: list[tuple[int | None, int]] = attrs.Factory(list)
    """The leader and term after each change, in all runs."""
    gathered: list[Submission] = attrs.Factory(list)
    """The batches that the node has yet to ask for."""

    def __attrs_post_init__(self) -> None:
        self.filesystem = self.disk

    @property
    def host(self) -> str:
        """The server's name in the network."""
        return str(self.server_id)

    @property
    def directory(self) -> Path:
        """The server's directory on its disk."""
        return DIRECTORY / self.host

    @property
    def is_leader(self) -> bool:
        return self.running and self.node.raft.is_leader

    @property
    def items(self) -> list[bytes]:
        """The items that this server has applied."""
        return self.machine.items

    def has_said(self, event: str) -> bool:
        return any(said == event for said, _ in self.said)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run a new node with the data on the disk, until it is cancelled or fails."""
        cluster = self.cluster
        self.boots += 1
        generator = Random(f"{cluster.seed} {self.server_id} {self.boots}")
        identity = StorageIdentity("demo", self.server_id)
        limit = load_limit(self.snapshot_log_bytes or cluster.snapshot_log_bytes)
        self.storage, recovered = Storage.open(self.directory, identity, self.filesystem, limit=limit)
        self.machine = ListMachine()
        options = NodeOptions(
            server_id=self.server_id,
            configuration=cluster.configuration,
            raft=cluster.raft,
            snapshot_log_bytes=self.snapshot_log_bytes or cluster.snapshot_log_bytes,
            in_place_bytes_max=cluster.in_place_bytes_max,
            scrub_period_us=cluster.scrub_period_us,
        )
        self.runtime = runtime = TrioRuntime(self.run_blocking)
        runtime.now_us = self.now_us
        runtime.busy_us = lambda: round(self.load * monotonic_us())
        turns = Turns(runtime)
        inbox = Inbox(turns.wake, self._say)
        self.transport = Transport(
            identity=Hello(
                cluster="demo",
                server_id=self.server_id,
                cluster_id=cluster.cluster_id,
                addresses=cluster.configuration_of([self.server_id]).addresses[self.server_id],
            ),
            listen=cluster.addresses[self.server_id],
            peers={other: cluster.addresses[other] for other in cluster.founders if other != self.server_id},
            deliver=inbox.deliver,
            on_connect=inbox.connected,
            on_disconnect=inbox.disconnected,
            on_refused_as_removed=inbox.refused_as_removed,
            network=cluster.network.host(self.host),
            random=generator,
        )
        self.node = Node(
            options,
            self.storage,
            recovered,
            self.machine,
            generator,
            runtime,
            transport=self.transport,
            inbox=inbox,
            wake=turns.wake,
            log=self._say,
        )
        self.stopped = trio.Event()
        self.ended_by = None
        try:
            with trio.CancelScope() as self.scope:
                self.running = True
                async with trio.open_nursery() as nursery:
                    await nursery.start(run_node, self.node, self.transport)
                    nursery.start_soon(turns.run, self._turn, self.node.deadline_us)
                    task_status.started()
        except* (SimulatedCrash, Exception) as error:
            if self.scope.cancel_called and error.split(SimulatedCrash)[1] is not None:
                raise
            self.ended_by = error
        finally:
            self.running = False
            self.stopped.set()
            cluster.something_happened()

    @property
    def waiting_bytes(self) -> int | None:
        return len(self.gathered[0].payload) if self.gathered else None

    def next_batch(self) -> Submission:
        return self.gathered.pop(0)

    def _turn(self) -> None:
        self.turns += 1
        self.node.turn(self)
        self.cluster.something_happened()

    def _say(self, event: str, **details: object) -> None:
        if event == "leader":
            self.leaders.append((self.node.raft.leader_id, self.node.raft.current_term))
        self.said.append((event, details))
        self.cluster.something_happened()

    async def cancel(self) -> None:
        """End the node's tasks without closing its storage."""
        self.scope.cancel()
        await self.stopped.wait()

    async def kill(self) -> None:
        """End the server like SIGKILL. Everything that was written stays, flushed or not."""
        await self.cancel()
        self.disk.process_killed()

    async def cut_power(self) -> None:
        """End the server like a power failure. Some or all of the data that wasn't flushed is lost."""
        await self.cancel()
        self.disk.power_cut(self.cluster.dice)

    async def stop(self, hand_over_seconds: float = 1.0) -> None:
        """Stop the server cleanly."""
        await self.node.hand_over(hand_over_seconds)
        await self.cancel()
        self.storage.close()

    async def start(self, *, after_failure: bool = False) -> None:
        """Start the server. Raise the error that ended the last run unless ``after_failure`` is true."""
        if self.ended_by is not None and not after_failure:
            raise self.ended_by
        await self.cluster.nursery.start(self.run)

    def submit(self, payload: bytes, lane: Lane = Lane.SMALL, *, when_asked: bool = False) -> Pending:
        """Submit a batch, at once or when the node asks for it."""
        cluster = self.cluster
        pending = Pending(payload, self, self.boots, cluster.next_event())

        def done(results: int) -> None:
            assert pending.ended is None, "the result came twice"
            pending.results = results
            pending.ended = cluster.next_event()
            cluster.something_happened()

        pending.submission = Submission(payload, done, lane)
        if when_asked:
            self.gathered.append(pending.submission)
            self.node.wake()
        else:
            self.node.submit(pending.submission)
        cluster.history.append(pending)
        return pending

    async def append(self, *payloads: bytes) -> list[int]:
        """Submit batches at the same time, and wait for their results."""
        pending = [self.submit(payload) for payload in payloads]
        await self.cluster.until(lambda: all(each.ended is not None for each in pending))
        return [each.results for each in pending if each.results is not None]

    def begin_read(self) -> list[Read]:
        """Start to read the list. The result is added to the returned list later."""
        answer: list[Read] = []
        begun = self.cluster.next_event()

        def passed() -> None:
            read = Read(self.server_id, begun, self.cluster.next_event(), tuple(self.items))
            answer.append(read)
            self.cluster.reads.append(read)
            self.cluster.something_happened()

        self.node.read_barrier(passed)
        return answer

    async def read(self) -> tuple[bytes, ...]:
        """Read the list."""
        answer = self.begin_read()
        await self.cluster.until(lambda: bool(answer))
        return answer[0].items


@attrs.define(slots=True, eq=False, repr=False)
class NodeCluster:
    """The servers, their network, and everything that was submitted and read."""

    nursery: trio.Nursery
    size: int = 5
    seed: int = 0
    snapshot_log_bytes: int = 64 << 20
    in_place_bytes_max: int = 1 << 20
    scrub_period_us: int = attrs.fields(NodeOptions).scrub_period_us.default
    raft: Options = attrs.Factory(Options)
    founders: Sequence[int] = ()
    """The first members; by default all servers."""
    cluster_id: int = 0
    """What servers know when they start."""
    network: MemoryNetwork = attrs.field(init=False)
    dice: Random = attrs.field(init=False)
    addresses: dict[int, Address] = attrs.field(init=False)
    servers: dict[int, Server] = attrs.field(init=False)
    history: list[Pending] = attrs.Factory(list)
    reads: list[Read] = attrs.Factory(list)
    _happened: trio.lowlevel.ParkingLot = attrs.Factory(trio.lowlevel.ParkingLot)
    _events: int = 0
    _born_us: int = attrs.Factory(monotonic_us)

    def __attrs_post_init__(self) -> None:
        self.network = MemoryNetwork(Random(self.seed))
        self.network.set_delay(*LATENCY_US)
        self.dice = Random(f"dice {self.seed}")
        self.addresses = {server_id: Address(str(server_id), 9000) for server_id in range(1, self.size + 1)}
        self.founders = self.founders or tuple(self.addresses)
        self.servers = {
            server_id: Server(server_id, self, SimulatedDisk(1000 * self.seed + server_id))
            for server_id in self.addresses
        }

    def configuration_of(self, voters: Iterable[int]) -> Configuration:
        """Return a configuration with the servers' addresses."""
        voters = frozenset(voters)
        return Configuration(
            voters, addresses={voter: json.dumps({"peer": str(self.addresses[voter])}) for voter in voters}
        )

    @property
    def configuration(self) -> Configuration:
        """The first members."""
        return self.configuration_of(self.founders)

    async def change_members(self, *voters: int) -> None:
        """Change the members, and wait until that is complete."""
        target = self.configuration_of(voters)
        await self.until(lambda: self.leader is not None and self.leader.node.change_members(target) is None)
        await self.until(
            lambda: (
                self.leader is not None
                and self.leader.node.raft.configuration == target
                and self.leader.node.replica.members == target
            )
        )

    # Events

    def next_event(self) -> int:
        """Return the number of a new event. Everything runs in one thread, so all events have an order."""
        self._events += 1
        return self._events

    def something_happened(self) -> None:
        self._happened.unpark_all()

    async def until(self, condition: Callable[[], T | None]) -> T:
        """Wait until the condition returns something true, and return that."""
        with trio.fail_after(PATIENCE_SECONDS):
            while not (met := condition()):
                # Some changes, such as a flag in a message, are not announced. So look again after a while.
                with trio.move_on_after(LOOK_AGAIN_SECONDS):
                    await self._happened.park()
        return met

    # The servers

    @property
    def running(self) -> list[Server]:
        return [server for server in self.servers.values() if server.running]

    @property
    def leader(self) -> Server | None:
        """The running leader with the latest term."""
        leaders = [server for server in self.running if server.is_leader]
        return max(leaders, key=lambda server: server.node.raft.current_term, default=None)

    async def start(self, server_ids: Iterable[int] | None = None) -> None:
        """Start these servers, by default all."""
        for server_id in server_ids if server_ids is not None else self.servers:
            await self.servers[server_id].start()

    async def wait_leader(self, among: Iterable[Server] | None = None) -> Server:
        """Wait until these servers, by default all that run, follow one of them, and return it."""
        servers = list(among) if among is not None else self.running

        def agreed() -> Server | None:
            followed = {(server.node.raft.leader_id, server.node.raft.current_term) for server in servers}
            (leader_id, _), *others = followed
            leader = self.servers[leader_id] if leader_id is not None and not others else None
            return leader if leader is not None and leader.is_leader and leader in servers else None

        return await self.until(agreed)

    def others(self, *but: Server) -> list[Server]:
        """Return the other running servers."""
        return [server for server in self.running if server not in but]

    def partition(self, *groups: Iterable[Server]) -> None:
        """Let servers reach only those in their own group."""
        self.network.partition(*({server.host for server in group} for group in groups))

    def cut_off(self, server: Server) -> None:
        """Disconnect a server from all others."""
        self.partition([server], [other for other in self.servers.values() if other is not server])

    def break_links(self, *servers: Server) -> None:
        """Reset the connections of these servers, by default of all. Messages in transit are lost."""
        for server in servers or self.servers.values():
            for other in self.servers.values():
                if other is not server:
                    self.network.reset(server.host, other.host)

    def heal(self, *, broken: bool = False) -> None:
        """End all partitions. Delayed messages now arrive, unless the connections are ``broken``."""
        self.network.heal_all()
        if broken:
            self.break_links()

    async def all_answered(self, *at: Server) -> None:
        """Wait for the results of all batches submitted to these servers, by default to all, in their current runs."""
        servers = at or tuple(self.servers.values())
        await self.until(
            lambda: all(
                pending.ended is not None or pending.is_lost for pending in self.history if pending.server in servers
            )
        )

    # Checks

    async def settle(self, *also: bytes) -> None:
        """Wait until all running servers have applied the same log, which includes these items. Then call `check`."""
        await self.until(lambda: self._is_even(also))
        self.check()

    def _is_even(self, wanted: Iterable[bytes]) -> bool:
        running = self.running
        leader = self.leader
        if leader is None:
            return False
        index = leader.node.raft.log.last_index
        even = all(server.node.replica.applied_index == index for server in running)
        return even and set(wanted) <= set(leader.items)

    def check(self) -> None:
        """Check that the servers agree, that batches were applied once, and that reads were linearizable.

        Acknowledged batches and finished reads must have an order that goes with time (linearizability). In a list
        that only grows that is easy to see: nothing that was there when something ended may be missing in what
        began later.
        """
        assert not any(server.ended_by for server in self.running)
        age_us = monotonic_us() - self._born_us
        assert all(server.node.clock.now_us() <= age_us for server in self.running), "a cluster clock is early"
        longest = max((server.items for server in self.running), key=len)
        for server in self.running:
            assert server.items == longest[: len(server.items)]
        by_index: dict[int, Server] = {}
        for server in self.running:
            same = by_index.setdefault(server.node.replica.applied_index, server)
            assert same.machine.state == server.machine.state
            assert same.node.replica.clock_us == server.node.replica.clock_us
            assert same.node.replica.sessions == server.node.replica.sessions
        self._check_submissions(longest)
        self._check_reads(longest)

    def _check_submissions(self, items: list[bytes]) -> None:
        assert len(set(items)) == len(items), "something was applied twice"
        assert set(items) <= {_item(pending.payload) for pending in self.history}
        for pending in self.history:
            if pending.ended is not None and not pending.payload.startswith(b"in "):
                assert pending.results is not None
                assert items[pending.results - 1] == pending.payload

    def _check_reads(self, items: list[bytes]) -> None:
        lengths = [(read.begun, read.ended, len(read.items)) for read in self.reads]
        for read in self.reads:
            assert list(read.items) == items[: len(read.items)]
        appends = [
            (pending.begun, pending.ended, pending.results)
            for pending in self.history
            if pending.ended is not None and pending.results is not None and not pending.payload.startswith(b"in ")
        ]
        ended = sorted((end, length) for _, end, length in lengths + appends)
        begun = sorted(
            (begin, length, is_read) for ops, is_read in ((lengths, True), (appends, False)) for begin, _, length in ops
        )
        floor = 0
        position = 0
        for begin, length, is_read in begun:
            while position < len(ended) and ended[position][0] < begin:
                floor = max(floor, ended[position][1])
                position += 1
            assert length >= floor if is_read else length > floor, (
                "the result lacks something that was finished earlier"
            )


@asynccontextmanager
async def open_cluster(size: int = 5, *, start: bool = True, **options: Any) -> AsyncIterator[NodeCluster]:
    """Run a cluster in an ``async with`` block, which begins when there is a leader unless ``start`` is false."""
    # Trio runs ready tasks in random order. Only its private generator can make that order repeatable.
    _run._r.seed(options.get("seed", 0))  # noqa: SLF001
    async with trio.open_nursery() as nursery:
        cluster = NodeCluster(nursery, size, **options)
        if start:
            await cluster.start()
            await cluster.wait_leader([cluster.servers[founder] for founder in cluster.founders])
        yield cluster
        nursery.cancel_scope.cancel()


def _item(payload: bytes) -> bytes:
    return payload.split(b" ", 2)[2] if payload.startswith(b"in ") else payload


def numbered(count: int, name: bytes = b"item", first: int = 1) -> list[bytes]:
    """Return different payloads."""
    return [b"%b-%d" % (name, number) for number in range(first, first + count)]
