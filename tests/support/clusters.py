"""Clusters of real server processes, for tests that kill them.

Tests wait for what a server reports: a reply, its ``status``, or the end of its process. `eventually` polls for it.
Only failing tests reach a deadline, so deadlines are long enough for a busy machine.

The launcher keeps track of the processes. At the end of a test, every server that the test didn't end must still be
running, and no log may contain a traceback.
"""

from __future__ import annotations

import json
import os
import random
import signal
import ssl
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, Final, TypeVar

import trio

from fileserver.local_cluster.processes import Process, Processes, spawn
from fileserver.local_cluster.readiness import why_no_running_leader
from fileserver.model.health.problems import awaiting_upgrade
from tests.support import ports
from tests.support.line_client import connected
from tests.support.programs import package_of

ROOT: Final = Path(__file__).resolve().parent.parent.parent
PREVIOUS_RELEASE: Final = "f8fb5c65"
"""The commit of 0.13.0, from which upgrades must roll."""
READY_SECONDS: Final = 60.0
END_SECONDS: Final = 30.0
POLL_SECONDS: Final = 0.02
POLL_SECONDS_MAX: Final = 0.2
QUICK_ELECTIONS: Final = {"election_timeout_ms": [150, 300], "heartbeat_ms": 30}
"""Settings for tests that need elections to be over soon."""
RARE_ELECTIONS: Final = {"election_timeout_ms": [1500, 2000]}
"""Settings for tests that need the leader to stay, even if a busy machine stalls it for a moment."""

Value = TypeVar("Value")
Status = dict[str, Any]


async def eventually(
    what: str, look: Callable[[], Awaitable[Value | None]], seconds: float = READY_SECONDS, poll: float | None = None
) -> Value:
    """Call ``look`` until it returns neither None nor False, and return the result.

    The pauses grow unless ``poll`` fixes them: asking a server fifty times a second takes a sixth of a processor.

    Raises:
        AssertionError: the time is up; the message is ``what``.
    """
    begun_at = trio.current_time()
    with trio.move_on_after(seconds):
        while True:
            value = await look()
            if value is not None and value is not False:
                return value
            growing = min(POLL_SECONDS + (trio.current_time() - begun_at) / 5, POLL_SECONDS_MAX)
            await trio.sleep(growing if poll is None else poll)
    raise AssertionError(f"not within {seconds:.0f} s: {what}")


def noise(number: int, size_bytes: int) -> bytes:
    """Return incompressible content, different for each number."""
    return random.Random(number).randbytes(size_bytes)


def program_environment(checkout: Path = ROOT) -> dict[str, str]:
    """Return the environment variables with which any Python runs the programs of a checkout."""
    return {**os.environ, "PYTHONPATH": str(checkout)}


def program_command(name: str, *arguments: str | Path | int) -> list[str]:
    """Return the command line that runs one of the programs in bin/ with this Python."""
    return [sys.executable, "-P", "-m", package_of(name), name, *map(str, arguments)]


def run_program(name: str, *arguments: str | Path | int) -> subprocess.CompletedProcess[str]:
    """Run a program that should end by itself."""
    return subprocess.run(
        program_command(name, *arguments),
        env=program_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=END_SECONDS,
    )


def configuration(first_port: int, nodes: int, **settings: Any) -> dict[str, Any]:
    """Return the content of a cluster.json, with the same ports as in ``bin/start_cluster``."""
    return {
        "cluster": "under-test",
        "servers": [
            {
                "id": number + 1,
                "client": f"127.0.0.1:{first_port + number}",
                "http": f"127.0.0.1:{first_port + 100 + number}",
                "peer": f"127.0.0.1:{first_port + 1000 + number}",
                "memcached": f"127.0.0.1:{first_port + 200 + number}",
            }
            for number in range(nodes)
        ],
        **settings,
    }


