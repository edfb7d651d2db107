"""What requests cost, counted at interfaces: messages, flushes, log entries, turns and system calls.

The counts don't depend on the machine, and refactoring doesn't change them. A lost batch does, or a message or flush
that nobody needs. The servers are simulated, with a calm network, fast disks and no faults; system calls are counted on
one real server.
"""

from __future__ import annotations

import os
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any

import pytest
import trio

from fileserver.model.commands import Write
from fileserver.server.alone import serve_alone
from lab.simulation.checks.requests import Request
from lab.simulation.cluster.disks import TimedDisk
from lab.simulation.cluster.network import LinkQuality
from lab.simulation.cluster.runtime import SimulatedRuntime
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_disk import Survival
from lab.simulation.cluster.tcp import Channel
from lab.simulation.options import Load, RunOptions
from lab.simulation.simulation import Simulation
from raftnode.eventloop import loop as event_loop
from raftnode.eventloop.polling import make_poller
from raftnode.network.codec import decode
from raftnode.network.proposals import Proposals
from statemachine.interface.options import Options

SERVERS = 5
SECOND_US = 1_000_000
HEARTBEAT_US = 60_000
NO_CLIENTS = Load(
    clients=0, think_us=1, patience_us=1, files=1, weights=(1, 1, 1, 1, 1, 1, 1), expires=0.0, pipelined=0.0, big=0.0
)

Counts = Counter[str]


class CountingDisk(TimedDisk):
    """Counts flushes."""

    def __init__(self, seed: int, counts: Counts) -> None:
        super().__init__(seed)
        self._counts = counts

    def write(self, handle: int, buffers: Sequence[Any], offset: int, *, flush: bool) -> int:
        self._counts["flushes"] += flush
        return super().write(handle, buffers, offset, flush=flush)

    def flush(self, handle: int) -> None:
        self._counts["flushes"] += 1
        super().flush(handle)


class CountingServer(SimulatedServer):
    """Counts what all servers of its simulation do."""

    counts: Counts
    is_saturated: bool
    """Simulated requests take no CPU time, so a test of heavy load has to declare it."""

    def make_disk(self, seed: int) -> TimedDisk:
        return CountingDisk(seed, self.counts)

    def make_runtime(self) -> SimulatedRuntime:
        runtime = super().make_runtime()
        if self.is_saturated:
            runtime.busy_us = runtime.now_us
        return runtime

    def transmit(self, to: int, message: bytes, channel: Channel) -> None:
        self.counts["messages"] += 1
        self.counts["forwarded"] += isinstance(decode(message).message, Proposals)
        super().transmit(to, message, channel)

    def _turn(self) -> None:
        self.counts["turns"] += 1
        super()._turn()


