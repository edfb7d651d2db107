"""Measures one Redis server that flushes its log before it replies (``appendfsync always``), for comparison.

It replicates nothing. Redis's own redis-benchmark sends the loads of :mod:`fileserver.lab.bench.cases`.
"""

from __future__ import annotations

import csv
import resource
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from fileserver.config import Address
from fileserver.lab.bench.cases import CASES, Case, CaseResult, Measured
from fileserver.lab.bench.cpu import CpuMeter
from fileserver.lab.bench.load.load import Load
from fileserver.lab.bench.local import other_server, temporary_directory
from fileserver.local_cluster.launcher import NotReady

CASES_OF_REDIS: Final = tuple(case for case in CASES if not case.any_server and case.load.sample is None)
"""The cases that make sense with a single server."""
SERVER: Final = "redis-server"
BENCHMARK: Final = "redis-benchmark"
_TRIAL_REQUESTS: Final = 5_000
"""The number of requests that shows how many fill the time."""


def measure_redis(
    seconds: float, rounds: int, tell: Callable[[str], None], cases: Sequence[Case] = CASES_OF_REDIS
) -> list[CaseResult]:
    """Measure some rounds of each case. ``tell`` is called with a line about each.

    Raises:
        NotReady: Redis isn't installed, doesn't start, or fails a request.
    """
    results = []
    with _server() as (address, pid):
        for case in cases:
            tell(f"Redis: {case.name}")
            if case.load.read_percent:
                _run(address, case.load, "set", 5 * case.load.files)
            trial = _measure(address, pid, case.load, _TRIAL_REQUESTS)
            requests = max(int(trial.per_second * seconds), _TRIAL_REQUESTS)
            measured = tuple(_measure(address, pid, case.load, requests) for _ in range(rounds))
            results.append(CaseResult(case.name, measured))
    return results


@contextmanager
def _server() -> Iterator[tuple[Address, int]]:
    for program in (SERVER, BENCHMARK):
        if shutil.which(program) is None:
            raise NotReady(f"{program} isn't installed; in Debian it is in the package redis")
    with temporary_directory() as directory:
        command = [SERVER, "--dir", str(directory), "--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        with other_server(command, "--bind") as server:
            yield server


def _measure(address: Address, pid: int, load: Load, requests: int) -> Measured:
    """Measure one round."""
    meter = CpuMeter([pid])
    own_seconds = _child_cpu_seconds()
    row = _run(address, load, "get" if load.read_percent else "set", requests)
    return Measured(
        per_second=float(row["rps"]),
        p50_us=round(float(row["p50_latency_ms"]) * 1000),
        p99_us=round(float(row["p99_latency_ms"]) * 1000),
        server_us=(meter.servers_us() or 0) / requests,
        generator_us=(_child_cpu_seconds() - own_seconds) * 1e6 / requests,
        errors=0,  # redis-benchmark ends at the first error.
        stolen_share=meter.stolen_share(),
    )


def _run(address: Address, load: Load, command_name: str, requests: int) -> dict[str, str]:
    """Return what redis-benchmark reports about ``requests`` requests."""
    command = [BENCHMARK, "-h", address.host, "-p", str(address.port), "--csv", "-t", command_name]
    command += ["-n", str(requests), "-c", str(load.clients), "-P", str(load.in_flight)]
    command += ["-d", str(load.size_bytes), "-r", str(load.files)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    rows = list(csv.DictReader(done.stdout.splitlines()))
    if done.returncode or not rows:
        raise NotReady(f"{BENCHMARK} has failed: {done.stderr.strip() or done.stdout.strip()}")
    return rows[-1]


def _child_cpu_seconds() -> float:
    """Return the CPU time of the child processes that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
