"""The longest pause of one server while it grows to five million files, and while they are overwritten."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Final

from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.local import local_servers
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.local_cluster.launcher import LocalCluster, NotReady

FILES: Final = 5_000_000
PAUSE_MS_MAX: Final = 100
_IN_FLIGHT: Final = 250
_TIMEOUT_SECONDS: Final = 60


def measure(run: Run) -> Iterator[Row]:
    """Use one server whatever ``--servers`` says, since all servers have the same tables."""
    files = run.scaled(FILES)
    with local_servers(1, run.directory / "data") as cluster:
        for action, count in ("growing to", files), ("overwriting", run.scaled(FILES // 5)):
            run.tell(f"{action} {count:,} files")
            pause_ms = _longest_pause_us(cluster, count) // 1000
            what = f"longest pause while {action} {count:,} files, in processor time"
            yield Row(what, f"{pause_ms} ms", f"{PAUSE_MS_MAX} ms", pause_ms <= PAUSE_MS_MAX)


def _longest_pause_us(cluster: LocalCluster, files: int) -> int:
    """Write files, and return the most processor time that the server has used from one reply to the next."""
    address = cluster.leader_address()
    pids = cluster.pids
    longest_us = 0
    last_us = cpu_us(pids)
    with socket.create_connection((address.host, address.port), _TIMEOUT_SECONDS) as link:
        for first in range(0, files, _IN_FLIGHT):
            left = min(_IN_FLIGHT, files - first)
            link.sendall(b"".join([b"write photos/%08d 0\r\n\r\n" % each for each in range(first, first + left)]))
            while left:
                replies = link.recv(1 << 16)
                if not replies or b"ERR" in replies:
                    raise NotReady(f"a write failed after {first:,} files: {replies[-200:]!r}")
                left -= replies.count(b"\n")
                earlier_us, last_us = last_us, cpu_us(pids)
                longest_us = max(longest_us, last_us - earlier_us)
    return longest_us