class CountingSimulation(Simulation):
    """Five servers without faults, one of which leads."""

    def __init__(self, heartbeat_us: int, *, saturated: bool = False, delay_us: int = 200) -> None:
        self.counts = Counts()
        options = RunOptions(
            servers=SERVERS,
            raft=Options(
                heartbeat_us=heartbeat_us,
                election_timeout_us_min=5 * heartbeat_us,
                election_timeout_us_max=10 * heartbeat_us,
            ),
            snapshot_log_bytes=64 << 20,
            request_timeout_us=15 * SECOND_US,
            link_quality=LinkQuality(delay_us_min=delay_us, delay_us_max=delay_us + 1),
            faults=(),
            pause_between_faults_us=1,
            notices_crashes=1.0,
            survivals=(Survival.NOTHING,),
        )

        class Server(CountingServer):
            counts = self.counts
            is_saturated = saturated

        super().__init__(1, options, NO_CLIENTS, server_class=Server)
        self.start()
        self.loop.run_until(30 * heartbeat_us)
        (self.leader,) = (server for server in self.servers.values() if server.is_leader)
        self.follower = next(server for server in self.servers.values() if not server.is_leader)
        self._random = Random(1)
        self._written = 0

    def cost_of(
        self, request: Callable[[int], bytes], server: SimulatedServer, clients: int, each: int = 1, think_us: int = 0
    ) -> Counts:
        """Return what all servers do until clients have sent ``each`` requests, one by one, and got all replies.

        A client sends its next request up to ``think_us`` after the last reply.
        """
        self.counts.clear()
        last_index = self.last_index
        left = clients * each

        def ask(client: int, number: int) -> None:
            server.receive_from_client(connections[client], request(client))
            remaining[client] = number - 1

        def answered(client: int, reply: bytes) -> None:
            nonlocal left
            assert reply.startswith((b"OK ", b"CONTENTS ")), reply
            left -= 1
            if remaining[client]:
                pause_us = self._random.randint(0, think_us)
                server.at(self.loop.now_us + pause_us, partial(ask, client, remaining[client]))

        connections = [server.connect(partial(answered, client)) for client in range(clients)]
        remaining = dict.fromkeys(range(clients), each)
        for client in range(clients):
            server.soon(partial(ask, client, each))
        assert self.loop.run_while(lambda: left > 0, self.loop.now_us + 10 * SECOND_US)
        self.counts["entries"] = self.last_index - last_index
        return self.counts.copy()

    @property
    def last_index(self) -> int:
        """The number of entries that the leader's log has had."""
        return self.leader.node.raft.log.last_index

    def write(self, client: int, size_bytes: int = 64) -> bytes:
        """Return a request to write a new content to a file of this client's own."""
        self._written += 1
        name, content = b"file-%d" % client, b"%0*d" % (size_bytes, self._written)
        # The checkers of the simulation have to know of every write.
        request = Request(client, Write(name, content), self.loop.now_us, 0)
        self.environment.asks(request, self.leader.server_id)
        return b"write %b %d\r\n%b\r\n" % (name, len(content), content)


def read(client: int) -> bytes:
    """Return a request to read that file."""
    return b"read file-%d\r\n" % client


def quiet_cluster(*, saturated: bool) -> CountingSimulation:
    """Return a cluster whose heartbeats are too rare to be among the messages of a request."""
    cluster = CountingSimulation(heartbeat_us=10 * SECOND_US, saturated=saturated)
    cluster.cost_of(cluster.write, cluster.leader, clients=64)
    return cluster


@pytest.fixture(params=[False, True], ids=["idle", "saturated"])
def cluster(request: pytest.FixtureRequest) -> CountingSimulation:
    return quiet_cluster(saturated=request.param)


@pytest.mark.parametrize("clients", [1, 64])
def test_writes_that_arrive_together_share_messages_and_flushes(cluster: CountingSimulation, clients: int) -> None:
    """Whether one client writes or 64 do."""
    cost = cluster.cost_of(cluster.write, cluster.leader, clients)
    assert cost["entries"] == 1, "all writes form one batch"
    assert cost["messages"] <= 8, "the leader sends the batch to four followers, and each answers"
    assert cost["flushes"] <= 5, "each server saves the batch once"
    assert cost["turns"] <= 12, "the leader proposes and hears four answers; each follower saves and answers"


@pytest.mark.parametrize("clients", [1, 64])
def test_a_write_through_a_follower_takes_two_more_messages(cluster: CountingSimulation, clients: int) -> None:
    cost = cluster.cost_of(cluster.write, cluster.follower, clients)
    assert cost["entries"] == 1
    assert cost["messages"] <= 10, "as above, and: the proposal, and the news that it is committed"
    assert cost["flushes"] <= 5
    assert cost["turns"] <= 13


@pytest.mark.parametrize("clients", [1, 64])
def test_reads_that_arrive_together_share_one_round(cluster: CountingSimulation, clients: int) -> None:
    at_leader = cluster.cost_of(read, cluster.leader, clients)
    assert at_leader["messages"] <= 8, "four followers confirm that the leader still leads"
    at_follower = cluster.cost_of(read, cluster.follower, clients)
    assert at_follower["messages"] <= 10, "and the leader is asked, and replies"
    assert at_leader["flushes"] == at_follower["flushes"] == 0, "nothing changes"


