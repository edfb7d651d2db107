"""Executes a plan: starts each fault at its time, checks that it has an effect, and heals it.

Every fault is a task. Some faults can't affect the same server at once; for example, a paused server can't be
restarted. They form a group, in which later faults wait for the servers of earlier ones. Groups are independent, so a
server may be killed while it is cut off and its disk is slow.

Invariant: when `FaultInjector.run` returns, everything is healed and every server was started again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress

import attrs
import trio

from fileserver.local_cluster.processes import NotRunning
from lab.replies import Reply, ReplyBuffer
from lab.torture.clients import connect
from lab.torture.disks import SmallDisks
from lab.torture.injection.plan import Fault, FaultKind, Plan
from lab.torture.injection.schedule import Schedule
from lab.torture.network.networks import FaultyNetwork
from lab.torture.servers import Servers

EVIDENCE_SECONDS = 30.0
"""How long a fault may take to show an effect. Other faults may delay it."""
BACK_SECONDS = 60.0
"""How long a server may take to answer after it was started."""


class FaultFailed(Exception):
    """A fault had no effect, or couldn't be healed. The text says how that shows."""


@attrs.frozen(slots=True)
class FaultResult:
    """What became of one fault of the plan."""

    fault: Fault
    began_us: int
    """When it began, since the beginning of the run."""
    ended_us: int
    evidence: str
    """How the effect showed; if the fault failed, what was missing."""
    succeeded: bool

    def __str__(self) -> str:
        """Describe the result in one line."""
        times = f"{self.began_us / 1e6:.1f} to {self.ended_us / 1e6:.1f} s"
        return f"{self.fault}; {times}: {'' if self.succeeded else 'FAILED: '}{self.evidence}"


class Reservations:
    """The servers that the faults of one group are using. First come, first served."""

    def __init__(self, servers: Collection[int]) -> None:
        self._free = set(servers)
        self._first = trio.Lock()
        """Belongs to the fault that gets the next free servers. Trio's locks keep the order."""
        self._released = trio.Event()

    async def take(self, wanted: Callable[[], Awaitable[tuple[int, ...]]], count: int) -> tuple[int, ...]:
        """Wait until ``count`` servers are free, and reserve the first free ones in the order of ``wanted()``."""
        async with self._first:
            while len(self._free) < count:
                self._released = trio.Event()
                await self._released.wait()
            taken = tuple(server for server in await wanted() if server in self._free)[:count]
            self._free.difference_update(taken)
            return taken

    def give_back(self, servers: Collection[int]) -> None:
        """Release servers."""
        self._free.update(servers)
        self._released.set()


@attrs.define(slots=True, eq=False)
class Run:
    """The state of a run, on which faults work."""

    servers: Servers
    network: FaultyNetwork
    disks: SmallDisks | None
    started_at: float
    """By Trio's clock."""
    under_way: dict[int, Fault] = attrs.Factory(dict)
    """The current faults, by number."""
    fault_results: list[FaultResult] = attrs.Factory(list)

    def now_us(self) -> int:
        """Return the time since the beginning of the run."""
        return round((trio.current_time() - self.started_at) * 1e6)

    async def ask(self, server: int, request: bytes, seconds: float = 3.0) -> Reply:
        """Send a request, and return its reply, or an error if none comes in time."""
        stream = await connect(self.servers.config.server(server).client)
        replies = ReplyBuffer()
        if stream is not None:
            async with stream:
                with trio.move_on_after(seconds), suppress(trio.BrokenResourceError):
                    await stream.send_all(request + b"\r\n")
                    async for data in stream:
                        replies.feed(bytes(data))
                        if (reply := replies.next()) is not None:
                            return reply
        return Reply(b"ERR_INTERNAL no reply")

    async def until_back(self, server: int) -> None:
        """Wait until a server that was started answers.

        Raises:
            FaultFailed: it doesn't.
        """
        with trio.move_on_after(BACK_SECONDS):
            while not await self.servers.answers(server):
                if server not in self.servers.running:
                    raise FaultFailed(f"server {server} ended instead of coming back")
                await trio.sleep(0.1)
            return
        raise FaultFailed(f"server {server} doesn't answer {BACK_SECONDS:.0f} s after its start")


Injection = Callable[[Run, Fault, tuple[int, ...]], Awaitable[str]]
"""Causes a fault on these servers, heals it and returns the evidence. Raises FaultFailed."""

_LIFE = "life"
_GROUPS = {
    FaultKind.KILL: _LIFE,
    FaultKind.PAUSE: _LIFE,
    FaultKind.RESTART: _LIFE,
    FaultKind.CORRUPTION: _LIFE,
    FaultKind.DISK_FULL: _LIFE,
    FaultKind.CONTENT_ROT: _LIFE,
    FaultKind.BANDWIDTH: "bandwidth",
    FaultKind.CLOCK: "clock",
    FaultKind.SLOW_FLUSH: "flush",
}
"""Faults of the same group can't affect the same server at once. Faults without a group can always occur."""


class FaultInjector:
    """Executes one plan."""

    def __init__(self, run: Run, plan: Plan, injections: dict[FaultKind, Injection]) -> None:
        self._world = run
        self._plan = plan
        self._injections = injections
        self._reservations = {group: Reservations(plan.servers) for group in set(_GROUPS.values())}

    async def run(self, schedule: Schedule) -> None:
        """Start every fault at its time; return when all are healed."""
        async with trio.open_nursery() as nursery:
            for fault in self._plan.faults:
                await schedule.until(fault.at_us)
                nursery.start_soon(self._carry_out, fault)

    async def _carry_out(self, fault: Fault) -> None:
        run = self._world
        if not run.network.can_lose_packets:
            fault = attrs.evolve(fault, loss=0.0)
        succeeded = False
        began_us = run.now_us()
        try:
            servers = await self._servers_for(fault)
            began_us = run.now_us()
            with self._under_way(fault, servers):
                evidence = await self._injections[fault.kind](run, fault, servers)
            succeeded = True
        except (FaultFailed, NotRunning) as why:
            evidence = str(why)
        run.fault_results.append(FaultResult(fault, began_us, run.now_us(), evidence, succeeded))

    async def _servers_for(self, fault: Fault) -> tuple[int, ...]:
        """Return the servers that a fault affects, in its order. If its kind has a group, they are reserved."""

        async def order() -> tuple[int, ...]:
            return fault.targets(await self._world.servers.current_leader() if fault.leader_first else None)

        group = _GROUPS.get(fault.kind)
        if group is None:
            return await order()
        return await self._reservations[group].take(order, fault.count)

    @contextmanager
    def _under_way(self, fault: Fault, servers: tuple[int, ...]) -> Iterator[None]:
        """Show the fault during a ``with`` block, and release its servers afterwards."""
        self._world.under_way[fault.number] = fault
        try:
            yield
        finally:
            del self._world.under_way[fault.number]
            group = _GROUPS.get(fault.kind)
            if group is not None:
                self._reservations[group].give_back(servers)
