"""A cluster on this machine that runs only while it is measured."""

from __future__ import annotations

import os
import re
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from fileserver.config import DEFAULT_CLUSTER_NAME, ClusterConfig, ConfigError
from fileserver.local_cluster.directory import RequestedCluster, Unusable, prepare
from fileserver.local_cluster.launcher import LocalCluster, NotReady, reserve_server
from fileserver.local_cluster.processes import POLL_SECONDS
from lab.environment import opt_in_by_default

_ON_A_DISK = Path("/var/tmp")


def wait_until(what: str, is_true: Callable[[], bool], timeout_seconds: float) -> None:
    """Check a condition, which ``what`` describes, until it is true. Raises NotReady when the time is up."""
    deadline = time.monotonic() + timeout_seconds
    while not is_true():
        if time.monotonic() > deadline:
            raise NotReady(f"not within {timeout_seconds:.0f} s: {what}")
        time.sleep(POLL_SECONDS)


def await_settled(cluster: LocalCluster, timeout_seconds: float) -> None:
    """Wait until all servers have applied the whole log and saved its content. Raises NotReady."""

    def is_settled() -> bool:
        statuses = cluster.await_statuses(lambda found: None if all(found.values()) else "no status").values()
        last_index = max(status["last_index"] for status in statuses)
        return any(status["role"] == "leader" for status in statuses) and all(
            status["applied_index"] == last_index and not (status["failure"] or status["content"]["unsaved_bytes"])
            for status in statuses
        )

    wait_until("all servers have caught up", is_settled, timeout_seconds)


def process_figure(pid: int, file: str, key: str) -> int:
    """Return a number from a file in ``/proc/PID``; 0 if it has none, as for a process that has ended."""
    found = re.search(rf"^{key}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    return int(found[1]) if found else 0


def children_of(pid: int) -> list[int]:
    """Return the processes that a process has started, such as a server's gateway."""
    return [*map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]


def written_bytes(pid: int) -> int:
    """Return how much a process has written to disks."""
    return process_figure(pid, "io", "write_bytes")


@contextmanager
def temporary_directory(place: Path | None = None) -> Iterator[Path]:
    """Make a directory for a ``with`` block, by default on a disk: if ``/tmp`` is in memory, flushes cost nothing.

    The data in it is disposable, so servers that this process starts from now on use the open cluster version.
    """
    opt_in_by_default()
    if place is None and "TMPDIR" not in os.environ and os.access(_ON_A_DISK, os.W_OK):
        place = _ON_A_DISK
    with tempfile.TemporaryDirectory(prefix="quintet-bench-", dir=place) as name:
        yield Path(name)


@contextmanager
def local_servers(nodes: int, directory: Path, **settings: Any) -> Iterator[LocalCluster]:
    """Run a cluster in a ``with`` block, which begins when the cluster is ready.

    Args:
        nodes: the number of servers.
        directory: where they keep their data. If there already is a cluster, that one runs.
        settings: fields of the :class:`ClusterConfig` of a new cluster.

    Raises:
        NotReady: the cluster can't be started, or isn't ready within a minute.
    """
    with ExitStack() as stack:
        servers = tuple(reserve_server(stack, number + 1) for number in range(nodes))
        config = ClusterConfig(cluster=DEFAULT_CLUSTER_NAME, servers=servers, allow_stop=True, **settings)
        try:
            cluster = LocalCluster(prepare(directory, RequestedCluster(), lambda _request: config), directory)
        except (Unusable, ConfigError) as error:
            raise NotReady(str(error)) from error
        stack.callback(lambda: cluster.terminate(*cluster.running))
        cluster.launch(*cluster.ids)
        cluster.await_ready()
        yield cluster
