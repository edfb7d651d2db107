"""Measures how long no client can write when the leader is killed.

Two writers for each server write all the time. The leader is killed. What counts is the time from the signal to the
first acknowledgement of a write that was sent afterwards, through another server. Then the dead server is started
again, and the next round begins when all servers agree on a leader.

At the end, the last acknowledged write of every writer must still be there.
"""

from __future__ import annotations

import math
import signal
from collections.abc import Callable, Sequence

import attrs
import trio

from fileserver.config import Address
from fileserver.local_cluster.launcher import READY_SECONDS, NotReady
from lab.bench.load.figures import nearest_rank
from lab.linearizability.history import Found, Read, Write, Written, digest_of
from lab.torture.clients import Client, Connection, Record, connect
from lab.torture.environment import Environment
from lab.torture.servers import Servers

FIRST_WRITE_SECONDS = 60.0
SETTLE_SECONDS = 0.2
"""How long clients write before each kill."""
WRITERS_A_SERVER = 2
PAUSE_SECONDS = 0.002
"""The pause between two writes of a writer, so that they don't slow the election down."""


@attrs.frozen(slots=True)
class Failovers:
    """The result of the measurement."""

    times_us: Sequence[int]
    """The time from each kill to the first acknowledged write."""
    unknown: int
    """The number of writes whose outcome is unknown."""
    lost: int
    """The number of writers whose last acknowledged write has disappeared."""

    def percentile_us(self, percent: float) -> int:
        """Return the shortest time that ``percent`` of the times don't exceed."""
        return nearest_rank(sorted(self.times_us), percent)


@attrs.define(slots=True, eq=False)
class _Round:
    """The current round."""

    killed_at: float = math.inf
    victim: int = 0
    first: trio.Event = attrs.Factory(trio.Event)
    first_at: float = math.inf


async def measure_failovers(environment: Environment, times: int, tell: Callable[[int, int], None]) -> Failovers:
    """Kill the leader ``times`` times.

    Args:
        environment: where to run the servers; nothing runs there yet.
        times: how often.
        tell: called with the number of failovers so far and the last one's time in microseconds.

    Raises:
        NotReady: the cluster doesn't start, or doesn't recover.
    """
    servers = environment.servers
    record = Record()
    writers = [
        _Writer(record, server, servers.config.server(server).client, number)
        for number, server in enumerate(servers.ids * WRITERS_A_SERVER)
    ]
    measured: list[int] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(environment.network.run)
        try:
            servers.launch(*servers.ids)
            await servers.until_agreed(READY_SECONDS)
            async with trio.open_nursery() as working:
                for writer in writers:
                    working.start_soon(writer.work)
                for done in range(1, times + 1):
                    measured.append(await _once(servers, writers))
                    tell(done, measured[-1])
                for writer in writers:
                    writer.is_over = True
            lost = await _count_lost(servers, writers, record)
        finally:
            servers.close()
        nursery.cancel_scope.cancel()
    return Failovers(measured, record.unknown, lost)


async def _once(servers: Servers, writers: Sequence[_Writer]) -> int:
    """Kill the leader, and wait until the cluster has recovered; return the time without writes in microseconds."""
    await trio.sleep(SETTLE_SECONDS)
    leader = await servers.current_leader()
    if leader is None:
        raise NotReady("there is no leader, although all servers run")
    this_round = _Round(victim=leader)
    for writer in writers:
        writer.round = this_round
    this_round.killed_at = trio.current_time()
    await servers.end((leader,), signal.SIGKILL)
    with trio.move_on_after(FIRST_WRITE_SECONDS):
        await this_round.first.wait()
    servers.launch(leader)
    await servers.until_agreed(READY_SECONDS, is_busy=True)
    if not this_round.first.is_set():
        raise NotReady(f"no write was acknowledged within {FIRST_WRITE_SECONDS:.0f} s")
    return round((this_round.first_at - this_round.killed_at) * 1e6)


class _Writer:
    """Writes to a file of its own through one server, all the time."""

    def __init__(self, record: Record, server: int, address: Address, number: int) -> None:
        self.is_over = False
        self.round = _Round()
        self.file = f"failover/{number}"
        self.acknowledged: bytes | None = None
        self._server = server
        self._address = address
        self._client = Client(record, [address], 0)

    async def work(self) -> None:
        """Write until ``is_over``."""
        number = 0
        while not self.is_over:
            stream = await connect(self._address)
            if stream is None:
                await trio.sleep(0.02)
                continue
            async with stream:
                connection = Connection(stream)
                while not self.is_over:
                    number += 1
                    if not await self._write(connection, b"%d" % number):
                        break
                    await trio.sleep(PAUSE_SECONDS)

    async def _write(self, connection: Connection, content: bytes) -> bool:
        this_round = self.round
        sent_at = trio.current_time()
        operation = await self._client.perform(connection, self.file, Write(content))
        if not isinstance(operation.outcome, Written):
            self.acknowledged = None  # This write may or may not be made.
            return False
        self.acknowledged = content
        if sent_at > this_round.killed_at and self._server != this_round.victim and not this_round.first.is_set():
            this_round.first_at = trio.current_time()
            this_round.first.set()
        return True


async def _count_lost(servers: Servers, writers: Sequence[_Writer], record: Record) -> int:
    """Return the number of writers whose last acknowledged write has disappeared."""
    address = servers.config.server(servers.ids[0]).client
    client = Client(record, [address], 0)
    stream = await connect(address)
    if stream is None:
        raise NotReady(f"the server at {address} doesn't accept a connection at the end")
    lost = 0
    async with stream:
        connection = Connection(stream)
        for writer in writers:
            if writer.acknowledged is not None:
                outcome = (await client.perform(connection, writer.file, Read())).outcome
                lost += not isinstance(outcome, Found) or outcome.digest != digest_of(writer.acknowledged)
    return lost
