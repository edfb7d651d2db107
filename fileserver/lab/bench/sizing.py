"""The manual's sizing table: how much memory a server needs for each kind of S3 object."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from fileserver.client import Client
from fileserver.lab.bench.local import local_servers
from fileserver.lab.bench.published import Figure
from fileserver.lab.bench.scale_cases import Run
from fileserver.lab.bench.scale_cases.objects import memory_per_object

_HISTORY_BYTES: Final = 1 << 20
"""The default history would still be filling up, although its memory doesn't depend on the number of objects."""


class _Kind(NamedTuple):
    what: str
    size_bytes: int
    objects: int
    """Enough that the server's buffers don't distort the result. The first third only fills those."""
    is_versioned: bool = False


_KINDS: Final = (
    _Kind("16 bytes", 16, 450_000),
    _Kind("16 bytes, with versioning", 16, 300_000, is_versioned=True),
    _Kind("1 KiB", 1024, 90_000),
    _Kind("4 KiB", 4096, 60_000),
)


def measure_sizing(run: Run) -> Iterator[Figure]:
    """Upload each kind of object to a new server, and yield the memory that one object adds."""
    for number, kind in enumerate(_KINDS):
        total = run.scaled(kind.objects)
        first = total // 3
        with local_servers(1, run.directory / f"data-{number}", history_bytes=_HISTORY_BYTES) as cluster:
            if kind.is_versioned:
                with Client([cluster.leader_address()]) as client:
                    client.keep("")
            each_bytes = memory_per_object(cluster, first, total, run.tell, size_bytes=kind.size_bytes)
        yield Figure(kind.what, f"{round(each_bytes, -1):,.0f} bytes", f"{first:,} to {total:,} objects")
