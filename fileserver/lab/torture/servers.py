"""The server processes: starts, kills, pauses and queries them.

Invariants: signals go only to processes that were started here and haven't been waited for. `deaths` reports servers
that ended by themselves.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import attrs
import trio

from fileserver.config import Address
from fileserver.host.programs import module_command
from fileserver.lab.replies import BadReply, ReplyBuffer
from fileserver.lab.torture.network.networks import FaultyNetwork
from fileserver.lab.torture.preload import Controls

ASK_SECONDS = 2.0
POLL_SECONDS = 0.05
END_POLL_SECONDS = 0.005
STOP_SECONDS = 30.0
Status = dict[str, Any]


class TimedOut(Exception):
    """Something didn't happen in time. The text says what."""


class NotRunning(Exception):
    """A server that should run has ended."""


@attrs.frozen(slots=True)
class Death:
    """A server that ended by itself."""

    server: int
    status: int
    said: str
    """The end of its log and of its output."""

    def __str__(self) -> str:
        """Describe the death for people."""
        return f"server {self.server} ended by itself with {self.status}: {self.said}"


@attrs.define(slots=True, eq=False)
class _Server:
    """What is known about one server."""

    directory: Path
    """Its data."""
    notes: Path
    """Its log and output, on a disk that is never full."""
    controls: Controls
    process: subprocess.Popen[bytes] | None = None
    is_paused: bool = False
    is_expected_to_end: bool = False
    starts: int = 0