class ProcessCluster(Processes):
    """The servers of one cluster, some or all of them running."""

    def __init__(self, directory: Path, nodes: int = 5, **settings: Any) -> None:
        super().__init__()
        self._ports = ports.reserve()
        self._ending: set[int] = set()
        self.directory: Final = directory
        self.ids: Final = tuple(range(1, nodes + 1))
        self.config_file = directory / "cluster.json"
        """Tests may replace it before the servers start."""
        self.variables: dict[str, str] = {}
        """Further environment variables for the servers that are started next."""
        self.prefix: tuple[str, ...] = ()
        """A command that runs the servers, such as ``prlimit`` with its options. They aren't forked then."""
        self.options: tuple[str, ...] = ()
        """Further options for the servers."""
        self.checkout = ROOT
        """Where the code of the servers is that are started next."""
        self.tls: ssl.SSLContext | None = None
        """For connections to the servers, if they need it."""
        directory.mkdir(exist_ok=True)
        self.config_file.write_text(json.dumps(configuration(self._ports.first, nodes, **settings)))

    # Ports and files

    def port(self, server_id: int) -> int:
        """Return the client port of a server."""
        return self._ports.first + server_id - 1

    def place(self, server_id: int) -> Path:
        """Return a server's directory."""
        return self.directory / f"server-{server_id}"

    def segments(self, server_id: int) -> list[Path]:
        """Return the files of a server's Raft log, oldest first."""
        return sorted(self.place(server_id).glob("log-*.seg"))

    def log(self, server_id: int) -> str:
        """Return the text of a server's log file."""
        path = self.place(server_id) / "server.log"
        return path.read_text() if path.exists() else ""

    # Processes

    def _spawn(self, server_id: int) -> Process:
        self.place(server_id).mkdir(mode=0o700, exist_ok=True)
        arguments = ("--config", self.config_file, "--id", server_id, "--dir", self.directory, *self.options)
        environment = program_environment(self.checkout) | self.variables
        with (self.place(server_id) / "output").open("ab") as output:
            return spawn([*self.prefix, *program_command("fileserver", *arguments)], output, env=environment)

    async def start(self, *server_ids: int) -> int:
        """Start servers, all by default. Wait until all running servers agree on a leader, and return its ID.

        For a whole new cluster, also wait for its version and id, as ``bin/start_cluster`` does.
        """

        async def has_risen() -> bool:
            statuses = await self.statuses()
            has_id = all(each.get("cluster_id", "") is not None for each in (statuses or {}).values())
            return bool(statuses) and has_id and not awaiting_upgrade(statuses)

        is_new = not server_ids and not any(map(self.segments, self.ids))
        self.launch(*(server_ids or self.ids))
        leader = await self.leader()
        if is_new:
            await eventually("the cluster version rises", has_risen)
        return leader

    def ask_to_stop(self, server_id: int) -> None:
        """Send SIGTERM. Use `exit_status` to wait for the end of the process."""
        self.process(server_id).send_signal(signal.SIGTERM)

    def expect_end(self, server_id: int) -> None:
        """Let a server end by itself. Use `exit_status` to wait for that."""
        self._ending.add(server_id)

    async def exit_status(self, server_id: int) -> int:
        """Wait until a server ends, and return its exit status."""
        with trio.move_on_after(END_SECONDS):
            return await super().exit_status(server_id)
        raise AssertionError(f"not within {END_SECONDS:.0f} s: server {server_id} ends")

    async def stop(self, *server_ids: int) -> None:
        """Stop servers cleanly."""
        for server_id in server_ids:
            self.ask_to_stop(server_id)
        for server_id in server_ids:
            assert await self.exit_status(server_id) == 0, self.log(server_id)[-2000:]

    async def mend(self) -> int:
        """Start or continue every server that isn't running, wait for a leader, and return its ID."""
        for server_id in tuple(self.paused):
            self.resume(server_id)
        down = [server_id for server_id in self.ids if server_id not in self.running]
        self.launch(*down)
        return await self.leader()

    # Status

    async def status(self, server_id: int) -> Status | None:
        """Return a server's status, or None if it doesn't answer."""
        with trio.move_on_after(2):
            try:
                async with connected(self.port(server_id), tls=self.tls) as client:
                    return await client.status()
            except (OSError, AssertionError):
                return None
        return None

    async def statuses(self, server_ids: Iterable[int] | None = None) -> dict[int, Status] | None:
        """Return the status of each server, by default of all that run; None if one of them doesn't answer."""
        found: dict[int, Status] = {}

        async def ask(server_id: int) -> None:
            status = await self.status(server_id)
            if status is not None:
                found[server_id] = status

        wanted = tuple(self.running if server_ids is None else server_ids)
        async with trio.open_nursery() as nursery:
            for server_id in wanted:
                if server_id not in self.paused:
                    nursery.start_soon(ask, server_id)
        awaited = set(wanted) - self.paused
        return found if set(found) == awaited else None

    async def leader(self) -> int:
        """Wait until all running servers agree on a leader that is one of them, and return its ID."""

        async def look() -> int | None:
            self.check_alive()
            # Asking everybody during an election would take more processor time than the servers need to start.
            one = await self.statuses([each for each in self.running if each not in self.paused][:1])
            if not one or any(status["leader"] is None for status in one.values()):
                return None
            statuses = await self.statuses()
            if not statuses or why_no_running_leader(statuses):
                return None
            leader = next(iter(statuses.values()))["leader"]
            return leader if statuses[leader]["role"] == "leader" else None

        return await eventually(f"servers {self.running} agree on a leader", look)

    async def without_leader(self, server_id: int) -> None:
        """Wait until a server doesn't know a leader."""

        async def look() -> bool:
            status = await self.status(server_id)
            return status is not None and status["leader"] is None

        await eventually(f"server {server_id} doesn't know a leader", look)

    async def follower(self) -> int:
        """Return a running server that isn't the leader."""
        leader = await self.leader()
        return next(server_id for server_id in self.running if server_id != leader)

    async def same_everywhere(self, seconds: float = READY_SECONDS) -> Status:
        """Wait until all running servers have applied the same entries, and check that their states are equal.

        Return the status of one of them.
        """

        async def look() -> Status | None:
            self.check_alive()
            statuses = list((await self.statuses() or {}).values())
            if not statuses or len({status["applied_index"] for status in statuses}) > 1:
                return None
            first = statuses[0]
            for status in statuses[1:]:
                for key in ("state_hash", "version", "files", "bytes"):
                    assert status[key] == first[key], f"{key} of servers {first['id']} and {status['id']}"
            return first

        return await eventually(f"servers {self.running} have applied the same entries", look, seconds)

    def check_alive(self) -> None:
        """Check that no server has ended by itself."""
        for server_id, status in self.ended().items():
            said = self._output(server_id)[-6000:] + self.log(server_id)[-2000:]
            assert server_id in self._ending, f"server {server_id} ended with {status}: {said}"

    def check_logs(self) -> None:
        """Check that no server has logged or printed a traceback."""
        for server_id in self.ids:
            for text in (self.log(server_id), self._output(server_id)):
                assert "Traceback" not in text, f"server {server_id}:\n{text[text.index('Traceback') - 500 :][:6000]}"

    def _output(self, server_id: int) -> str:
        path = self.place(server_id) / "output"
        return path.read_text() if path.exists() else ""

    def close(self) -> None:
        """Kill the servers that are running, and release the ports."""
        self.kill(*self.running)
        self._ports.release()


# The types of fixtures in tests/conftest.py and tests/stage4_cluster/conftest.py
MakeCluster = Callable[..., ProcessCluster]
Mount = Callable[[Path, int], None]
Figure = Callable[[str], None]
