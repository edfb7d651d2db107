"""Power cuts while a server is set up. What has succeeded is complete, and anything else can be run again."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from enum import IntEnum
from pathlib import Path
from typing import Final

from tests.stage5_evidence.power_cuts.clients import Clients, retry
from tests.stage5_evidence.power_cuts.cluster import ClusterOnMachines, await_server, client_port
from tests.stage5_evidence.power_cuts.connection import Connection
from tests.stage5_evidence.power_cuts.failures import PATIENCE_SECONDS, Violation
from tests.stage5_evidence.power_cuts.machines import Machines
from tests.stage5_evidence.power_cuts.programs import Command
from tests.stage5_evidence.power_cuts.scenarios.sweep import sweep
from tests.stage5_evidence.power_cuts.workloads import SmallFiles

_SECRET: Final = "only-for-power-cuts-7Kq2Vw9X"
_STANDALONE_PORT: Final = 8080
_WRITE_SECONDS: Final = 3


def first_start(machines: Machines) -> Iterator[None]:
    """Cut the power while a server with a hand-written configuration creates its directory."""
    cluster = ClusterOnMachines(machines, 1)

    def prepare() -> None:
        machines.install(cluster.ids)
        cluster.clients = Clients([SmallFiles()])

    def attempt() -> None:
        if cluster.start():
            with suppress(OSError), Connection(cluster.ports[0], _WRITE_SECONDS) as connection:
                cluster.clients.workloads[0].step(connection, cluster.clients.ledger, machines.random)

    def check(_: None) -> None:
        cluster.start()
        cluster.check_servers()

    return sweep(machines, prepare=prepare, attempt=attempt, check=check)


def standalone(machines: Machines) -> Iterator[None]:
    """Cut the power while ``fileserver standalone`` sets itself up and creates a bucket."""
    directory = machines.path(1) / "volume"
    log_in = f"auth admin {_SECRET}"

    def start() -> bool:
        command = "fileserver", "--dir", directory, "--log-to-stderr", "standalone"
        process = machines.programs.start(command, QUINTET_ADMIN_SECRET=_SECRET, QUINTET_BUCKETS="photos")
        return await_server(machines, process, _STANDALONE_PORT, log_in)

    def attempt() -> bool:
        if start():
            with suppress(OSError), Connection(_STANDALONE_PORT, _WRITE_SECONDS) as connection:
                connection.execute(log_in)
                connection.execute("write photos/a", b"hello")
                return True
        return False

    def check(is_written: bool) -> None:
        def check_files(connection: Connection) -> None:
            connection.execute(log_in)
            files = connection.dump()
            if "photos/" not in files or (is_written and files.get("photos/a") != b"hello"):
                raise Violation(f"the standalone server has only {sorted(files)}")

        start()
        retry(_STANDALONE_PORT, check_files)
        machines.programs.kill()
        machines.programs.run(("fileserver", "check", directory))

    return sweep(machines, prepare=lambda: machines.install([1]), attempt=attempt, check=check)


def init(machines: Machines) -> Iterator[None]:
    """Cut the power during ``fileserver init``, and the first start after it."""
    setup = _Setup(machines, 1)
    return sweep(machines, prepare=setup.prepare, attempt=setup.attempt, check=setup.check)


def join(machines: Machines) -> Iterator[None]:
    """Cut the power of both machines while a second server joins."""
    setup = _Setup(machines, 2)
    return sweep(machines, prepare=setup.prepare, attempt=setup.attempt, check=setup.check)


class _Progress(IntEnum):
    """The last step that has succeeded."""

    NONE = 0
    SET_UP = 1
    WRITTEN = 2


class _Setup:
    """Sets up the first or the second server of a cluster with TLS and users, and writes a file."""

    def __init__(self, machines: Machines, server: int) -> None:
        self._machines: Final = machines
        self._programs: Final = machines.programs
        self._server: Final = server
        self._token_file: Final = machines.home / "token"
        self._token_file.write_text(_SECRET)
        login = "--ca", self._directory(1) / "ca.pem", "--user", "admin", "--token-file", self._token_file
        self._fs: Final[Command] = "fs", "--servers", f"127.0.0.1:{client_port(1)}", *login
        self._await_health: Final[Command] = *self._fs, "health", "--wait", PATIENCE_SECONDS - 10

    def prepare(self) -> None:
        self._machines.install(range(1, self._server + 1))
        if self._server > 1:
            self._programs.run(self._set_up(1))
            self._start(1)
            self._programs.run(self._await_health)

    def attempt(self) -> _Progress:
        if not self._machines.attempt(self._set_up(self._server)):
            return _Progress.NONE
        self._start(self._server)
        self._machines.attempt(self._await_health)
        is_written = self._machines.attempt((*self._fs, "write", "greeting", "hello"))
        return _Progress.WRITTEN if is_written else _Progress.SET_UP

    def check(self, progress: _Progress) -> None:
        if self._server > 1:
            self._start(1)
            if progress is _Progress.NONE:
                # The interrupted join may have added its server, so the cluster serves but can't be healthy yet.
                self._programs.run((*self._fs, "ls"))
        if progress is _Progress.NONE:
            self._programs.run(self._set_up(self._server))
        self._start(self._server)
        self._programs.run(self._await_health)
        if progress is _Progress.WRITTEN:
            self._programs.run((*self._fs, "stat", "greeting"))
        self._programs.run((*self._fs, "write", "probe", "hello"))
        self._programs.kill()
        self._programs.run(*(("fileserver", "check", self._directory(each)) for each in range(1, self._server + 1)))

    def _directory(self, server: int) -> Path:
        return self._machines.path(server) / "lib/quintet"

    def _set_up(self, server: int) -> Command:
        options = "--dir", self._directory(server), "--host", "127.0.0.1", "--port", client_port(server)
        if server == 1:
            return "fileserver", "init", "--admin-token-file", self._token_file, *options
        *_, join_token = re.findall(r"join token: (\S+)", self._programs.output())
        return "fileserver", "join", join_token, *options

    def _start(self, server: int) -> None:
        """Start a server, and wait until it listens or the power fails."""
        process = self._programs.start(("fileserver", "--dir", self._directory(server), "--log-to-stderr"))
        await_server(self._machines, process, client_port(server), probe=None)
