"""A cluster on this machine that runs only while it is measured.

Its servers are started as ``bin/start_cluster`` starts them, but as children of this process. So their CPU time can be
measured, and each can be killed and started again.

Invariant: signals go only to processes that were started here and haven't been waited for.
"""

from __future__ import annotations

import os
import random
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import attrs

from fileserver.client import Client, ClientError
from fileserver.config import Address, ClusterConfig, ConfigError, local_cluster
from fileserver.local_cluster import directory as cluster_directory
from fileserver.local_cluster.readiness import PROBE_SECONDS, why_no_leader
from fileserver.server import ports

READY_SECONDS = 60.0
STOP_SECONDS = 30.0
POLL_SECONDS = 0.02
_LEAST_PORT = 20_000
_MOST_PORT = 30_000  # Linux uses higher ports for outgoing connections.
_ON_A_DISK = Path("/var/tmp")

Status = dict[str, Any]


class NotReady(Exception):
    """Something didn't become ready. The text says what, and why if that is known."""


def free_cluster(nodes: int, *, host: str = "127.0.0.1") -> ClusterConfig:
    """Return a configuration whose ports are free. Raises NotReady if none was found."""
    for _ in range(100):
        config = local_cluster(nodes=nodes, host=host, port=random.randrange(_LEAST_PORT, _MOST_PORT))
        try:
            ports.check_free(pair for server in config.servers for pair in ports.addresses_of(server))
        except ports.AddressUnusable:
            continue
        return config
    raise NotReady("no free ports were found")


def wait_until(what: str, is_true: Callable[[], bool], timeout_seconds: float) -> None:
    """Check a condition, which ``what`` describes, until it is true. Raises NotReady when the time is up."""
    deadline = time.monotonic() + timeout_seconds
    while not is_true():
        if time.monotonic() > deadline:
            raise NotReady(f"not within {timeout_seconds:.0f} s: {what}")
        time.sleep(POLL_SECONDS)


@contextmanager
def temporary_directory(place: Path | None = None) -> Iterator[Path]:
    """Make a directory for a ``with`` block, by default on a disk: if ``/tmp`` is in memory, flushes cost nothing."""
    if place is None and "TMPDIR" not in os.environ and os.access(_ON_A_DISK, os.W_OK):
        place = _ON_A_DISK
    with tempfile.TemporaryDirectory(prefix="quintet-bench-", dir=place) as name:
        yield Path(name)


@contextmanager
def local_servers(
    nodes: int, directory: Path, config: ClusterConfig | None = None, **settings: Any
) -> Iterator[LocalCluster]:
    """Run a cluster in a ``with`` block, which begins when the cluster is ready.

    Args:
        nodes: the number of servers.
        directory: where they keep their data. If there already is a cluster, that one runs.
        config: the configuration of a new cluster; by default it has free ports.
        settings: changes to that :class:`ClusterConfig`.

    Raises:
        NotReady: the cluster can't be started, or isn't ready within a minute.
    """
    new_config = attrs.evolve(config or free_cluster(nodes), **settings)
    try:
        config = cluster_directory.prepare(directory, cluster_directory.Request(nodes), lambda _request: new_config)
    except (cluster_directory.Unusable, ConfigError) as error:
        raise NotReady(str(error)) from error
    cluster = LocalCluster(config, directory)
    try:
        for server_id in cluster.ids:
            cluster.start(server_id)
        cluster.await_ready()
        yield cluster
    finally:
        cluster.stop_all()


class LocalCluster:
    """The servers' processes."""

    def __init__(self, config: ClusterConfig, directory: Path) -> None:
        """Take a prepared directory. Nothing runs yet."""
        self.config = config
        self.directory = directory
        self.ids = tuple(server.server_id for server in config.servers)
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._killed: list[subprocess.Popen[bytes]] = []

    # Where things are

    @property
    def addresses(self) -> tuple[Address, ...]:
        """The addresses for clients, in the order of the servers."""
        return tuple(server.client for server in self.config.servers)

    @property
    def pids(self) -> tuple[int, ...]:
        """The ids of the servers' processes."""
        return tuple(process.pid for process in self._processes.values())

    def pid(self, server_id: int) -> int:
        """Return the id of a server's process."""
        return self._processes[server_id].pid

    def directory_of(self, server_id: int) -> Path:
        """Return a server's directory."""
        return cluster_directory.server_directory(self.directory, self.config.server(server_id))

    # Processes

    def start(self, server_id: int) -> None:
        """Start a server, without waiting for it."""
        self._reap()
        command = cluster_directory.server_command(self.directory, server_id)
        with (self.directory_of(server_id) / "server.log").open("ab") as log:
            self._processes[server_id] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def kill(self, server_id: int) -> None:
        """Send SIGKILL to a server, without waiting for its end."""
        process = self._processes.pop(server_id)
        process.kill()
        self._killed.append(process)

    def stop(self, *server_ids: int) -> None:
        """Stop servers cleanly. Kill those that take too long."""
        processes = [self._processes.pop(server_id) for server_id in server_ids]
        for process in processes:
            process.terminate()
        deadline = time.monotonic() + STOP_SECONDS
        for process in processes:
            try:
                process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def stop_all(self) -> None:
        """Stop all servers that still run."""
        self.stop(*self._processes)
        self._reap()

    def _reap(self) -> None:
        """Wait for the processes that were killed."""
        while self._killed:
            self._killed.pop().wait()

    def set_for_next_starts(self, **settings: Any) -> None:
        """Change the :class:`ClusterConfig` of servers that are started from now on."""
        self.config = attrs.evolve(self.config, **settings)
        (self.directory / cluster_directory.CONFIG_NAME).write_text(self.config.to_json(), encoding="utf-8")

    # What servers say

    def status(self, server_id: int) -> Status:
        """Return a server's status; empty if it doesn't answer."""
        try:
            with Client([self.config.server(server_id).client], timeout_seconds=PROBE_SECONDS) as client:
                return client.status()
        except ClientError:
            return {}

    def leader(self) -> int:
        """Wait until all running servers name the same leader; return its id.

        Raises:
            NotReady: they don't within a minute, or a server has ended.
        """
        deadline = time.monotonic() + READY_SECONDS
        while True:
            statuses = {server_id: self.status(server_id) for server_id in self._processes}
            obstacle = why_no_leader(statuses)
            if obstacle is None:
                return int(next(iter(statuses.values()))["leader"])
            for server_id, process in self._processes.items():
                if process.poll() is not None:
                    said = cluster_directory.last_line(self.directory_of(server_id) / "server.log")
                    raise NotReady(f"server {server_id} has ended: {said}")
            if time.monotonic() > deadline:
                raise NotReady(f"the cluster isn't ready after {READY_SECONDS:.0f} s: {obstacle}")
            time.sleep(POLL_SECONDS)

    def await_ready(self) -> None:
        """Wait until all servers know the leader. Raises NotReady."""
        self.leader()

    def leader_address(self) -> Address:
        """Return the leader's address for clients. Raises NotReady."""
        return self.config.server(self.leader()).client

    def memory_bytes(self, server_id: int) -> int:
        """Return how much memory a server uses now."""
        pages = Path(f"/proc/{self.pid(server_id)}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")
