"""Measures the CPU time and the memory of HTTP's idempotency keys."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection
from io import BytesIO
from pathlib import Path
from typing import Final
from uuid import uuid4

from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import children_of, local_servers, process_figure, wait_until
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import KeepReceipt, KeyedId, Proposal
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store

_CLIENTS: Final = (1, 32)
_ROUNDS: Final = 20
_CONTENT: Final = bytes(100)
_TIMEOUT_SECONDS: Final = 60
_KEYS_PER_BATCH: Final = 10
_NOTE: Final = b"n" * 28
"""Gives a receipt the size that it has after a PUT with a version of nine digits."""


def measure_keys(directory: Path, servers: int, seconds: float, keys: int, tell: Callable[[str], None]) -> TextTable:
    """Run the benchmark in an empty directory. Raises WrongContent, NotReady and OSError."""
    rows = []
    with local_servers(servers, directory / "data") as cluster, ExitStack() as stack:
        address = cluster.config.server(cluster.leader()).addresses["http"]
        connections = [
            stack.enter_context(closing(HTTPConnection(address.host, address.port, timeout=_TIMEOUT_SECONDS)))
            for _ in range(max(_CLIENTS))
        ]
        wait_until("the gateway takes keys", lambda: _put(connections, has_key=True), _TIMEOUT_SECONDS)
        pids = [each for pid in cluster.pids for each in (pid, *children_of(pid))]
        for clients in _CLIENTS:
            tell(f"writing with and without keys in turns, {clients} at a time")
            plain_us = keyed_us = 0.0
            for _ in range(_ROUNDS):
                plain_us += _cpu_us_per_put(connections[:clients], pids, seconds / _ROUNDS, has_key=False) / _ROUNDS
                keyed_us += _cpu_us_per_put(connections[:clients], pids, seconds / _ROUNDS, has_key=True) / _ROUNDS
            comparison = f"{keyed_us:,.0f} against {plain_us:,.0f} µs: {keyed_us / plain_us:.2f} times"
            rows.append((f"CPU time of a PUT with a key, {clients} at a time", comparison))
    tell(f"remembering {keys:,} keys")
    rows.append((f"memory of {keys:,} keys", f"{_memory_bytes(keys) / 1e6:,.0f} MB"))
    return TextTable(f"Idempotency keys in a cluster of {servers}", ("what", "value"), tuple(rows), left=1)


def _put(connections: Sequence[HTTPConnection], *, has_key: bool) -> bool:
    """Write through each connection, every other one to a new file. Return whether all have succeeded."""
    for number, connection in enumerate(connections):
        key = str(uuid4())  # In both cases, because the pace of the client decides the size of batches.
        headers = {"Idempotency-Key": key} if has_key else {}
        name = key if number % 2 else number
        connection.request("PUT", f"/files/{name}", _CONTENT, headers)
    responses = [connection.getresponse() for connection in connections]
    for response in responses:
        response.read()
    return all(response.status in (HTTPStatus.OK, HTTPStatus.CREATED) for response in responses)


def _cpu_us_per_put(connections: Sequence[HTTPConnection], pids: list[int], seconds: float, *, has_key: bool) -> float:
    before_us = cpu_us(pids)
    end = time.monotonic() + seconds
    count = 0
    while not count or time.monotonic() < end:
        if not _put(connections, has_key=has_key):
            raise WrongContent("a PUT has failed")
        count += len(connections)
    return (cpu_us(pids) - before_us) / count


def _memory_bytes(keys: int) -> int:
    """Return how much this process grows while a store remembers keys. A server's log and history would blur that."""
    store = Store()
    store.upgrade(SUPPORTED_VERSION)
    before_kib = process_figure(os.getpid(), "status", "VmRSS")
    for start in range(0, keys, _KEYS_PER_BATCH):
        numbers = range(start, min(start + _KEYS_PER_BATCH, keys))
        proposals = [Proposal((KeepReceipt(),), KeyedId(b"%022d" % number, 0, _NOTE)) for number in numbers]
        store.apply(start, 1, BytesIO(encode_batch(proposals, store.cluster_version)))
    if len(store.clients) != keys:
        raise WrongContent(f"the store remembers {len(store.clients):,} of {keys:,} keys")
    return (process_figure(os.getpid(), "status", "VmRSS") - before_kib) << 10
