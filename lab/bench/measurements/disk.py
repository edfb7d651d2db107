"""Measures how fast a disk takes the flushed writes of several servers. No cluster on this disk is faster.

A thread for each server writes and flushes, again and again, with the calls that servers use
(:mod:`raftnode.storage.filesystem`) and into a file like a segment of their log. The data is random, so that no disk
can compress it.
"""

from __future__ import annotations

import os
import time
from array import array
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from fileserver.model.content.blobs import BLOB_BYTES_MAX
from lab.bench.load.figures import Figures, figures_of
from lab.bench.results import TextTable
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.segments import SIZE_BYTES_MAX, discard, make_blank

SAVE_SIZES_BYTES: Final = (4 * 1024, 64 * 1024, 1024 * 1024)
"""The size of a batch of a few small changes, of hundreds of them, and of many large ones."""


@attrs.frozen(slots=True)
class DiskResult:
    """The measurement of one number of servers and one size."""

    servers: int
    save_bytes: int
    saves: Figures
    """The saves of all servers together."""

    @property
    def bytes_per_second(self) -> float:
        """What all servers write together."""
        return self.saves.per_second * self.save_bytes


def measure_disk(directory: Path, servers: int, seconds: float, tell: Callable[[str], None]) -> list[DiskResult]:
    """Measure every size with one server and with ``servers``. ``tell`` is called with a line about each.

    Raises:
        OSError: the directory can't be written to, or the disk is full.
    """
    results = []
    for count in sorted({1, servers}):
        with ExitStack() as stack:
            logs = [stack.enter_context(_open_log(directory / f"server-{number}")) for number in range(1, count + 1)]
            for save_bytes in SAVE_SIZES_BYTES:
                tell(f"servers: {count}, bytes per save: {save_bytes:,}")
                results.append(measure_saves(logs, save_bytes, seconds))
    return results


def measure_copies(directory: Path, servers: int, seconds: float) -> float:
    """Return how many bytes per second the disk takes if each server writes and flushes them once. Raises OSError."""
    with ExitStack() as stack:
        logs = [stack.enter_context(_open_log(directory / f"disk-{number}")) for number in range(servers)]
        return measure_saves(logs, BLOB_BYTES_MAX, seconds).bytes_per_second / servers


def measure_saves(logs: list[tuple[OsFileSystem, int]], save_bytes: int, seconds: float) -> DiskResult:
    """Measure saves of one size to all these logs at once. Raises OSError."""
    data = os.urandom(save_bytes)
    begun_at = time.monotonic()
    save = partial(_save, data=data, until=begun_at + seconds)
    with ThreadPoolExecutor(len(logs)) as threads:
        latencies_us = sum(threads.map(save, logs), array("L"))
    return DiskResult(len(logs), save_bytes, figures_of(latencies_us, time.monotonic() - begun_at))


@contextmanager
def _open_log(directory: Path) -> Iterator[tuple[OsFileSystem, int]]:
    """Open a file like a segment of a log in a ``with`` block; return its file system and handle. Raises OSError."""
    filesystem = OsFileSystem()
    filesystem.make_directory(directory)
    blank = make_blank(filesystem, directory, SIZE_BYTES_MAX)
    try:
        yield filesystem, blank.handle
    finally:
        discard(filesystem, blank)


def _save(log: tuple[OsFileSystem, int], data: bytes, until: float) -> array[int]:
    """Save the data again and again until ``time.monotonic()`` is ``until``; return how long each save took, in us."""
    filesystem, handle = log
    latencies_us = array("L")
    offset = 0
    begun = time.monotonic()
    while begun < until or not latencies_us:  # Even a thread that begins late yields a figure.
        filesystem.append(handle, [data], offset)
        offset = (offset + len(data)) % SIZE_BYTES_MAX
        done = time.monotonic()
        latencies_us.append(round((done - begun) * 1e6))
        begun = done
    return latencies_us


def disk_table(results: list[DiskResult]) -> TextTable:
    """Return a table with a row for each result."""
    rows = tuple(
        (
            f"{result.servers}",
            f"{result.save_bytes // 1024:,} KiB",
            f"{result.saves.per_second:,.0f}",
            f"{result.bytes_per_second / 2**20:,.0f}",
            f"{result.saves.percentiles_us[50.0] / 1000:.2f}",
            f"{result.saves.percentiles_us[99.0] / 1000:.2f}",
        )
        for result in results
    )
    header = ("servers", "each saves", "saves/s", "MiB/s", "p50 ms", "p99 ms")
    return TextTable("flushed writes, one after the other", header, rows, left=2)


def changes_per_second_max(results: list[DiskResult], content_bytes: int) -> int:
    """Return how many changes of this size a cluster can take whose servers all share the disk and save each change."""
    servers = max(result.servers for result in results)
    best = max(result.bytes_per_second for result in results if result.servers == servers)
    return round(best / (servers * content_bytes))
