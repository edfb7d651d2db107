"""Requests take the fewest round trips while servers mostly wait, and share rounds when they are saturated."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

from raftnode.network import codec
from raftnode.network.transport import Transport
from raftnode.node.trio_runtime import monotonic_us
from raftnode.pacing import MEMORY_US
from statemachine.interface.messages import AppendEntries, ReadIndex, ReadIndexResult
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, open_cluster, run_inline

TRIP_US = 10_000
REQUESTS = 20
REQUESTS_PER_TRIP = 7
Request = Callable[[Server], Awaitable[object]]


async def write(server: Server) -> None:
    await server.append(b"%d" % server.cluster.next_event())


async def read(server: Server) -> None:
    await server.read()


async def spread_out(cluster: NodeCluster, trip_us: int = TRIP_US, load: float = 0.0) -> Server:
    """Set the round-trip time and the load of all servers, and return the leader."""
    cluster.network.set_delay(trip_us // 2, trip_us // 2)
    for server in cluster.running:
        server.load = load
        await write(server)
    await trio.sleep(0.2)
    await cluster.settle()
    return await cluster.wait_leader()


async def measure(server: Server, request: Request, trip_us: int = TRIP_US) -> dict[int, float]:
    """Send requests at a steady rate. For each time at which some were answered, return the most round trips taken."""
    trips: dict[int, float] = {}

    async def timed() -> None:
        begun_us = monotonic_us()
        await request(server)
        ended_us = monotonic_us()
        trips[ended_us] = max(trips.get(ended_us, 0), (ended_us - begun_us) / trip_us)

    async with trio.open_nursery() as nursery:
        for _ in range(REQUESTS):
            nursery.start_soon(timed)
            await trio.sleep(trip_us / REQUESTS_PER_TRIP / 1e6)
    await server.cluster.settle()
    return trips


@pytest.mark.parametrize("trip_us", [400, 30_000])
@pytest.mark.parametrize("kind", [write, read])
async def test_a_request_to_the_leader_takes_one_round_trip_at_any_distance(
    autojump_clock: MockClock, kind: Request, trip_us: int
) -> None:
    async with open_cluster(3) as cluster:
        leader = await spread_out(cluster, trip_us, load=0.1)
        trips = await measure(leader, kind, trip_us)
        assert max(trips.values()) == pytest.approx(1, abs=0.02)


@pytest.mark.parametrize("kind", [write, read])
async def test_a_request_to_a_follower_takes_two_round_trips(autojump_clock: MockClock, kind: Request) -> None:
    async with open_cluster(5) as cluster:
        leader = await spread_out(cluster)
        trips = await measure(cluster.others(leader)[0], kind)
        assert max(trips.values()) == pytest.approx(2, abs=0.02)


@pytest.mark.parametrize("kind", [write, read])
async def test_a_saturated_leader_has_one_round_in_flight_until_the_load_ends(
    autojump_clock: MockClock, kind: Request
) -> None:
    async with open_cluster(3) as cluster:
        leader = await spread_out(cluster, load=1.0)
        rounds = await measure(leader, kind)
        assert len(rounds) <= REQUESTS // REQUESTS_PER_TRIP + 2

        leader.load = 0.0
        await trio.sleep(MEMORY_US / 1e6)
        rounds = await measure(leader, kind)
        assert len(rounds) == REQUESTS


@pytest.mark.parametrize(("flush_us", "uses_thread"), [(200, False), (2_000, True)])
async def test_a_long_flush_does_not_block_a_leader_that_has_an_earlier_round_in_flight(
    autojump_clock: MockClock, flush_us: int, uses_thread: bool
) -> None:
    calls = []

    async def in_thread(*call):
        calls.append(call)
        return await run_inline(*call)

    async with open_cluster(3, start=False) as cluster:
        for server in cluster.servers.values():
            server.run_blocking = in_thread
        await cluster.start()
        leader = await spread_out(cluster)
        leader.node.disk_speed.average_us = flush_us
        calls.clear()
        leader.submit(b"first")
        await trio.sleep(0.001)
        assert not calls
        await leader.append(b"second")
        assert bool(calls) == uses_thread


async def test_overlapping_barriers_do_not_set_the_cluster_clock_back(autojump_clock: MockClock) -> None:
    """An answer that was paired with a later question would make the follower's clock seem fast."""
    async with open_cluster(3) as cluster:
        leader = await spread_out(cluster)

        async def read_and_compare_clocks(server: Server) -> None:
            lag_before_us = leader.node.clock.now_us() - server.node.clock.now_us()
            await server.read()
            lag_us = leader.node.clock.now_us() - server.node.clock.now_us()
            assert 0 <= lag_us <= lag_before_us + TRIP_US // 10

        await measure(cluster.others(leader)[0], read_and_compare_clocks)


async def test_the_answer_of_a_former_leader_does_not_correct_its_successors_time(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The answer and the successor's first entry arrive in the same turn."""
    async with open_cluster(3) as cluster:
        leader = await spread_out(cluster)
        follower, successor = cluster.others(leader)
        sent = []
        monkeypatch.setattr(Transport, "send", lambda _self, _to, data, **_: sent.append(codec.decode(data).message))
        follower.begin_read()
        await trio.sleep(0.001)
        [question] = [message for message in sent if isinstance(message, ReadIndex)]

        term = question.term
        index = follower.node.raft.log.last_index
        old_time_us = leader.node.clock.now_us()
        new_time_us = old_time_us + 5_000_000
        answer = ReadIndexResult(term, question.barrier, index)
        first_entry = AppendEntries(term + 1, successor.server_id, index, term, term + 1, (b"",), index, 1)
        follower.node.inbox.deliver(leader.server_id, [codec.encode(answer, old_time_us, 0)])
        follower.node.inbox.deliver(successor.server_id, [codec.encode(first_entry, new_time_us, 0)])
        await trio.sleep(0.001)
        assert follower.node.clock.now_us() >= new_time_us
