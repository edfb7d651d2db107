"""Run the servers of a local cluster as children of a blocking program, which can kill and start each of them.

Benchmarks and :mod:`fileserver.testing` use this. It needs no event loop and no signal handlers, so it works in any
thread.

Invariant: signals go only to processes that were started here and haven't been waited for.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import attrs

from fileserver.client.core.driver import run
from fileserver.client.drivers.blocking import BlockingDriver
from fileserver.config import Address, ClusterConfig
from fileserver.host.programs import how_it_ended
from fileserver.host.server_log import LOG_NAME
from fileserver.local_cluster import directory as cluster_directory
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.readiness import Statuses, ask_status, awaiting_upgrade, why_no_leader

READY_SECONDS = 60.0
STOP_SECONDS = 30.0
POLL_SECONDS = 0.02

Status = dict[str, Any]


class NotReady(Exception):
    """Something didn't become ready. The text says what, and why if that is known."""


class LocalCluster:
    """The servers' processes."""

    def __init__(
        self,
        config: ClusterConfig,
        directory: Path,
        *,
        environment: Mapping[str, str] | None = None,
        process_group: int = 0,
    ) -> None:
        """Take a prepared directory. Nothing runs yet.

        Args:
            config: the configuration in the directory.
            directory: the cluster's directory.
            environment: that of the servers; by default, that of this process.
            process_group: the group that the servers join. By default each has its own session, out of reach of ^C.
        """
        self._environment = environment
        self._process_group = process_group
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

    def log_file(self, server_id: int) -> Path:
        """Return the path of a server's log."""
        return self.directory_of(server_id) / LOG_NAME

    # Processes

    @property
    def started(self) -> tuple[int, ...]:
        """The ids of the servers that were started, and haven't been killed or stopped here since."""
        return tuple(self._processes)

    def start(self, server_id: int) -> None:
        """Start a server, without waiting for it."""
        self.reap()
        command = cluster_directory.server_command(self.directory, server_id)
        with self.log_file(server_id).open("ab") as log:
            self._processes[server_id] = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self._environment,
                start_new_session=not self._process_group,
                process_group=self._process_group or None,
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
        self.reap()

    def reap(self) -> None:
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
        return run(ask_status(BlockingDriver(client_files(self.config)), self.config.server(server_id).client))

    def leader(self) -> int:
        """Wait until all running servers name the same one of them as the leader; return its id.

        Raises:
            NotReady: they don't within a minute, or a server has ended.
        """
        return int(next(iter(self.await_statuses(_why_no_running_leader).values()))["leader"])

    def await_statuses(self, find_obstacle: Callable[[Statuses], str | None]) -> Statuses:
        """Poll the running servers until a function finds no obstacle in their statuses; return these.

        Raises:
            NotReady: that takes more than a minute, or a server has ended.
        """
        deadline = time.monotonic() + READY_SECONDS
        while True:
            statuses = {server_id: self.status(server_id) for server_id in self.started}
            obstacle = find_obstacle(statuses)
            if obstacle is None:
                return statuses
            for server_id, process in self._processes.copy().items():  # Another thread may kill one.
                if (exit_status := process.poll()) is not None:
                    said = cluster_directory.last_line(self.log_file(server_id))
                    raise NotReady(f"server {server_id} {how_it_ended(exit_status)}: {said}")
            if time.monotonic() > deadline:
                raise NotReady(f"the cluster isn't ready after {READY_SECONDS:.0f} s: {obstacle}")
            time.sleep(POLL_SECONDS)

    def await_ready(self) -> None:
        """Wait until all servers know the leader and accept all commands. Raises NotReady."""
        self.await_statuses(_why_not_ready)

    def leader_address(self) -> Address:
        """Return the leader's address for clients. Raises NotReady."""
        return self.config.server(self.leader()).client

    def memory_bytes(self, server_id: int) -> int:
        """Return how much memory a server uses now."""
        pages = Path(f"/proc/{self.pid(server_id)}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")


def _why_not_ready(statuses: Statuses) -> str | None:
    obstacle = _why_no_running_leader(statuses)
    return obstacle or ("the cluster version hasn't risen" if awaiting_upgrade(statuses) else None)


def _why_no_running_leader(statuses: Statuses) -> str | None:
    """Like `why_no_leader`, but don't accept a dead leader that the other servers haven't missed yet."""
    if why := why_no_leader(statuses):
        return why
    return None if any(status["leader"] in statuses for status in statuses.values()) else "no running server leads"
