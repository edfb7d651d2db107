"""Compares the memory that a follower needs to restart and to install a snapshot with what it needs to run."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from typing import Any, Final

from fileserver.lab.bench.local import await_settled, local_servers, process_figure
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.local_cluster.launcher import LocalCluster, NotReady

FILES: Final = 100_000
FILE_BYTES: Final = 4000
"""Larger files would be sealed, and leave memory."""
RATIO_MAX: Final = 1.25
_PATIENCE_SECONDS: Final = 300.0
_PIPELINED: Final = 100


def measure(run: Run) -> Iterator[Row]:
    """Measure a returning follower's peak memory. The memory of an empty server doesn't count."""
    files = run.scaled(FILES)
    size_bytes = files * FILE_BYTES
    settings: dict[str, Any] = {"snapshot_log_bytes": size_bytes // 16, "history_bytes": size_bytes // 100}
    with local_servers(max(run.servers, 3), run.directory / "data", **settings) as cluster:
        follower = max({*cluster.ids} - {cluster.leader()})

        def settled_mib(key: str) -> float:
            await_settled(cluster, _PATIENCE_SECONDS)
            return process_figure(cluster.pid(follower), "status", key) / 1024

        empty_mib = settled_mib("VmRSS")
        run.tell(f"writing {files:,} files")
        _write(cluster, files)
        running_mib = settled_mib("VmRSS") - empty_mib
        for what, missed_files in (("restarts", 0), ("installs a snapshot", files)):
            run.tell(f"a follower {what}")
            cluster.terminate(follower)
            _write(cluster, missed_files)
            cluster.launch(follower)
            ratio = (settled_mib("VmHWM") - empty_mib) / running_mib
            is_as_planned = not missed_files or "snapshot installed" in cluster.log_file(follower).read_text()
            yield Row(
                f"peak memory of a follower that {what}, with {size_bytes >> 20} MiB of small files",
                f"{ratio:.2f} times {running_mib:.0f} MiB" if is_as_planned else "no snapshot was sent",
                f"{RATIO_MAX} times",
                is_as_planned and ratio <= RATIO_MAX,
            )


def _write(cluster: LocalCluster, files: int) -> None:
    address = cluster.leader_address()
    with (
        socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as link,
        link.makefile("rwb") as stream,
    ):
        for first in range(0, files, _PIPELINED):
            numbers = range(first, min(first + _PIPELINED, files))
            for number in numbers:
                stream.write(b"write files/%d %d\r\n%b\r\n" % (number, FILE_BYTES, os.urandom(FILE_BYTES)))
            stream.flush()
            for number in numbers:
                if not (reply := stream.readline()).startswith(b"OK "):
                    raise NotReady(f"a write failed after {number:,} files: {reply!r}")
