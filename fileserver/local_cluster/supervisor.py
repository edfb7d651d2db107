"""Run the servers of a local cluster as child processes, until a signal stops them.

A server that ends is reported and not restarted. The user can start it again with ``bin/fileserver``; the supervisor
then finds it through its pid file (:mod:`fileserver.local_cluster.restarted_server`), reports its end, and stops it
together with the others.

The supervisor holds a pid file, too. If it is killed, its servers keep running. The next supervisor refuses to start
and says how to stop them. It doesn't adopt them: they may have another version or configuration.
"""

from __future__ import annotations

import errno
import os
import shlex
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import trio

from fileserver.client import ClientError
from fileserver.config import ClusterConfig, ServerConfig
from fileserver.host.durable_file import make_server_directory
from fileserver.host.ports.perimeter import is_open
from fileserver.host.process import shutdown
from fileserver.host.process.programs import how_it_ended, program
from fileserver.local_cluster import registry
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.directory import CONFIG_NAME, PID_NAME, Unusable, already_running, last_line
from fileserver.local_cluster.launcher import LocalCluster
from fileserver.local_cluster.processes import Process, wait_for_end
from fileserver.local_cluster.readiness import POLL_SECONDS, wait_until_ready
from fileserver.local_cluster.resizing import change_members
from fileserver.local_cluster.restarted_server import RestartedServer
from fileserver.platforms import server_sockets
from fileserver.server.directory import members_file, pidfile, stop_reason
from fileserver.server.directory.stop_reason import StopReason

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

    Also return if all servers have ended before the cluster was ready.

    Args:
        config: as :func:`fileserver.local_cluster.directory.prepare` returned it.
        directory: the cluster's directory.
        report: called with each line for the user.
        stopped: called when all servers have stopped (:func:`fileserver.host.process.shutdown.handled_signals`).
        wanted: the servers that the cluster is to have once it runs, if others.

    Returns:
        The exit status: 0 after a clean stop; 1 if the cluster never got ready, or a server had to be killed.

    Raises:
        Unusable: another process has started the cluster since it was prepared, or one on the same ports.
        OSError: the directory isn't writable.
    """
    try:
        with (
            pidfile.held(directory / PID_NAME),
            _ports_claimed(config),
            trio.open_signal_receiver(*shutdown.stop_signals()) as signals,
        ):
            supervisor = _Supervisor(LocalCluster(config, directory), report)
            try:
                async with trio.open_nursery() as nursery:
                    supervisor.start(nursery, wanted)
                    await anext(signals)
                    nursery.cancel_scope.cancel()
            finally:
                with trio.CancelScope(shield=True):
                    is_clean = await supervisor.stop(signals)
                    stopped()
            return 0 if is_clean else 1
    except pidfile.AlreadyRunning as error:
        raise already_running(error) from error


@contextmanager
def _ports_claimed(config: ClusterConfig) -> Iterator[None]:
    """Keep other supervisors off the cluster's ports, which look free until the servers have started. Raises Unusable.

    Otherwise the servers of two directories could form one cluster, or those of one could answer for the other. Each
    claim is a socket, so it is released however the process exits.
    """
    with ExitStack() as stack:
        for address in (server.client for server in config.servers):
            try:
                server_sockets.claim_address(stack, f"quintet {address}", (address.host, address.port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    raise Unusable(f"{address}: port {address.port} is in use by another local cluster") from error
        yield


class _Supervisor:
    """Tells the user what happens to the servers."""

    def __init__(self, cluster: LocalCluster, report: Report) -> None:
        self._cluster = cluster
        self._report = report
        self._wait = trio.CancelScope()
        self._was_ready = False
        self._unreported: set[int] = set()
        """The servers whose end hasn't been reported yet. Several can end at the same moment."""
        self._has_failed = False

    def start(self, nursery: trio.Nursery, wanted: ClusterConfig | None) -> None:
        """Start all servers, and watch them in the nursery, which is cancelled if the cluster fails to start."""
        self._remember()
        for server_id in self._cluster.ids:
            self._launch(server_id, nursery)
        nursery.start_soon(self._announce_ready, nursery, wanted)

    def _remember(self) -> None:
        """Let bin/fs find the cluster."""
        cluster = self._cluster
        pid_files = [cluster.directory / PID_NAME, *map(self._pid_file, cluster.ids)]
        registry.remember(cluster.directory, cluster.addresses, pid_files, client_files(cluster.config))

    def _launch(self, server_id: int, nursery: trio.Nursery) -> None:
        self._cluster.launch(server_id)
        self._unreported.add(server_id)
        nursery.start_soon(self._watch, server_id, nursery.cancel_scope)

    async def _resize(self, wanted: ClusterConfig, nursery: trio.Nursery) -> None:
        """Change the members of the running cluster, and start those that are new."""
        cluster = self._cluster
        try:
            members = await trio.to_thread.run_sync(change_members, cluster.config, wanted.servers)
        except ClientError as error:
            self._report(f"the cluster still has {len(cluster.ids)} servers: {error}")
            return
        for server in wanted.servers:
            if server not in cluster.config.servers:
                place = cluster.directory_of(server.server_id)
                make_server_directory(place)
                members_file.write(place, members)
                if server.server_id in cluster.ended():  # The server has just left, and now joins again.
                    cluster.forget(server.server_id)
                self._launch(server.server_id, nursery)
        self._use(wanted.servers)

    def _use(self, servers: tuple[ServerConfig, ...]) -> None:
        """Note that the cluster has other servers."""
        self._cluster.set_for_next_starts(servers=servers)
        self._remember()

    async def _wait_until_ready(self) -> str:
        while True:
            with trio.CancelScope() as self._wait:
                return await wait_until_ready(self._cluster.config, self._report)
            # A server has left the cluster: wait for the others.

    async def _announce_ready(self, nursery: trio.Nursery, wanted: ClusterConfig | None) -> None:
        line = await self._wait_until_ready()
        if wanted is not None and wanted.servers != self._cluster.config.servers:
            await self._resize(wanted, nursery)
            line = await self._wait_until_ready()
        self._was_ready = True
        config = self._cluster.config
        directory = self._cluster.directory.resolve()
        files = client_files(config)
        others = f"; clients elsewhere need {files.ca.resolve()}" if files and files.ca else ""
        first = config.servers[0]
        for label, port, address in (("web page", "http", first.http), ("S3", "s3", first.s3)):
            if address:
                scheme = "https" if config.tls_of(port) else "http"
                line += f"; {label} at {scheme}://{address}"
        self._report(f"{line}; data in {directory}; connect with {self._client_command()}{others}")

    def _client_command(self) -> str:
        """Return the command that connects to this cluster."""
        command = [program("fs")]
        has_other_default = "QUINTET_SERVERS" in os.environ or os.path.exists(registry.login_path())
        if has_other_default or registry.default_servers() != self._cluster.addresses:
            command += ["--servers", ",".join(map(str, self._cluster.addresses))]
        return shlex.join(command)

    async def _watch(self, server_id: int, scope: trio.CancelScope) -> None:
        """Report when a server ends, also after it has been started again."""
        status = await wait_for_end(self._cluster.process(server_id))
        self._unreported.discard(server_id)
        pid_file = self._pid_file(server_id)
        log_file = self._cluster.log_file(server_id)
        last_seen = pidfile.version(pid_file)
        # A server that fails at once may not have removed the reason for its previous stop.
        reason = stop_reason.read(pid_file.parent) if status == 0 else None
        how = how_it_ended(status)
        if status > 0:
            how += f": {last_line(log_file)}"
        self._report_end(server_id, how, reason, scope)
        while reason is not StopReason.LEFT_CLUSTER:
            version = pidfile.version(pid_file)
            if version not in (None, last_seen):
                last_seen = version
                await wait_for_end(RestartedServer(pid_file))
                reason = stop_reason.read(pid_file.parent)
                self._report_end(server_id, "was started again, and has ended", reason, scope)
            await trio.sleep(POLL_SECONDS)

    def _report_end(self, server_id: int, how: str, reason: StopReason | None, scope: trio.CancelScope) -> None:
        """Report that a server has ended, and how to start it again. Give up if no server is left at startup."""
        cluster = self._cluster
        if reason is StopReason.LEFT_CLUSTER:
            self._report(f"server {server_id} has left the cluster")
            if server_id in cluster.ids and len(cluster.ids) > 1:
                # The server was removed shortly before the last stop, so its files still called it a member.
                self._use(tuple(each for each in cluster.config.servers if each.server_id != server_id))
                self._wait.cancel()
            return
        config_file = str(cluster.directory.resolve() / CONFIG_NAME)
        command = [program("fileserver"), "--config", config_file, "--id", str(server_id)]
        if is_open():
            command.append("--open")
        was_stopped = reason is StopReason.CLIENT
        if was_stopped:
            self._report(f"server {server_id} was stopped by a client")
        else:
            self._report(f"server {server_id} {how}; to start it again: {shlex.join(command)}")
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

    def _pid_file(self, server_id: int) -> Path:
        return self._cluster.directory_of(server_id) / PID_NAME

    def _running(self) -> dict[int, Process]:
        """Return the processes of the servers that run, by server id."""
        running = {}
        ended = self._cluster.ended()
        for server_id in self._cluster.running:
            pid_file = self._pid_file(server_id)
            if server_id not in ended:
                running[server_id] = self._cluster.process(server_id)
            elif pidfile.is_held(pid_file):
                running[server_id] = RestartedServer(pid_file)
        return running

    async def stop(self, signals: AsyncIterator[int]) -> bool:
        """Stop every server; kill those that take too long, or all of them when another signal asks for it.

        Returns:
            Whether all servers stopped cleanly, and the cluster hadn't failed before.
        """
        running = self._running()
        if running:
            self._report("stopping")
        for process in running.values():
            process.send_signal(signal.SIGTERM)
            if not isinstance(process, RestartedServer):
                process.send_signal(signal.SIGCONT)  # A suspended process handles SIGTERM only after this.

        async def kill_at_next_signal() -> None:
            await shutdown.skip_repeats(signals)
            async for _ in signals:
                for process in running.values():
                    process.send_signal(signal.SIGKILL)

        async def wait_for(server_id: int, process: Process) -> None:
            try:
                status = await self._end_of(server_id, process)
                if status in (0, -signal.SIGTERM):  # SIGTERM ends a process that hasn't installed its handler yet.
                    return
                self._report(f"server {server_id} ended with status {status}")
            except (PermissionError, ProcessLookupError) as error:
                self._report(f"server {server_id} can't be stopped: {error.strerror}")
            self._has_failed = True

        async with trio.open_nursery() as outer:
            outer.start_soon(kill_at_next_signal)
            async with trio.open_nursery() as inner:
                for server_id, process in running.items():
                    inner.start_soon(wait_for, server_id, process)
            outer.cancel_scope.cancel()
        return not self._has_failed

    async def _end_of(self, server_id: int, process: Process) -> int:
        """Wait for a stopping process, and kill it if it takes too long; return its exit status."""
        with trio.move_on_after(STOP_SECONDS):
            return await wait_for_end(process)
        self._report(f"server {server_id} didn't stop within {STOP_SECONDS:.0f} s and is killed")
        process.send_signal(signal.SIGKILL)
        return await wait_for_end(process)
