"""Makes a day's changes to 50 pictures under a rule, one a minute each, without waiting between the minutes."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from random import Random
from typing import Final

from fileserver.client import Client
from fileserver.config import Address
from fileserver.lab.bench.local import await_settled, local_servers, process_figure
from fileserver.lab.bench.scale_cases import Row, Run

FILES: Final = 50
FILE_BYTES: Final = 55_000
MINUTES: Final = 24 * 60
CACHE_BYTES: Final = 64 << 20
BEYOND_CACHE_MIB_MAX: Final = 300
_PATIENCE_SECONDS: Final = 600.0
_READ_EVERY: Final = 37


def measure(run: Run) -> Iterator[Row]:
    """Measure the memory that a day of kept versions takes."""
    changes = range(FILES * run.scaled(MINUTES))
    with (
        local_servers(run.servers, run.directory / "data", content_memory_bytes=CACHE_BYTES) as cluster,
        Client([*map(str, cluster.addresses)]) as client,
    ):
        run.tell("writing")
        client.keep("pictures/")
        versions = [*_write(cluster.addresses[0], changes)]
        await_settled(cluster, _PATIENCE_SECONDS)
        run.tell("reading")
        sample = changes[::_READ_EVERY]
        intact = sum(client.read(_path(each), version=versions[each]).content == _content(each) for each in sample)
        peak_bytes = max(process_figure(pid, "status", "VmHWM") for pid in cluster.pids) << 10
    mib = (peak_bytes - CACHE_BYTES) >> 20
    what = f"peak memory beyond a cache of {CACHE_BYTES >> 20} MiB, with {len(changes):,} versions of 55 KB"
    yield Row(what, f"{mib} MiB", f"under {BEYOND_CACHE_MIB_MAX} MiB", mib < BEYOND_CACHE_MIB_MAX)
    yield Row("sampled versions read back", f"{intact:,}", f"{len(sample):,}", intact == len(sample))


def _write(address: Address, changes: range) -> Iterator[int]:
    """Send each minute's changes together, and yield their versions."""
    with (
        socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as link,
        link.makefile("rwb") as stream,
    ):
        for start in changes[::FILES]:
            for change in range(start, start + FILES):
                stream.write(b"write %b %d\r\n%b\r\n" % (_path(change).encode(), FILE_BYTES, _content(change)))
            stream.flush()
            for _ in range(FILES):
                if not (reply := stream.readline()).startswith(b"OK "):
                    raise OSError(f"a write of minute {start // FILES} has failed: {reply!r}")
                yield int(reply.split()[1])


def _path(change: int) -> str:
    return f"pictures/{change % FILES}"


def _content(change: int) -> bytes:
    return Random(change).randbytes(FILE_BYTES)
