"""Measures latency with network delay between the servers. Clients reach their server without delay."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import permutations
from pathlib import Path
from random import Random
from typing import Final

import attrs
import trio

from lab.bench.load import generator
from lab.bench.load.load import Load, Request, prepared
from lab.bench.load.outcome import Outcome
from lab.bench.results import TextTable
from lab.sites import Sites
from lab.torture.network.impairments import Impairment
from lab.torture.network.proxy_network import ProxyNetwork
from lab.torture.servers import Servers

_ROUND_TRIPS_US: Final = {
    "loopback": 0,
    **{sites.value: sites.round_trip_us for sites in (Sites.ZONES, Sites.CITIES, Sites.REGIONS)},
}
_RATE: Final = 200
"""Requests per second: enough for them to overlap, and too few to saturate the proxies."""
_WRITES: Final = Load(servers=(), files=100)
_READS: Final = attrs.evolve(_WRITES, read_percent=100)
_HEADER: Final = ("sites", "request", "round trip", "alone, p50", f"{_RATE}/s, p50", f"{_RATE}/s, p99")


class RequestsFailed(Exception):
    """Requests have failed or avoided the delay, so the latencies would be misleading."""


class _PunctualNetwork(ProxyNetwork):
    """Trio rounds timeouts up to whole milliseconds, which could double the delay between zones."""

    async def _sleep_until(self, due_at: float) -> None:
        seconds = due_at - trio.current_time()
        if seconds > 0:
            await trio.to_thread.run_sync(time.sleep, seconds)


def measure_distance(directory: Path, count: int, seconds: float, tell: Callable[[str], None]) -> TextTable:
    """Run the benchmark on ``count`` servers in an empty directory. Raises RequestsFailed, NotReady and OSError."""
    requests = {"write": prepared(_WRITES), "read": prepared(_READS)}
    rows = []
    with distant_servers(count, directory) as (servers, set_round_trip_us):
        _check(generator.fill(_WRITES.at(servers.addresses)))
        for sites, round_trip_us in _ROUND_TRIPS_US.items():
            tell(f"measuring {sites}")
            set_round_trip_us(round_trip_us)
            for case, latencies_us in _measure_cases(servers, requests, seconds):
                if min(latencies_us) < round_trip_us:
                    raise RequestsFailed(f"a {case} was faster than a round trip, so it has bypassed the delay")
                cells = [f"{each / 1000:.1f}" for each in (round_trip_us, *latencies_us)]
                rows.append((sites, case, *cells))
    return TextTable(f"Latency in ms with {count} servers", _HEADER, tuple(rows), left=2)


@contextmanager
def distant_servers(count: int, directory: Path) -> Iterator[tuple[Servers, Callable[[int], None]]]:
    """Run a cluster, and yield it with a function that sets the round trip between its servers. Raises NotReady."""
    ids = range(1, count + 1)

    def set_round_trip_us(round_trip_us: int) -> None:
        delays = dict.fromkeys(permutations(ids, 2), Impairment(delay_us=round_trip_us // 2))
        trio.from_thread.run_sync(network.impose, 0, delays, trio_token=token)

    with (
        closing(_PunctualNetwork(ids, Random(0))) as network,
        _running(network) as token,
        closing(Servers(ids, directory, network, library=None, settings={})) as servers,
    ):
        servers.launch(*ids)
        servers.await_ready()
        yield servers, set_round_trip_us


@contextmanager
def _running(network: ProxyNetwork) -> Iterator[trio.lowlevel.TrioToken]:
    """Run the proxies in a thread during a ``with`` block, since the load generator blocks."""
    started: Future[trio.lowlevel.TrioToken] = Future()
    scope = trio.CancelScope()

    async def carry() -> None:
        started.set_result(trio.lowlevel.current_trio_token())
        with scope:
            await network.run()

    with ThreadPoolExecutor(1) as pool:
        carrying = pool.submit(trio.run, carry)
        try:
            yield started.result()
        finally:
            if not carrying.done():
                started.result().run_sync_soon(scope.cancel)
            carrying.result()


def _measure_cases(
    servers: Servers, requests: Mapping[str, list[Request]], seconds: float
) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield the name and the latencies of each kind of request, at the leader and at a follower."""
    leader = servers.leader_address()
    follower = next(address for address in servers.addresses if address != leader)
    for role, address in (("leader", leader), ("follower", follower)):
        load = Load(servers=(address,), warm_seconds=seconds / 5, seconds=seconds)
        for kind, repeated in requests.items():
            alone = _percentiles_us(attrs.evolve(load, clients=1), repeated)
            overlapping = _percentiles_us(attrs.evolve(load, rate=_RATE), repeated)
            yield f"{kind} at {role}", (alone[50], overlapping[50], overlapping[99])


def _percentiles_us(load: Load, requests: list[Request]) -> Mapping[float, int]:
    outcome = generator.run(load, requests=requests)
    _check(outcome)
    return outcome.figures().percentiles_us


def _check(outcome: Outcome) -> None:
    if outcome.errors:
        what, count = outcome.errors.most_common(1)[0]
        raise RequestsFailed(f"requests have failed: {count:,} x {what}")
    if not outcome.operations:
        raise RequestsFailed("no request was answered in time; raise --seconds")
