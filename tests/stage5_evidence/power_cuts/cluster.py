"""Servers with a hand-written configuration, each on its own machine."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from tests.stage5_evidence.power_cuts.clients import Clients, Load
from tests.stage5_evidence.power_cuts.connection import Connection, ServerBusy, request
from tests.stage5_evidence.power_cuts.failures import Violation, wait_until
from tests.stage5_evidence.power_cuts.machines import Machines
from tests.stage5_evidence.power_cuts.programs import Command, Process
from tests.stage5_evidence.power_cuts.workloads import MIB
from tests.support.clusters import ROOT

_PORT_BASES: Final = {"client": 27000, "http": 27100, "peer": 27200}
"""The network namespace is private, so all ports are free."""
_SMALL_LIMITS: Final = {"snapshot_log_bytes": MIB, "history_bytes": MIB, "content_memory_bytes": MIB // 8}
"""With these, a few seconds of writes cause snapshots, compaction, sealed small files and the removal of blobs."""
_PROBE_SECONDS: Final = 1


def client_port(server: int) -> int:
    """Return the port of a server's line protocol."""
    return _PORT_BASES["client"] + server


def await_server(machines: Machines, process: Process, port: int, probe: str | None = "stat probe") -> bool:
    """Wait until a server answers a request, and return True. Return False if the power fails first.

    Without a request, it is enough that the server accepts a connection.
    """

    def answers() -> bool:
        if process.poll() is not None and machines.has_power():
            raise Violation(f"a server exits with status {process.returncode}")
        try:
            with Connection(port, _PROBE_SECONDS) as connection:
                if probe is None:
                    return True
                connection.send(request(probe))
                return connection.receive().word in (b"OK", b"STAT", b"ERR_FILE_NOT_FOUND")
        except OSError as error:
            return isinstance(error, ServerBusy)

    wait_until(f"the server on port {port} answers", lambda: not machines.has_power() or answers())
    return machines.has_power()


class ClusterOnMachines:
    """The servers 1 to ``size``, and their clients."""

    def __init__(self, machines: Machines, size: int, clients: Clients | None = None) -> None:
        self.ids: Final = range(1, size + 1)
        self.ports: Final = [client_port(server) for server in self.ids]
        self.fs: Final[Command] = "fs", "--servers", ",".join(f"127.0.0.1:{port}" for port in self.ports)
        self.clients = clients or Clients()
        self._machines: Final = machines
        self._processes: Final[dict[int, Process]] = {}
        self._config: Final = machines.home / f"cluster-of-{size}.json"
        servers = [
            {"id": server, **{name: f"127.0.0.1:{base + server}" for name, base in _PORT_BASES.items()}}
            for server in self.ids
        ]
        self._config.write_text(json.dumps({"cluster": "power", "servers": servers, **_SMALL_LIMITS}))

    def directory(self, server: int) -> Path:
        """Return a server's ``--dir``, which it has to create itself."""
        return self._machines.path(server) / "lib/quintet"

    def launch(self, server: int, checkout: Path = ROOT, directory: Path | None = None) -> None:
        """Start a server without waiting for it."""
        options = "--config", self._config, "--id", server, "--dir", directory or self.directory(server)
        self._processes[server] = self._machines.programs.start(("fileserver", *options, "--log-to-stderr"), checkout)

    def start(self, checkout: Path = ROOT) -> bool:
        """Start the servers that aren't running. Return True once all answer, or False if the power fails first."""
        for server in self.ids:
            if server not in self._processes or self._processes[server].poll() is not None:
                self.launch(server, checkout)
        return all(await_server(self._machines, self._processes[each], client_port(each)) for each in self.ids)

    def stop(self, server: int) -> None:
        """Stop a server gracefully."""
        process = self._processes[server]
        process.terminate()
        wait_until(f"server {server} stops", lambda: process.poll() is not None)

    def start_load(self) -> Load:
        """Start the workloads."""
        return Load(self.clients, self.ports, self._machines.random)

    def crash_under_load(self, steps: int, checkout: Path = ROOT) -> None:
        """Run the workloads, kill the servers without cutting the power, restart them, and check their files."""
        load = self.start_load()
        load.wait_for_steps(steps, self._machines.has_power)
        self._machines.programs.kill()
        load.finish()
        self.start(checkout)
        self._check_files()

    def check_disks(self) -> None:
        """Run ``fileserver check`` on the stopped servers, which have had no chance to repair anything."""
        self._machines.programs.run(*(("fileserver", "check", self.directory(server)) for server in self.ids))

    def check_servers(self) -> None:
        """Check that the running servers have everything that was acknowledged, and agree."""
        self._check_files()
        self._machines.programs.run((*self.fs, "verify"))

    def recover(self) -> None:
        """Check the disks after a power cut, start the servers, and check those."""
        self.check_disks()
        self.start()
        self.check_servers()

    def _check_files(self) -> None:
        random = self._machines.random
        self.clients.check(random.choice(self.ports), random)