class Servers:
    """All servers of the cluster."""

    def __init__(
        self,
        ids: Iterable[int],
        directory: Path,
        network: FaultyNetwork,
        library: Path | None,
        settings: Mapping[str, object],
    ) -> None:
        """Write the configurations. Nothing runs yet.

        Args:
            ids: the ids of the servers.
            directory: the directory of the run.
            network: the network that connects them.
            library: a library to preload, see `fileserver.lab.torture.preload`.
            settings: additional keys of cluster.json.
        """
        self.ids = tuple(ids)
        self.network = network
        self.directory = directory
        self._deaths: list[Death] = []
        self._servers: dict[int, _Server] = {}
        for server in self.ids:
            notes = directory / "notes" / f"server-{server}"
            data = disk_of(directory, server) / f"server-{server}"
            data.mkdir(parents=True, mode=0o700)
            notes.mkdir(parents=True)
            self._servers[server] = _Server(data, notes, Controls(library, notes / "page"))
            (notes / "cluster.json").write_text(json.dumps(self._configuration(server, settings), indent=1))

    def _configuration(self, server: int, settings: Mapping[str, object]) -> dict[str, object]:
        """Return the cluster.json of one server, with the addresses at which it reaches the others."""
        rows = []
        for other in self.ids:
            addresses = self.network.addresses(other)
            peer = addresses.peer if other == server else self.network.peer_address((server, other))
            ports = {"client": addresses.client, "http": addresses.http, "s3": addresses.s3, "peer": peer}
            rows.append({"id": other, **{key: str(address) for key, address in ports.items()}})
        return {"cluster": "torture", "servers": rows, **settings}

    # Where things are

    def directory_of(self, server: int) -> Path:
        """Return the directory of a server's data."""
        return self._servers[server].directory

    def client_address(self, server: int) -> Address:
        """Return a server's address for clients."""
        return self.network.addresses(server).client

    def s3_address(self, server: int) -> Address:
        """Return a server's address for S3."""
        return self.network.addresses(server).s3

    def controls(self, server: int) -> Controls:
        """Return the controls of a server's disk speed and clock."""
        return self._servers[server].controls

    def log(self, server: int, offset: int = 0) -> str:
        """Return a server's log from byte ``offset`` on."""
        return _tail(self._servers[server].notes / "server.log", offset)

    def log_size(self, server: int) -> int:
        """Return the size of a server's log in bytes."""
        path = self._servers[server].notes / "server.log"
        return path.stat().st_size if path.exists() else 0

    def printed(self, server: int) -> str:
        """Return what a server has written to its standard streams."""
        return _tail(self._servers[server].notes / "output", 0)

    # Processes

    def launch(self, server: int) -> None:
        """Start a server, without waiting for it."""
        each = self._servers[server]
        assert each.process is None, f"server {server} runs"
        # The log is a link to another disk, so that a server can log that its own disk is full.
        link = each.directory / "server.log"
        if not link.is_symlink():
            link.symlink_to(each.notes / "server.log")
        command = [*module_command("fileserver.cli.fileserver"), "--config", str(each.notes / "cluster.json")]
        command += ["--id", str(server), "--dir", str(each.directory)]
        with (each.notes / "output").open("ab") as output, self.network.network_of(server):
            each.process = subprocess.Popen(
                command,
                env={**os.environ, **each.controls.environment()},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        each.is_expected_to_end = False
        each.is_paused = False
        each.starts += 1

    def is_running(self, server: int) -> bool:
        """Return whether a server was started and hasn't been ended since. A paused server is running."""
        return self._servers[server].process is not None

    def process_id(self, server: int) -> int:
        """Return the process id of a running server. Raises NotRunning."""
        return self._process(server).pid

    def _process(self, server: int) -> subprocess.Popen[bytes]:
        process = self._servers[server].process
        if process is None:
            raise NotRunning(f"server {server} doesn't run")
        return process

    def process_state(self, server: int) -> str:
        """Return the state of a process as ``ps`` shows it: T means stopped. Empty if there is no such process."""
        try:
            text = Path(f"/proc/{self.process_id(server)}/stat").read_text()
        except OSError:
            return ""
        return text.rpartition(")")[2].split()[0]

    async def kill(self, servers: Sequence[int]) -> list[int]:
        """Send SIGKILL to all of these at once; wait for them and return their exit statuses. Raises NotRunning."""
        processes = [self._process(server) for server in servers]
        for server, process in zip(servers, processes, strict=True):
            self._servers[server].is_expected_to_end = True
            process.kill()
        return [await self._reap(self._servers[server]) for server in servers]

    async def stop(self, server: int) -> int:
        """Send SIGTERM and return the exit status. Kill the server if it doesn't stop in time. Raises NotRunning."""
        each = self._servers[server]
        process = self._process(server)
        each.is_expected_to_end = True
        process.terminate()
        return await self._reap(each, STOP_SECONDS)

    async def exit_status(self, server: int, seconds: float) -> int | None:
        """Wait for a server to end by itself and return its exit status; None if it still runs when the time is up.

        Raises:
            NotRunning: it had already ended.
        """
        status = await self._until_ended(self._process(server), seconds)
        if status is not None:
            self._servers[server].process = None
        return status

    async def _until_ended(self, process: subprocess.Popen[bytes], seconds: float) -> int | None:
        # Polled, because a waiting thread would delay the end of the program.
        for _ in range(round(seconds / END_POLL_SECONDS)):
            if process.poll() is not None:
                break
            await trio.sleep(END_POLL_SECONDS)
        return process.poll()

    def expect_end(self, server: int, *, is_expected: bool = True) -> None:
        """Set whether a server may end by itself without being reported by `deaths`."""
        self._servers[server].is_expected_to_end = is_expected

    async def _reap(self, each: _Server, seconds: float = STOP_SECONDS) -> int:
        process = each.process
        assert process is not None
        status = await self._until_ended(process, seconds)
        if status is None:
            process.kill()
            status = process.wait()
        each.process = None
        each.is_paused = False
        return status

    def pause(self, server: int) -> None:
        """Send SIGSTOP. Raises NotRunning."""
        self._signal(server, signal.SIGSTOP)
        self._servers[server].is_paused = True

    def resume(self, server: int) -> None:
        """Send SIGCONT. Raises NotRunning."""
        self._signal(server, signal.SIGCONT)
        self._servers[server].is_paused = False

    def _signal(self, server: int, number: int) -> None:
        self._process(server).send_signal(number)

    def deaths(self) -> list[Death]:
        """Return the servers that have ended by themselves, each only once. They no longer count as running."""
        found = []
        for server, each in self._servers.items():
            if each.process is not None and not each.is_expected_to_end and each.process.poll() is not None:
                said = f"{self.log(server)[-2000:]}\n{self.printed(server)[-4000:]}".strip()
                found.append(Death(server, each.process.returncode, said))
                each.process = None
        return found

    def end_all(self) -> list[int]:
        """Kill all servers that still run; return their ids."""
        left = {server: each for server, each in self._servers.items() if each.process is not None}
        for each in left.values():
            assert each.process is not None
            each.is_expected_to_end = True
            each.process.kill()
        for each in left.values():
            assert each.process is not None
            each.process.wait()
            each.process = None
        for each in self._servers.values():
            each.controls.close()
        return list(left)

    # What servers say

    async def status(self, server: int) -> Status | None:
        """Return a server's status; None if it doesn't answer."""
        with trio.move_on_after(ASK_SECONDS):
            return await ask_status(self.client_address(server))
        return None

    async def statuses(self) -> dict[int, Status]:
        """Return the status of each server that answers."""
        found: dict[int, Status] = {}

        async def ask(server: int) -> None:
            status = await self.status(server)
            if status is not None:
                found[server] = status

        async with trio.open_nursery() as nursery:
            for server, each in self._servers.items():
                if each.process is not None and not each.is_paused:
                    nursery.start_soon(ask, server)
        return found

    async def leader(self) -> int | None:
        """Return the leader of the newest known term; None if nobody leads."""
        statuses = (await self.statuses()).values()
        leaders = [status for status in statuses if status["role"] == "leader"]
        return max(leaders, key=lambda status: int(status["term"]))["id"] if leaders else None

    async def until_agreed(self, seconds: float) -> dict[int, Status]:
        """Wait until all servers name the same leader and have applied the same entries; return their statuses.

        Raises:
            TimedOut: they don't.
        """
        statuses: dict[int, Status] = {}
        with trio.move_on_after(seconds):
            while True:
                statuses = await self.statuses()
                seen = {(status["leader"], status["term"], status["applied_index"]) for status in statuses.values()}
                if len(statuses) == len(self.ids) and len(seen) == 1 and statuses[self.ids[0]]["leader"] is not None:
                    return statuses
                await trio.sleep(POLL_SECONDS)
        says = {
            server: [status[key] for key in ("role", "term", "leader", "applied_index")]
            for server, status in statuses.items()
        }
        raise TimedOut(f"the servers don't agree within {seconds:.0f} s; role, term, leader, applied: {says}")


def disk_of(directory: Path, server: int) -> Path:
    """Return the directory of a server's disk, which may have its own file system."""
    return directory / "disks" / str(server)


async def ask_status(address: Address) -> Status | None:
    """Return a server's status; None if there is no valid answer."""
    buffer = ReplyBuffer()
    try:
        async with await trio.open_tcp_stream(address.host, address.port) as stream:
            await stream.send_all(b"status\r\n")
            async for piece in stream:
                buffer.feed(bytes(piece))
                reply = buffer.next()
                if reply is not None:
                    status: Status = json.loads(reply.content)
                    return status
    except (OSError, trio.BrokenResourceError, BadReply, ValueError):
        pass
    return None


def _tail(path: Path, offset: int) -> str:
    """Return a text file from byte ``offset`` on; empty if it doesn't exist."""
    if not path.exists():
        return ""
    with path.open("rb") as file:
        file.seek(offset)
        return file.read().decode("utf-8", "replace")
