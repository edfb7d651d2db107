"""Measures contention on one counter, and what expiring files cost ``rm -r``."""

from __future__ import annotations

import asyncio
import multiprocessing
import selectors
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Final

import attrs

from fileserver.client import AsyncClient, Client
from fileserver.config import Address
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import local_servers, wait_until
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX

_CLIENTS: Final = 64
_ROUNDS: Final = 10
_TASKS: Final = 100
_PROCESSES: Final = 16
_FILES: Final = 6000
_EXPIRING_FILES: Final = 600
_START_SECONDS: Final = 0.5
"""The time that the processes get to start, so that all of them compete from the beginning."""
_TIMEOUT_SECONDS: Final = 30
_COUNTER: Final = "counter"
_INCREMENT: Final = b"incr counter 1\r\n"
"""The same in both protocols."""


@attrs.define
class _Updater:
    """Counts what one client's calls of ``update`` take."""

    attempts: int = 0
    updates: int = 0
    longest_seconds: float = 0.0

    def add_one(self, content: bytes | None) -> bytes:
        self.attempts += 1
        return b"%d" % (int(content or 0) + 1)


def measure_counters(directory: Path, servers: int, seconds: float, tell: Callable[[str], None]) -> TextTable:
    """Run the benchmark in an empty directory. Raises WrongContent, ClientError, NotReady and OSError."""
    with local_servers(servers, directory / "data") as cluster:
        leader = cluster.config.server(cluster.leader())
        assert leader.memcached is not None, "local servers have all ports"
        with Client([leader.client]) as client:
            tell("incrementing through both protocols in turns")
            line_rates = []
            memcached_rates = []
            for _ in range(_ROUNDS):
                line_rates.append(_increment_rate(client, leader.client, seconds / _ROUNDS))
                memcached_rates.append(_increment_rate(client, leader.memcached, seconds / _ROUNDS))

            tell("updating one file")
            client.write(_COUNTER, "0")
            task_attempts = asyncio.run(_update_in_tasks(leader.client))
            updaters = _update_in_processes(leader.client, seconds)
            updates = sum(each.updates for each in updaters)
            _check_counter(client, _TASKS + updates)

            tell("deleting a folder")
            entries = _entries_for_removal(client, leader.client)
    attempts = sum(each.attempts for each in updaters)
    fewest = min(each.updates for each in updaters)
    rows = (
        (f"incr per second, {_CLIENTS} clients", f"{median(line_rates):,.0f}"),
        ("the same through memcached", f"{median(memcached_rates):,.0f}"),
        (f"attempts for {_TASKS} concurrent updates, one client", f"{task_attempts:,}"),
        (f"attempts per update, {_PROCESSES} processes", f"{attempts / updates:.2f}"),
        ("updates of the slowest process", f"{fewest:,} of {updates:,}"),
        ("longest update", f"{max(each.longest_seconds for each in updaters) * 1000:,.0f} ms"),
        (f"log entries for rm -r of {_FILES:,} files while {_EXPIRING_FILES} expire", f"{entries:,}"),
    )
    return TextTable(f"Counters and expiry in a cluster of {servers}", ("what", "value"), rows, left=1)


def _check_counter(client: Client, expected: int) -> None:
    found = int(client.read(_COUNTER).content)
    if found != expected:
        raise WrongContent(f"the counter is {found:,} after {expected:,} increments")


def _increment_rate(client: Client, address: Address, seconds: float) -> float:
    """Return the increments per second of clients that each wait for a reply before they send again."""
    client.write(_COUNTER, "0")
    count = 0
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        connections = [
            stack.enter_context(socket.create_connection((address.host, address.port))) for _ in range(_CLIENTS)
        ]
        started = time.monotonic()
        for connection in connections:
            selector.register(connection, selectors.EVENT_READ, connection)
            connection.sendall(_INCREMENT)
        while selector.get_map():
            ready = selector.select(_TIMEOUT_SECONDS)
            if not ready:
                raise TimeoutError(f"{address} doesn't answer incr")
            for key, _ in ready:
                reply = key.data.recv(4096)
                if not reply:
                    raise ConnectionError(f"{address} has closed the connection")
                if not reply.endswith(b"\n"):
                    continue
                count += 1
                if time.monotonic() < started + seconds:
                    key.data.sendall(_INCREMENT)
                else:
                    selector.unregister(key.data)
        elapsed_seconds = time.monotonic() - started
    _check_counter(client, count)
    return count / elapsed_seconds


async def _update_in_tasks(address: Address) -> int:
    """Return the attempts that concurrent updates through one client take."""
    updater = _Updater()
    async with AsyncClient([address]) as client:
        await asyncio.gather(*(client.update(_COUNTER, updater.add_one) for _ in range(_TASKS)))
    return updater.attempts


def _update_in_processes(address: Address, seconds: float) -> list[_Updater]:
    start = time.monotonic() + _START_SECONDS
    with ProcessPoolExecutor(_PROCESSES, multiprocessing.get_context("fork")) as pool:
        futures = [pool.submit(_keep_updating, address, start, start + seconds) for _ in range(_PROCESSES)]
        return [future.result() for future in futures]


def _keep_updating(address: Address, start: float, end: float) -> _Updater:
    updater = _Updater()
    with Client([address]) as client:
        time.sleep(max(start - time.monotonic(), 0))
        while not updater.updates or time.monotonic() < end:
            began = time.monotonic()
            client.update(_COUNTER, updater.add_one)
            updater.updates += 1
            updater.longest_seconds = max(updater.longest_seconds, time.monotonic() - began)
    return updater


def _entries_for_removal(client: Client, address: Address) -> int:
    """Return the log entries that ``rm -r`` and the expiry take, if files expire after it has listed them."""
    names = [f"carts/{number:04}" for number in range(_FILES)]
    for start in range(0, _FILES, TRANSACTION_COMMANDS_MAX):
        with client.transaction() as transaction:
            for name in names[start : start + TRANSACTION_COMMANDS_MAX]:
                transaction.write(name, "x")
    first_index = client.status()["last_index"]
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(address), "rm", "-r", "carts/"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None, "it is a pipe"
        messages = process.stderr.readline()  # Its warning about the folder's size says that it has its list.
        process.send_signal(signal.SIGSTOP)
        try:
            # It may have sent its first batches already, so the files that expire come after those.
            expiring = names[::-8][:_EXPIRING_FILES]
            with client.transaction() as transaction:
                for name in expiring:
                    transaction.touch(name, 1)
            time.sleep(1)
            wait_until("the files have expired", lambda: not client.exists(expiring[0]), _TIMEOUT_SECONDS)
        finally:
            process.send_signal(signal.SIGCONT)
        messages += process.stderr.read()
    if process.returncode or client.list("carts/"):
        raise WrongContent(f"rm -r has failed: {messages}")
    return int(client.status()["last_index"] - first_index)
