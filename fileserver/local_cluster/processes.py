"""Start the processes of servers, signal them, and wait for their end.

Invariant: signals go only to processes that were started here and haven't been waited for, since the system may give
the id of any other process to an unrelated one.
"""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

import trio

from fileserver.platforms import inspection

STOP_SECONDS: Final = 30.0
POLL_SECONDS: Final = 0.02
_END_POLL_SECONDS: Final = 0.002


class NotRunning(Exception):
    """A server that should run has ended."""


class Process(Protocol):
    """The part of `subprocess.Popen` that every kind of server process has."""

    @property
    def pid(self) -> int:
        """The process id."""

    def poll(self) -> int | None:
        """Return the exit status, or None while the process runs."""

    def send_signal(self, sig: int, /) -> None:
        """Send a signal, unless the process has ended."""


def spawn(command: Sequence[str], output: Any, **options: Any) -> Process:
    """Start a server with its standard streams in a file. The options are those of `subprocess.Popen`.

    Unless it joins a process group, the server gets a session of its own. So ^C at the terminal reaches only its
    parent, which decides how the servers stop.
    """
    options["start_new_session"] = "process_group" not in options
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)


async def wait_for_end(process: Process) -> int:
    """Wait for a process to end, and return its exit status."""
    if isinstance(process, subprocess.Popen) and process.poll() is None:
        # Polling takes over on systems without such descriptors.
        with suppress(OSError), open(inspection.open_exit_descriptor(process.pid), "rb") as handle:  # noqa: ASYNC230
            await trio.lowlevel.wait_readable(handle)
    while (status := process.poll()) is None:  # noqa: ASYNC110
        await trio.sleep(POLL_SECONDS)
    return status


class Processes:
    """The processes of a cluster's servers, by server id. A subclass says how to start one."""

    def __init__(self) -> None:
        self._processes: Final[dict[int, Process]] = {}
        self.paused: Final[set[int]] = set()

    def _spawn(self, server_id: int) -> Process:
        raise NotImplementedError

    @property
    def running(self) -> tuple[int, ...]:
        """The servers that were launched and haven't been waited for, including paused ones."""
        return tuple(sorted(self._processes))

    def process(self, server_id: int) -> Process:
        """Return the process of a running server. Raises NotRunning."""
        if server_id not in self._processes:
            raise NotRunning(f"server {server_id} doesn't run")
        return self._processes[server_id]

    def pid(self, server_id: int) -> int:
        """Return the process id of a running server, for reading about the process. Raises NotRunning."""
        return self.process(server_id).pid

    def memory_bytes(self, server_id: int) -> int:
        """Return the resident memory of a server."""
        return inspection.resident_bytes(self.pid(server_id))

    def launch(self, *server_ids: int) -> None:
        """Start servers without waiting for them."""
        for server_id in server_ids:
            assert server_id not in self._processes, f"server {server_id} is running already"
            self._processes[server_id] = self._spawn(server_id)

    def pause(self, server_id: int) -> None:
        """Suspend a server with SIGSTOP, which it can't notice. Raises NotRunning."""
        self.process(server_id).send_signal(signal.SIGSTOP)
        self.paused.add(server_id)

    def resume(self, server_id: int) -> None:
        """Continue a paused server. Raises NotRunning."""
        self.process(server_id).send_signal(signal.SIGCONT)
        self.paused.discard(server_id)

    def kill(self, *server_ids: int) -> None:
        """Kill servers at the same time, and block until they have ended. Raises NotRunning."""
        self._end(server_ids, signal.SIGKILL)

    def terminate(self, *server_ids: int) -> None:
        """Stop servers cleanly, and block until they have ended. Kill those that take too long. Raises NotRunning."""
        self._end(server_ids, signal.SIGTERM)

    def _end(self, server_ids: tuple[int, ...], number: int) -> None:
        for server_id in server_ids:
            self.process(server_id).send_signal(number)
        deadline = time.monotonic() + STOP_SECONDS
        for server_id in server_ids:
            process = self.process(server_id)
            while process.poll() is None:
                if time.monotonic() > deadline:
                    process.send_signal(signal.SIGKILL)
                time.sleep(_END_POLL_SECONDS)
            self.forget(server_id)

    async def exit_status(self, server_id: int) -> int:
        """Wait until a server ends, and return its exit status. It can be launched again then. Raises NotRunning."""
        status = await wait_for_end(self.process(server_id))
        self.forget(server_id)
        return status

    def ended(self) -> dict[int, int]:
        """Return the exit status of each server that has ended, but hasn't been waited for."""
        processes = self._processes.copy()  # Another thread may kill one.
        return {each: status for each, process in processes.items() if (status := process.poll()) is not None}

    def forget(self, server_id: int) -> None:
        """Stop counting a server that has ended as running."""
        self._processes.pop(server_id, None)
        self.paused.discard(server_id)
