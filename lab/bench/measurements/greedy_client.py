"""Measures what 63 clients lose to one that asks for as much as it can get, and what an upload loses to a small client.

The 63 are compared with 63 clients next to an ordinary one. The greedy client is a process of its own, which only gets
the processor time that nobody else wants: it stands for one on another machine. So what others lose is what the servers
do for it.
"""

from __future__ import annotations

import socket
import statistics
import struct
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from operator import truediv
from typing import Final

import attrs

from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster.launcher import LocalCluster, NotReady
from lab.bench.cases import WARM_SECONDS, WRITE_64, Measured
from lab.bench.load.contents import contents
from lab.bench.measurements.rounds import MeasureOptions, compare, fill, fresh_cluster, measure
from lab.bench.results import GrowthResult
from lab.environment import run_only_when_idle
from lab.workers import workers
from raftnode.eventloop.polling import READABLE, WRITABLE, make_poller

FILES: Final = 100_000
LARGE_BYTES: Final = 16 << 20
MEDIUM_BYTES: Final = 100_000
LOSS_MAX: Final = 0.5
OTHERS: Final = 63
PIPELINED: Final = 1000
_RECEIVE_BYTES: Final = 1 << 20
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""Otherwise the closed connections would use up the machine's ports."""


def flood(server: Address, requests: bytes, seconds: float) -> int:
    """Send the requests again and again, as fast as the server takes them; return the size of the replies.

    Raises:
        NotReady: the server has disconnected the client.
    """
    received_bytes = 0
    unsent = memoryview(requests)
    ends_at = time.monotonic() + seconds
    with socket.create_connection((server.host, server.port)) as client:
        client.setblocking(False)
        poller = make_poller()
        poller.register(client.fileno(), READABLE | WRITABLE)
        while time.monotonic() < ends_at:
            for _, mask in poller.poll(0.1, 1):
                if mask & WRITABLE:
                    unsent = unsent[client.send(unsent) :] or memoryview(requests)
                if mask != WRITABLE:
                    data = client.recv(_RECEIVE_BYTES)
                    if not data:
                        raise NotReady(f"{server} has disconnected the greedy client")
                    received_bytes += len(data)
        poller.close()
    return received_bytes


def reconnect(server: Address, _requests: bytes, seconds: float) -> int:
    """Open and close connections as fast as possible; return how many."""
    count = 0
    ends_at = time.monotonic() + seconds
    while time.monotonic() < ends_at:
        with socket.create_connection((server.host, server.port)) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        count += 1
    return count


def _act(greed: Greed, server: Address, seconds: float) -> int:
    """Be greedy, in a process that does nothing else."""
    run_only_when_idle()
    return greed.act(server, greed.requests, seconds)


@attrs.frozen(slots=True)
class Greed:
    """What a greedy client does."""

    what: str
    requests: bytes = b""
    port: str = "client"
    act: Callable[[Address, bytes, float], int] = flood


def _kinds(large: bytes) -> tuple[Greed, ...]:
    """Return what greedy clients do; some write a large file."""
    small = large[: WRITE_64.load.size_bytes]
    write = b"write greedy %d\r\n%b\r\n"
    memcached_set = b"set greedy 0 0 %d\r\n%b\r\n"
    return (
        Greed("pipelines writes", write % (len(small), small) * PIPELINED),
        Greed("pipelines reads", b"read bench/0\r\n" * PIPELINED),
        Greed("writes 16 MiB", write % (len(large), large)),
        Greed("writes 100 KB", write % (MEDIUM_BYTES, large[:MEDIUM_BYTES]) * 10),
        Greed("reads 16 MiB", b"read greedy-large\r\n" * PIPELINED),
        Greed("lists all files", b"list\r\n" * PIPELINED),
        Greed("dumps all files", b"dump\r\n" * PIPELINED),
        Greed("opens and closes connections", act=reconnect),
        Greed("pipelines memcached's set", memcached_set % (len(small), small) * PIPELINED, "memcached"),
        Greed("pipelines HTTP's GET", b"GET /files/bench/0 HTTP/1.1\r\nHost: localhost\r\n\r\n" * PIPELINED, "http"),
    )


def greedy_client(options: MeasureOptions) -> list[GrowthResult]:
    """Compare a cluster with itself when one of 64 clients is greedy, in each of several ways."""
    results = []
    large = next(contents(LARGE_BYTES, 1, None))
    with fresh_cluster(options.servers) as cluster, workers(1) as pool:
        fill(cluster, attrs.evolve(WRITE_64.load, files=FILES))
        with Client([cluster.leader_address()]) as client:
            client.write("greedy-large", large)
        for greed in _kinds(large):
            strained = partial(_next_to, greed, cluster, pool)
            comparison = compare(options, f"a client that {greed.what}", partial(_ordinary, cluster), strained)
            results.append(comparison.result("greedy-client", f"next to a client that {greed.what}", LOSS_MAX))
    return results


def upload_next_to_small_writes(options: MeasureOptions) -> list[GrowthResult]:
    """Compare the speed of uploads with and without a client that writes small files without a pause."""
    large = next(contents(LARGE_BYTES, 1, None))
    one_client = attrs.evolve(WRITE_64, load=attrs.evolve(WRITE_64.load, clients=1))
    alone = []
    shared = []
    with fresh_cluster(options.servers) as cluster, Client([cluster.leader_address()]) as client:
        for number in range(1, options.rounds + 1):
            options.tell(f"round {number} of {options.rounds}: uploads with and without small writes")
            alone.append(_upload_speed(client, large, options.seconds))
            with ThreadPoolExecutor(1) as pool:
                small = pool.submit(measure, cluster, one_client, 2 * options.seconds)
                shared.append(_upload_speed(client, large, options.seconds))
            errors = small.result().errors
            if errors:
                raise NotReady(f"{errors} small writes have failed")
    loss = 1 - statistics.median(map(truediv, shared, alone))
    return [
        GrowthResult(
            name="upload",
            what="speed of writing 16 MiB next to a client that writes small files",
            value=f"{-loss:+.1%} of {statistics.median(alone) / 1e6:.0f} MB/s",
            limit=f"-{LOSS_MAX:.0%}",
            is_ok=loss < LOSS_MAX,
        )
    ]


def _upload_speed(client: Client, content: bytes, seconds: float) -> float:
    """Write a file again and again for about this long, and return the bytes per second."""
    began = time.monotonic()
    size = 0
    while not size or time.monotonic() < began + seconds:
        client.write("upload", content)
        size += len(content)
    return size / (time.monotonic() - began)


def _ordinary(cluster: LocalCluster, seconds: float) -> Measured:
    """Measure 63 of 64 clients."""
    measured = measure(cluster, WRITE_64, seconds)
    return attrs.evolve(measured, per_second=measured.per_second * OTHERS / (OTHERS + 1))


def _next_to(greed: Greed, cluster: LocalCluster, pool: ProcessPoolExecutor, seconds: float) -> Measured:
    """Measure 63 clients next to a greedy one."""
    address = cluster.config.server(cluster.leader()).addresses[greed.port]
    others = attrs.evolve(WRITE_64, load=attrs.evolve(WRITE_64.load, clients=OTHERS))
    greedy = pool.submit(_act, greed, address, WARM_SECONDS + seconds)
    measured = measure(cluster, others, seconds)
    greedy.result()  # Raises what went wrong.
    return measured
