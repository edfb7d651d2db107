"""The servers of a run: a local cluster in which each server has its own network, disk and clock."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from fileserver.config import ClusterConfig
from fileserver.host.logs.server_log import LOG_NAME
from fileserver.host.ports.perimeter import OPEN_VARIABLE
from fileserver.local_cluster.directory import CONFIG_NAME, server_directory
from fileserver.local_cluster.launcher import LocalCluster, NotReady, spawn_server
from fileserver.local_cluster.processes import STOP_SECONDS, Process, wait_for_end
from fileserver.local_cluster.readiness import POLL_SECONDS, Statuses, ask_statuses, why_no_leader
from lab.torture.network.networks import FaultyNetwork
from lab.torture.preload import Controls


class Servers(LocalCluster):
    """Faults run side by side, so they use the asynchronous methods here instead of the launcher's blocking ones."""

    def __init__(
        self,
        ids: Iterable[int],
        directory: Path,
        network: FaultyNetwork,
        library: Path | None,
        settings: Mapping[str, Any],
    ) -> None:
        """Write the configurations. Nothing runs yet.

        Args:
            ids: the ids of the servers.
            directory: the directory of the run.
            network: the network that connects them.
            library: a library to preload, see `lab.torture.preload`.
            settings: fields of the :class:`ClusterConfig`.
        """
        config = ClusterConfig(cluster="torture", servers=tuple(map(network.addresses, ids)), **settings)
        super().__init__(config, directory)
        self._network: Final = network
        self.controls: Final[dict[int, Controls]] = {}
        """For the disk speed and the clock of each server."""
        self.expected_to_end: Final[set[int]] = set()
        """The servers that `deaths` ignores until they are launched again."""
        for server in self.ids:
            notes = self._notes(server)
            notes.mkdir(parents=True)
            self.directory_of(server).mkdir(parents=True, mode=0o700)
            # The log is a link to another disk, so that a server can log that its own disk is full.
            self.log_file(server).symlink_to(notes / LOG_NAME)
            (notes / LOG_NAME).touch()
            (notes / "output").touch()
            (notes / CONFIG_NAME).write_text(self._config_of(server).to_json())
            self.controls[server] = Controls(library, notes / "page")

    def _config_of(self, server: int) -> ClusterConfig:
        """Return the configuration of one server, with the addresses at which it reaches the others."""
        peers = {other: self._network.peer_address((server, other)) for other in self.ids if other != server}
        peers[server] = self._network.announced_address(server)
        servers = (attrs.evolve(each, peer=peers[each.server_id]) for each in self.config.servers)
        return attrs.evolve(self.config, servers=tuple(servers))

    # Where things are

    def _notes(self, server: int) -> Path:
        """Return the directory with a server's log and output, on a disk that is never full."""
        return server_directory(self.directory / "notes", server)

    def directory_of(self, server_id: int) -> Path:
        """Return the directory of a server's data."""
        return server_directory(disk_of(self.directory, server_id), server_id)

    def log(self, server: int, offset: int = 0) -> str:
        """Return a server's log from byte ``offset`` on."""
        with (self._notes(server) / LOG_NAME).open("rb") as file:
            file.seek(offset)
            return file.read().decode("utf-8", "replace")

    def log_size(self, server: int) -> int:
        """Return the size of a server's log in bytes."""
        return (self._notes(server) / LOG_NAME).stat().st_size

    def printed(self, server: int) -> str:
        """Return what a server has written to its standard streams."""
        return (self._notes(server) / "output").read_text("utf-8", "replace")

    # Processes

    def _spawn(self, server_id: int) -> Process:
        self.expected_to_end.discard(server_id)
        notes = self._notes(server_id)
        environment = {**os.environ, **self.controls[server_id].environment()}
        environment[OPEN_VARIABLE] = "1"  # With network namespaces, the clients are on another machine.
        directory = self.directory_of(server_id)
        host = self._network.addresses(server_id).peer.host
        with (notes / "output").open("ab") as output, self._network.network_of(server_id):
            return spawn_server(notes / CONFIG_NAME, server_id, directory, output, listen=host, env=environment)

    async def end(self, servers: Sequence[int], number: int) -> list[int]:
        """Send a signal to all of these at once, and return their exit statuses. Raises NotRunning.

        A server that doesn't end in time is killed.
        """
        processes = [self.process(server) for server in servers]
        self.expected_to_end.update(servers)
        for process in processes:
            process.send_signal(number)
        with trio.move_on_after(STOP_SECONDS):
            for process in processes:
                await wait_for_end(process)
        for process in processes:
            process.send_signal(signal.SIGKILL)
        return [await self.exit_status(server) for server in servers]

    def deaths(self) -> list[str]:
        """Describe the servers that have ended by themselves, each only once. They no longer count as running."""
        found = []
        for server, status in self.ended().items():
            if server not in self.expected_to_end:
                said = f"{self.log(server)[-2000:]}\n{self.printed(server)[-4000:]}".strip()
                found.append(f"server {server} ended by itself with {status}: {said}")
                self.forget(server)
        return found

    def close(self) -> None:
        """Kill all servers that still run."""
        self.kill(*self.running)
        for controls in self.controls.values():
            controls.close()

    # What servers say

    async def answers(self, server: int) -> bool:
        """Return whether a server sends its status."""
        return bool((await ask_statuses(self.config, (server,)))[server])

    async def current_leader(self) -> int | None:
        """Return the leader of the newest known term; None if nobody leads."""
        statuses = await ask_statuses(self.config, {*self.running} - self.paused)
        leaders = [status for status in statuses.values() if status.get("role") == "leader"]
        return max(leaders, key=lambda status: int(status["term"]))["id"] if leaders else None

    async def until_agreed(self, seconds: float, *, is_busy: bool = False) -> Statuses:
        """Wait until all servers name the same leader; return their statuses. Raises NotReady.

        They must also have applied the same entries, unless the cluster ``is_busy`` with writes.
        """
        obstacle: str | None = "no server has answered"
        with trio.move_on_after(seconds):
            while True:
                statuses = await ask_statuses(self.config, self.ids)
                applied = {server: status.get("applied_index") for server, status in statuses.items()}
                obstacle = why_no_leader(statuses)
                if obstacle is None and (is_busy or len({*applied.values()}) == 1):
                    return statuses
                obstacle = obstacle or f"they have applied different entries: {applied}"
                await trio.sleep(POLL_SECONDS)
        raise NotReady(f"the servers don't agree within {seconds:.0f} s: {obstacle}")


def disk_of(directory: Path, server: int) -> Path:
    """Return the directory of a server's disk, which may have its own file system."""
    return directory / "disks" / str(server)
