"""Run the servers of a local cluster as child processes, until a signal stops them.

Each server runs in a session of its own. So ^C at the terminal reaches only the supervisor, which decides how the
servers stop. What a server writes to its standard streams, such as a traceback at startup, goes to its log file.

A server that ends is reported and not restarted. The user can start it again with ``bin/fileserver``; the supervisor
then finds it through its pid file (:mod:`fileserver.local_cluster.restarted_server`), reports its end, and stops it
together with the others.

The supervisor holds a pid file, too. If it is killed, its servers keep running. The next supervisor refuses to start
and says how to stop them. It doesn't adopt them: they may have another version or configuration.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

import attrs
import trio

from fileserver.client import ClientError
from fileserver.config import ClusterConfig, ServerConfig
from fileserver.host import shutdown
from fileserver.host.programs import how_it_ended, program
from fileserver.host.server_log import LOG_NAME, STOPPED_BY_CLIENT
from fileserver.local_cluster import registry
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.directory import (
    CONFIG_NAME,
    PID_NAME,
    already_running,
    has_left_cluster,
    last_line,
    open_log,
    server_command,
    server_directory,
)
from fileserver.local_cluster.readiness import wait_until_ready
from fileserver.local_cluster.resizing import change_members
from fileserver.local_cluster.restarted_server import POLL_SECONDS, RestartedServer
from fileserver.server.directory import members_file, pidfile
from fileserver.server.directory.durable_file import write_durably

STOP_SECONDS: Final = 20.0
"""A server that takes longer to stop is killed."""

Report = Callable[[str], None]


async def supervise(
    config: ClusterConfig,
    directory: Path,
    report: Report,
    stopped: Callable[[], None],
    wanted: ClusterConfig | None = None,
) -> int:
    """Run all servers until SIGINT, SIGTERM or SIGHUP, or until clients have stopped them.

    It also ends if all servers have ended before the cluster was ready.

    Args:
        config: as :func:`fileserver.local_cluster.directory.prepare` returned it.
        directory: the cluster's directory.
        report: called with each line for the user.
        stopped: called when all servers have stopped (:func:`fileserver.host.shutdown.handled_signals`).
        wanted: the servers that the cluster is to have once it runs, if others.

    Returns:
        The exit status: 0 after a clean stop; 1 if the cluster never got ready, or a server had to be killed.

    Raises:
        Unusable: another process has started the cluster since it was prepared.
        OSError: the directory isn't writable.
    """
    try:
        with pidfile.held(directory / PID_NAME), trio.open_signal_receiver(*shutdown.stop_signals()) as signals:
            cluster = _Cluster(config, directory, report, wanted)
            try:
                async with trio.open_nursery() as nursery:
                    await cluster.start(nursery)
                    await anext(signals)
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    is_clean = await cluster.stop(signals)
                    stopped()
            return 0 if is_clean else 1
    except pidfile.AlreadyRunning as error:
        raise already_running(error) from error


class _Cluster:
    """The server processes."""

    def __init__(self, config: ClusterConfig, directory: Path, report: Report, wanted: ClusterConfig | None) -> None:
        self._config = config
        self._wanted = wanted
        self._wait = trio.CancelScope()
        self._servers = {server.server_id: server for server in config.servers}
        """All that were started."""
        self._directory = directory
        self._report = report
        self._processes: dict[int, trio.Process] = {}
        self._was_ready = False
        self._unreported: set[int] = set()
        """The servers whose end hasn't been reported yet. Several can end at the same moment."""
        self._has_failed = False

    async def start(self, nursery: trio.Nursery) -> None:
        """Start all servers, and watch them in the nursery, which is cancelled if the cluster fails to start."""
        self._remember()
        for server in self._config.servers:
            await self._launch(server, nursery)
        nursery.start_soon(self._announce_ready, nursery)

    def _remember(self) -> None:
        """Let bin/fs find the cluster."""
        clients = [server.client for server in self._config.servers]
        registry.remember(
            self._directory,
            clients,
            [self._directory / PID_NAME, *map(self._pid_file, self._config.servers)],
            client_files(self._config),
        )

    async def _launch(self, server: ServerConfig, nursery: trio.Nursery) -> None:
        log_file = open_log(self._directory, server)
        try:
            process = await trio.lowlevel.open_process(
                server_command(self._directory, server.server_id),
                stdin=subprocess.DEVNULL,
                stdout=log_file,
                stderr=log_file,
                start_new_session=True,
            )
        finally:
            os.close(log_file)
        self._servers[server.server_id] = server
        self._processes[server.server_id] = process
        nursery.start_soon(self._watch, server, process, nursery.cancel_scope)

    async def _resize(self, wanted: ClusterConfig, nursery: trio.Nursery) -> None:
        """Change the members of the running cluster, and start those that are new."""
        try:
            members = await trio.to_thread.run_sync(change_members, self._config, wanted.servers)
        except ClientError as error:
            self._report(f"the cluster still has {len(self._config.servers)} servers: {error}")
            return
        for server in wanted.servers:
            if server not in self._config.servers:
                place = server_directory(self._directory, server)
                place.mkdir(mode=0o700, exist_ok=True)
                members_file.write(place, members)
                await self._launch(server, nursery)
        self._use(wanted)

    def _use(self, config: ClusterConfig) -> None:
        """Note that the cluster has other servers."""
        self._config = config
        write_durably(self._directory / CONFIG_NAME, config.to_json())
        self._remember()

    async def _wait_until_ready(self) -> str:
        while True:
            with trio.CancelScope() as self._wait:
                return await wait_until_ready(self._config, self._report)
            # A server has left the cluster: wait for the others.

    async def _announce_ready(self, nursery: trio.Nursery) -> None:
        line = await self._wait_until_ready()
        if self._wanted is not None and self._wanted.servers != self._config.servers:
            await self._resize(self._wanted, nursery)
            line = await self._wait_until_ready()
        self._was_ready = True
        files = client_files(self._config)
        others = f"; clients elsewhere need {files.ca.resolve()}" if files and files.ca else ""
        if s3 := self._config.servers[0].s3:
            line += f"; S3 at {'https' if self._config.tls_of('s3') else 'http'}://{s3}"
        self._report(f"{line}; data in {self._directory.resolve()}; connect with {self._client_command()}{others}")

    def _client_command(self) -> str:
        """Return the command that connects to this cluster."""
        clients = tuple(server.client for server in self._config.servers)
        command = [program("fs")]
        if "QUINTET_SERVERS" in os.environ or registry.default_servers() != clients:
            command += ["--servers", ",".join(map(str, clients))]
        return shlex.join(command)

    async def _watch(self, server: ServerConfig, process: trio.Process, scope: trio.CancelScope) -> None:
        """Report when a server ends, also after it has been started again."""
        self._unreported.add(server.server_id)
        status = await process.wait()
        self._unreported.discard(server.server_id)
        pid_file = self._pid_file(server)
        last_seen = pidfile.version(pid_file)
        how = how_it_ended(status)
        if status > 0:
            how += f": {last_line(server_directory(self._directory, server) / LOG_NAME)}"
        self._report_end(server, how, scope)
        while not self._has_left(server):
            version = pidfile.version(pid_file)
            if version not in (None, last_seen):
                last_seen = version
                await RestartedServer(pid_file).wait()
                self._report_end(server, "was started again, and has ended", scope)
            await trio.sleep(POLL_SECONDS)

    def _report_end(self, server: ServerConfig, how: str, scope: trio.CancelScope) -> None:
        """Report that a server has ended, and how to start it again. Give up if no server is left at startup."""
        if self._has_left(server):
            self._report(f"server {server.server_id} has left the cluster")
            if server in self._config.servers and len(self._config.servers) > 1:
                # It was removed shortly before the last stop, so its files still called it a member.
                remaining = tuple(each for each in self._config.servers if each != server)
                self._use(attrs.evolve(self._config, servers=remaining))
                self._wait.cancel()
            return
        config_file = str(self._directory.resolve() / CONFIG_NAME)
        command = [program("fileserver"), "--config", config_file, "--id", str(server.server_id)]
        was_stopped = STOPPED_BY_CLIENT in last_line(server_directory(self._directory, server) / LOG_NAME)
        if was_stopped:
            self._report(f"server {server.server_id} was stopped by a client")
        else:
            self._report(f"server {server.server_id} {how}; to start it again: {shlex.join(command)}")
        if self._unreported or self._running():
            return
        if was_stopped:
            self._report("all servers have stopped")
            scope.cancel()
        elif self._was_ready:
            self._report("no server is left; start them again with the commands above, or press ^C to end this program")
        else:
            self._report("no server is left")
            self._has_failed = True
            scope.cancel()

    def _has_left(self, server: ServerConfig) -> bool:
        return has_left_cluster(server_directory(self._directory, server) / LOG_NAME)

    def _pid_file(self, server: ServerConfig) -> Path:
        return server_directory(self._directory, server) / PID_NAME

    def _running(self) -> dict[int, trio.Process | RestartedServer]:
        """Return the processes of the servers that run, by server id."""
        running: dict[int, trio.Process | RestartedServer] = {}
        for server_id, process in self._processes.items():
            pid_file = self._pid_file(self._servers[server_id])
            if process.returncode is None:
                running[server_id] = process
            elif pidfile.is_held(pid_file):
                running[server_id] = RestartedServer(pid_file)
        return running

    async def stop(self, signals: AsyncIterator[int]) -> bool:
        """Stop every server; kill those that take too long, or all of them when another signal asks for it.

        Returns:
            Whether all servers stopped cleanly, and the cluster hadn't failed before.
        """
        running = self._running()
        is_clean = not self._has_failed
        if running:
            self._report("stopping")
        for process in running.values():
            process.terminate()
            if isinstance(process, trio.Process):
                process.send_signal(signal.SIGCONT)  # A suspended process handles SIGTERM only after this.

        async def kill_at_next_signal() -> None:
            await shutdown.skip_repeats(signals)
            async for _ in signals:
                for process in running.values():
                    process.kill()

        async def wait_for(server_id: int, process: trio.Process | RestartedServer) -> None:
            try:
                status = await self._end_of(server_id, process)
                if status in (0, -signal.SIGTERM):  # SIGTERM ends a process that hasn't installed its handler yet.
                    return
                self._report(f"server {server_id} ended with status {status}")
            except (PermissionError, ProcessLookupError) as error:
                self._report(f"server {server_id} can't be stopped: {error.strerror}")
            nonlocal is_clean
            is_clean = False

        async with trio.open_nursery() as outer:
            outer.start_soon(kill_at_next_signal)
            async with trio.open_nursery() as inner:
                for server_id, process in running.items():
                    inner.start_soon(wait_for, server_id, process)
            outer.cancel_scope.cancel()
        return is_clean

    async def _end_of(self, server_id: int, process: trio.Process | RestartedServer) -> int:
        """Wait for a stopping process, and kill it if it takes too long; return its exit status."""
        with trio.move_on_after(STOP_SECONDS):
            return await process.wait()
        self._report(f"server {server_id} didn't stop within {STOP_SECONDS:.0f} s and is killed")
        process.kill()
        return await process.wait()
