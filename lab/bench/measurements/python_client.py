"""Measures the Python clients: tasks that share an ``AsyncClient``, a blocking ``Client``, and a mirror."""

from __future__ import annotations

import os
import statistics
import time
import timeit
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Final

import anyio

from fileserver.client import AsyncClient, Client
from fileserver.config import Address
from lab.bench.measurements.rounds import MeasureOptions, fresh_cluster
from lab.bench.results import NO_LIMIT, GrowthResult

TASKS: Final = 64
SPEEDUP_MIN: Final = 5.0
MIRROR_COST_MAX: Final = 4.0
"""In lookups of a dict. A single call of a Python function takes about two."""
MIRRORED_FILES: Final = 100
CONTENT: Final = os.urandom(256)


def python_client(options: MeasureOptions) -> list[GrowthResult]:
    """Compare the clients in turns, through the leader of one cluster."""
    write_rates, write_us, read_us, mirror_ns, dict_ns = (list[float]() for _ in range(5))
    async_rates: dict[str, list[float]] = {"trio": [], "asyncio": []}
    with fresh_cluster(options.servers) as cluster, ExitStack() as stack:
        leader = cluster.leader_address()
        client = stack.enter_context(Client(leader))
        for number in range(MIRRORED_FILES):
            client.write(f"mirrored/{number}", CONTENT)
        for number in range(1, options.rounds + 1):
            options.tell(f"round {number} of {options.rounds}: the Python clients")
            rate, cpu_us = _repeat(lambda: client.write("blocking", CONTENT), options.seconds)
            write_rates.append(rate)
            write_us.append(cpu_us)
            read_us.append(_repeat(lambda: client.read("blocking"), options.seconds)[1])
            for backend, rates in async_rates.items():
                rates.append(anyio.run(_write_in_tasks, leader, options.seconds, backend=backend))
            with client.mirror("mirrored/") as mirror:
                mirror_ns.append(_lookup_ns(mirror))
                dict_ns.append(_lookup_ns(dict(mirror)))
    median = statistics.median
    rows = []
    for backend, rates in async_rates.items():
        speedup = _median_ratio(rates, write_rates)
        what = f"writes of {TASKS} tasks on one AsyncClient under {backend}, compared with one blocking Client"
        value = f"{speedup:.1f} times ({median(rates):,.0f} and {median(write_rates):,.0f} op/s)"
        rows.append(_row(what, value, f"at least {SPEEDUP_MIN:g} times", speedup >= SPEEDUP_MIN))
    value = f"{median(write_us):.0f} us per write, {median(read_us):.0f} us per read"
    rows.append(_row("CPU time of a blocking Client", value, NO_LIMIT, is_ok=True))
    cost = _median_ratio(mirror_ns, dict_ns)
    what = "time of a lookup in a mirror, compared with a dict"
    value = f"{cost:.1f} times ({median(mirror_ns):.0f} and {median(dict_ns):.0f} ns)"
    return [*rows, _row(what, value, f"{MIRROR_COST_MAX:g} times", cost <= MIRROR_COST_MAX)]


def _row(what: str, value: str, limit: str, is_ok: bool) -> GrowthResult:
    return GrowthResult(name="python-client", what=what, value=value, limit=limit, is_ok=is_ok)


def _median_ratio(dividends: list[float], divisors: list[float]) -> float:
    return statistics.median(dividend / divisor for dividend, divisor in zip(dividends, divisors, strict=True))


def _repeat(request: Callable[[], object], seconds: float) -> tuple[float, float]:
    """Return the requests per second, and this process's CPU time per request in microseconds."""
    count = 0
    started_at = time.monotonic()
    cpu_before = time.process_time()
    while not count or time.monotonic() < started_at + seconds:
        request()
        count += 1
    return count / (time.monotonic() - started_at), (time.process_time() - cpu_before) * 1e6 / count


async def _write_in_tasks(server: Address, seconds: float) -> float:
    """Return the writes per second of all tasks together."""
    count = 0

    async def write(name: str, until: float) -> None:
        nonlocal count
        while not count or time.monotonic() < until:
            await client.write(name, CONTENT)
            count += 1

    async with AsyncClient(server) as client:
        started_at = time.monotonic()
        async with anyio.create_task_group() as tasks:
            for number in range(TASKS):
                tasks.start_soon(write, f"task/{number}", started_at + seconds)
        return count / (time.monotonic() - started_at)


def _lookup_ns(files: Mapping[str, object]) -> float:
    """Return the time of one lookup, from the least disturbed of several runs."""
    lookups = 100_000
    timer = timeit.Timer("files[name]", globals={"files": files, "name": next(iter(files))})
    return min(timer.repeat(5, lookups)) * 1e9 / lookups
