"""Fills a cluster to one, three and ten times a base size, to show whether any cost grows faster than the files."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from threading import Event
from typing import Final

from fileserver.config import Address
from fileserver.lab.bench.load.load import Load
from fileserver.lab.bench.local import await_settled, local_servers, temporary_directory, written_bytes
from fileserver.lab.bench.measurements.rounds import fill
from fileserver.lab.bench.results import TextTable
from fileserver.local_cluster.launcher import LocalCluster

FACTORS: Final = (1, 3, 10)
PHOTO_BYTES: Final = 160 << 10
"""Just enough to be large content, so that many fit on one machine."""
SMALL_BYTES: Final = 1024
_SETTLE_SECONDS: Final = 600.0
_PROBE_SECONDS: Final = 0.01
_COLUMNS: Final = ("files", "number", "MiB", "writes per byte", "memory MiB", "longest pause ms", "restart s")


def measure_scale(place: Path | None, servers: int, photos: int, small: int, tell: Callable[[str], None]) -> TextTable:
    """Measure a cluster of photos, one of small files, and one of both. Raises NotReady, OSError."""
    rows: list[tuple[str, ...]] = []
    for kind, counts in (
        ("photos", {PHOTO_BYTES: photos}),
        ("small", {SMALL_BYTES: small}),
        ("both", {SMALL_BYTES: small, PHOTO_BYTES: photos}),
    ):
        # A cache would take whatever memory is free, and hide what the files need.
        with (
            temporary_directory(place) as directory,
            local_servers(servers, directory / "data", content_memory_bytes=0) as cluster,
        ):
            for earlier, factor in pairwise((0, *FACTORS)):
                tell(f"{kind}: filling to {factor} times the base")
                added = {size: count * (factor - earlier) for size, count in counts.items()}
                rows.append((kind, *_grow(cluster, added, f"step-{factor}")))
    title = f"{servers} servers with photos of {PHOTO_BYTES >> 10} KiB and small files of {SMALL_BYTES >> 10} KiB"
    return TextTable(title, _COLUMNS, tuple(rows), left=1)


def _grow(cluster: LocalCluster, counts: Mapping[int, int], folder: str) -> tuple[str, ...]:
    """Add files, given their number by size, and restart all servers. Return the figures of the worst server."""
    before = {each: written_bytes(cluster.pid(each)) for each in cluster.ids}
    with watching_pauses(cluster) as pauses:
        for size_bytes, count in counts.items():
            fill(cluster, Load(servers=(), size_bytes=size_bytes, files=count, folder=f"{folder}/{size_bytes}"))
        await_settled(cluster, _SETTLE_SECONDS)
    written = max(written_bytes(cluster.pid(each)) - before[each] for each in cluster.ids)
    memory_bytes = max(map(cluster.memory_bytes, cluster.ids))
    cluster.kill(*cluster.ids)
    started_at = time.monotonic()
    cluster.launch(*cluster.ids)
    await_settled(cluster, _SETTLE_SECONDS)
    restart_seconds = time.monotonic() - started_at
    status = cluster.status(cluster.leader())
    return (
        f"{status['files']:,}",
        f"{status['bytes'] >> 20:,}",
        f"{written / sum(size * count for size, count in counts.items()):.2f}",
        f"{memory_bytes >> 20:,}",
        f"{max(pauses) * 1000:.0f}",
        f"{restart_seconds:.1f}",
    )


@contextmanager
def watching_pauses(cluster: LocalCluster) -> Iterator[list[float]]:
    """Yield a list that gets each server's longest pause, in seconds, when the block ends."""
    is_over = Event()
    pauses = list[float]()
    with ThreadPoolExecutor(len(cluster.ids)) as threads:
        probes = [threads.submit(_longest_pause, address, is_over) for address in cluster.addresses]
        try:
            yield pauses
        finally:
            is_over.set()
        pauses += [probe.result() for probe in probes]


def _longest_pause(address: Address, is_over: Event) -> float:
    """Keep sending an unknown request, which needs nothing but a turn of the loop, and return the longest wait."""
    longest = 0.0
    with (
        socket.create_connection((address.host, address.port), _SETTLE_SECONDS) as link,
        link.makefile("rb") as replies,
    ):
        while not is_over.wait(_PROBE_SECONDS):
            sent_at = time.monotonic()
            link.sendall(b"probe\r\n")
            if not replies.readline():
                raise ConnectionError(f"{address} has closed the connection")
            longest = max(longest, time.monotonic() - sent_at)
    return longest