def test_writes_that_keep_coming_share_messages_and_flushes() -> None:
    """64 clients send 20 writes each, and so at different moments: they wait for the batch that is under way."""
    cluster = quiet_cluster(saturated=True)
    for server in (cluster.leader, cluster.follower):
        cost = cluster.cost_of(cluster.write, server, clients=64, each=20, think_us=1_000)
        assert cost["flushes"] <= 400, "16 writes or more share each flush of the five servers"
        assert cost["forwarded"] < 1_280, "a follower forwards the writes of a turn together"
        assert cost["messages"] - cost["forwarded"] <= 200, "six writes or more share each of Raft's messages"


def test_clients_that_return_at_once_stay_in_one_round() -> None:
    """If they split into two groups that take turns, there are 600 flushes."""
    cluster = quiet_cluster(saturated=True)
    for server in (cluster.leader, cluster.follower):
        cost = cluster.cost_of(cluster.write, server, clients=16, each=100, think_us=100)
        assert cost["flushes"] <= 525, "a majority, and now and then the others, flush once for a write of each client"


def test_a_lone_client_never_waits_for_others(cluster: CountingSimulation) -> None:
    """Even if the content is only a small part of what its change takes in the log."""

    def time_us(size_bytes: int) -> int:
        begun_us = cluster.loop.now_us
        cluster.cost_of(partial(cluster.write, size_bytes=size_bytes), cluster.leader, clients=1, each=100)
        return cluster.loop.now_us - begun_us

    assert time_us(8) < 1.1 * time_us(1000)


@pytest.mark.parametrize("delay_us", [200, 1_500, 3_000])
def test_only_a_majority_flushes_each_write_of_a_client_that_never_pauses(delay_us: int) -> None:
    """Even if it makes only a few hundred writes per second, and the leader's CPU is mostly idle."""
    cluster = CountingSimulation(HEARTBEAT_US, delay_us=delay_us)
    cluster.cost_of(cluster.write, cluster.leader, clients=1, each=50)
    cost = cluster.cost_of(cluster.write, cluster.leader, clients=1, each=50)
    assert cost["flushes"] <= 170, "three servers flush each write, and two flush once per heartbeat"


def test_an_idle_cluster_sends_heartbeats_and_flushes_nothing() -> None:
    cluster = CountingSimulation(HEARTBEAT_US)
    cluster.counts.clear()
    cluster.loop.run_until(cluster.loop.now_us + 60 * SECOND_US)
    heartbeats = 60 * SECOND_US // HEARTBEAT_US
    assert cluster.counts["messages"] <= 8 * (heartbeats + 1), "each goes to four followers, and they answer"
    assert cluster.counts["turns"] <= 9 * (heartbeats + 1), "one to send it, and one for each message"
    assert cluster.counts["flushes"] == 0


# ------------------------------------------------------------------------------------------ system calls


class CountingPoller:
    """A poller that counts how often it is asked."""

    def __init__(self, counts: Counts) -> None:
        self._poller = make_poller()
        self._counts = counts

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def poll(self, timeout: float, maxevents: int, /) -> list[tuple[int, int]]:
        self._counts["poll"] += 1
        return self._poller.poll(timeout, maxevents)


async def test_each_request_takes_one_call_to_receive_and_one_to_reply(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requests of 64 clients that are there when the server looks; they share the looking."""
    counts = Counts()
    for name in ("recv", "recv_into", "send", "sendmsg"):

        def call(self: socket.socket, *arguments: Any, name: str = name) -> Any:
            counts[name.partition("_")[0].removesuffix("msg")] += 1
            return getattr(super(socket.socket, self), name)(*arguments)

        monkeypatch.setattr(socket.socket, name, call, raising=False)
    monkeypatch.setattr(event_loop, "make_poller", partial(CountingPoller, counts))
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(64)]
    try:
        for _ in range(3):  # The server accepts the clients in the first round.
            counts.clear()
            for client in clients:
                os.write(client.fileno(), b"write file 1\r\nx\r\n")
            for client in clients:
                await trio.lowlevel.wait_readable(client)
                assert os.read(client.fileno(), 100).startswith(b"OK ")
    finally:
        for client in clients:
            client.close()
        nursery.cancel_scope.cancel()
    assert counts["recv"] == counts["send"] == 64
    assert counts["poll"] <= 4
