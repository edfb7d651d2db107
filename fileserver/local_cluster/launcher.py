"""The launcher: runs the servers of a local cluster, and waits for what their statuses say.

The blocking methods need no event loop and no signal handlers, so they work in any thread.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import attrs

from fileserver.client.session import BlockingDriver, run
from fileserver.config import PORTS, Address, ClusterConfig, ServerConfig
from fileserver.host.durable_file import write_durably
from fileserver.host.logs.server_log import LOG_NAME
from fileserver.host.process.programs import how_it_ended, module_command
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.directory import CONFIG_NAME, last_line, open_log, server_directory
from fileserver.local_cluster.processes import POLL_SECONDS, Process, Processes, spawn
from fileserver.local_cluster.readiness import Statuses, ask_status, why_no_running_leader, why_not_ready
from fileserver.platforms import server_sockets

READY_SECONDS: Final = 60.0


class NotReady(Exception):
    """Something didn't become ready. The text says what, and why if that is known."""


def reserve_address(stack: ExitStack) -> Address:
    """Return a free address, which stays reserved until the stack is closed, even while its server is down."""
    return Address("127.0.0.1", server_sockets.reserve_port(stack))


def reserve_server(stack: ExitStack, server_id: int) -> ServerConfig:
    """Return a server with a reserved address for each of its ports."""
    return ServerConfig(server_id, **{port: reserve_address(stack) for port in PORTS})


def spawn_server(
    config_file: Path, server_id: int, directory: Path, output: Any, *, listen: str | None = None, **options: Any
) -> Process:
    """Start ``bin/fileserver``, with ``--listen`` if a host is given; see `spawn`."""
    arguments = ["--config", str(config_file), "--id", str(server_id), "--dir", str(directory)]
    if listen is not None:
        arguments += ["--listen", listen]
    return spawn([*module_command("fileserver.cli.fileserver"), *arguments], output, **options)


class LocalCluster(Processes):
    """The servers of a directory that :func:`~fileserver.local_cluster.directory.prepare` has checked."""

    def __init__(self, config: ClusterConfig, directory: Path, **options: Any) -> None:
        """Nothing runs yet. The options are for `spawn`."""
        super().__init__()
        self.config = config
        self.directory: Final = directory
        self._options: Final = options

    def _spawn(self, server_id: int) -> Process:
        with open_log(self.directory_of(server_id)) as log:  # A traceback at startup belongs there, too.
            return spawn_server(self.directory / CONFIG_NAME, server_id, self.directory, log, **self._options)

    def set_for_next_starts(self, **settings: Any) -> None:
        """Change the :class:`ClusterConfig` of servers that are started from now on."""
        self.config = attrs.evolve(self.config, **settings)
        write_durably(self.directory / CONFIG_NAME, self.config.to_json())

    # Where things are

    @property
    def ids(self) -> tuple[int, ...]:
        """The ids of all servers, running or not."""
        return tuple(server.server_id for server in self.config.servers)

    @property
    def addresses(self) -> tuple[Address, ...]:
        """The addresses for clients, in the order of the servers."""
        return tuple(server.client for server in self.config.servers)

    @property
    def pids(self) -> tuple[int, ...]:
        """The process ids of the running servers."""
        return tuple(map(self.pid, self.running))

    def directory_of(self, server_id: int) -> Path:
        """Return a server's directory."""
        return server_directory(self.directory, server_id)

    def log_file(self, server_id: int) -> Path:
        """Return the path of a server's log."""
        return self.directory_of(server_id) / LOG_NAME

    # What servers say

    def status(self, server_id: int) -> dict[str, Any]:
        """Return a server's status; empty if it doesn't answer."""
        return run(ask_status(BlockingDriver(client_files(self.config)), self.config.server(server_id).client))

    def await_statuses(self, find_obstacle: Callable[[Statuses], str | None]) -> Statuses:
        """Poll the running servers until a function finds no obstacle in their statuses; return these.

        Raises:
            NotReady: that takes more than a minute, or a server has ended.
        """
        deadline = time.monotonic() + READY_SECONDS
        while True:
            statuses = {server_id: self.status(server_id) for server_id in self.running}
            obstacle = find_obstacle(statuses)
            if obstacle is None:
                return statuses
            for server_id, status in self.ended().items():
                raise NotReady(f"server {server_id} {how_it_ended(status)}: {last_line(self.log_file(server_id))}")
            if time.monotonic() > deadline:
                raise NotReady(f"the cluster isn't ready after {READY_SECONDS:.0f} s: {obstacle}")
            time.sleep(POLL_SECONDS)

    def await_ready(self) -> None:
        """Wait until all running servers know the leader and accept all commands. Raises NotReady."""
        self.await_statuses(why_not_ready)

    def leader(self) -> int:
        """Wait until all running servers name the same one of them as the leader; return its id. Raises NotReady."""
        return int(next(iter(self.await_statuses(why_no_running_leader).values()))["leader"])

    def leader_address(self) -> Address:
        """Return the leader's address for clients. Raises NotReady."""
        return self.config.server(self.leader()).client
