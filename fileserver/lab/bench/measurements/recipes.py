"""Measures the throughput of the rate limiter and the work queue, and whether a long queue slows down claims."""

from __future__ import annotations

import multiprocessing
import os
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from fileserver.client import Client
from fileserver.config import Address
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import local_servers
from fileserver.lab.bench.recipes import is_allowed, submit, work
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX

_PROCESSES: Final = 4
_LIMIT: Final = 100
_WINDOW_SECONDS: Final = 10**9
"""One window lasts for the whole run, so the number of requests to admit is known."""
_SHORT_QUEUE: Final = 1000
_LONG_QUEUE: Final = 10_000
_ROUNDS: Final = 3
_CLAIMS_PER_ROUND: Final = 30
_JOB: Final = b"x" * 100


class _Tally(NamedTuple):
    """What one process has done."""

    calls: int
    seconds: float
    rejected: int = 0


class _EnoughError(Exception):
    """Stops a worker, which would otherwise run forever."""


def measure_recipes(directory: Path, servers: int, seconds: float, tell: Callable[[str], None]) -> TextTable:
    """Run the benchmark in an empty directory. Raises WrongContent, ClientError, NotReady and OSError."""
    with local_servers(servers, directory / "data") as cluster:
        address = cluster.leader_address()
        with Client([address]) as client:
            tell("limiting one user")
            decisions = _in_processes(_keep_asking, address, seconds)
            _check_limit(decisions)

            tell("submitting jobs")
            submissions = _in_processes(_keep_submitting, address, seconds)

            tell("claiming jobs from a short and a long queue in turns")
            short_times = []
            long_times = []
            for _ in range(_ROUNDS):
                short_times += _claim_times(client, _SHORT_QUEUE)
                long_times += _claim_times(client, _LONG_QUEUE)

            tell("running several workers")
            completions = _in_processes(_keep_working, address, seconds)
            _check_jobs(client, _LONG_QUEUE)
    rows = (
        (f"limiter decisions per second, {_PROCESSES} processes", _rate(decisions)),
        (f"jobs submitted to the queue per second, {_PROCESSES} processes", _rate(submissions)),
        (f"jobs completed per second, {_PROCESSES} processes", _rate(completions)),
        (f"claim and complete a job, {_SHORT_QUEUE:,} waiting", f"{median(short_times) * 1000:.2f} ms"),
        (f"claim and complete a job, {_LONG_QUEUE:,} waiting", f"{median(long_times) * 1000:.2f} ms"),
    )
    return TextTable(f"Recipes in a cluster of {servers}", ("what", "value"), rows, left=1)


def _in_processes(load: Callable[[Address, float], _Tally], address: Address, seconds: float) -> list[_Tally]:
    with ProcessPoolExecutor(_PROCESSES, multiprocessing.get_context("fork")) as pool:
        futures = [pool.submit(load, address, seconds) for _ in range(_PROCESSES)]
        return [future.result() for future in futures]


def _rate(tallies: list[_Tally]) -> str:
    calls = sum(each.calls for each in tallies)
    seconds = max(each.seconds for each in tallies)
    return f"{calls / seconds:,.0f}"


def _keep_asking(address: Address, seconds: float) -> _Tally:
    answers = []
    started = time.monotonic()
    with Client([address]) as client:
        while time.monotonic() < started + seconds:
            answers.append(is_allowed(client, "anna", _LIMIT, _WINDOW_SECONDS))
    return _Tally(len(answers), time.monotonic() - started, rejected=answers.count(False))


def _keep_submitting(address: Address, seconds: float) -> _Tally:
    calls = 0
    started = time.monotonic()
    with Client([address]) as client:
        while time.monotonic() < started + seconds:
            submit(client, f"{calls:08}-{os.getpid()}", _JOB)
            calls += 1
    return _Tally(calls, time.monotonic() - started)


def _keep_working(address: Address, seconds: float) -> _Tally:
    jobs_max = _LONG_QUEUE // (_PROCESSES + 1)  # A worker would block if the queue ran empty.
    started = time.monotonic()
    with Client([address]) as client:
        instants = _run_worker(client, jobs_max, until=started + seconds)
    return _Tally(len(instants), time.monotonic() - started)


def _run_worker(client: Client, jobs_max: int, until: float = float("inf")) -> list[float]:
    """Complete jobs until either limit is reached, and return when each was claimed."""
    instants: list[float] = []

    def handle(content: bytes) -> bytes:
        now = time.monotonic()
        if len(instants) == jobs_max or now >= until:
            raise _EnoughError
        instants.append(now)
        return content

    with suppress(_EnoughError):
        work(client, handle)
    return instants


def _claim_times(client: Client, waiting: int) -> list[float]:
    """Replace the queue with one of this length, and return the seconds from each claim of a worker to its next."""
    for prefix in ("queue/", "results/"):
        while files := client.list(prefix, limit=TRANSACTION_COMMANDS_MAX):
            with client.transaction() as changes:
                for file in files:
                    changes.delete(file.name)
    for start in range(0, waiting, TRANSACTION_COMMANDS_MAX):
        with client.transaction() as changes:
            for number in range(start, min(start + TRANSACTION_COMMANDS_MAX, waiting)):
                changes.write(f"queue/jobs/{number:08}", _JOB)
    return [later - earlier for earlier, later in pairwise(_run_worker(client, _CLAIMS_PER_ROUND))]


def _check_limit(tallies: list[_Tally]) -> None:
    calls = sum(each.calls for each in tallies)
    admitted = calls - sum(each.rejected for each in tallies)
    if admitted != min(calls, _LIMIT):
        raise WrongContent(f"a limit of {_LIMIT} admitted {admitted:,} of {calls:,} requests")


def _check_jobs(client: Client, submitted: int) -> None:
    waiting = len(client.list("queue/jobs/"))
    done = len(client.list("results/"))
    if waiting + done != submitted:
        raise WrongContent(f"of {submitted:,} jobs, {waiting:,} are waiting and {done:,} are done")
