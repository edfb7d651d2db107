"""Measures how fast ``notify`` delivers events, and how much memory its waiting events and a catch-up need."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, TCPServer
from typing import Final

from fileserver.client import Client
from fileserver.client.session import run
from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.local import local_servers, process_figure, wait_until
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import Write
from fileserver.platforms.inspection import is_running

_PATIENCE_SECONDS: Final = 1800
_HISTORY_BYTES: Final = 1 << 20
"""The writes overrun this, so that waiting events can only come from the command's memory."""
_NEW_FILES: Final = 1000

Rows = list[tuple[str, str]]


class _Receiver(TCPServer):
    """Counts events, and holds back its replies unless it is up."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.is_up: Final = threading.Event()
        self.accepted = 0
        self.previous = b""


class _Handler(StreamRequestHandler):
    """Parses as little as possible, since the receiver shares the CPUs with the command."""

    server: _Receiver

    def handle(self) -> None:
        length = 0
        with suppress(ConnectionError):
            for line in self.rfile:
                if line.startswith(b"Content-Length:"):
                    length = int(line.partition(b":")[2])
                elif line == b"\r\n":
                    self._accept(self.rfile.read(length))

    def _accept(self, body: bytes) -> None:
        self.server.is_up.wait()
        if body != self.server.previous:  # The command repeats an event whose reply takes too long.
            self.server.accepted += 1
        self.server.previous = body
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")


def measure_webhooks(directory: Path, events: int, files: int) -> TextTable:
    """Run the benchmark in an empty directory. Raises ClientError, NotReady, ProcessGone and OSError."""
    with local_servers(1, directory / "cluster", history_bytes=_HISTORY_BYTES) as cluster:
        server = str(cluster.config.server(cluster.leader()).client)
        with Client(server) as client:
            rows = _measure_backlog(client, server, [*cluster.pids], directory / "backlog", events)
            rows += _measure_catch_up(client, server, directory / "catch-up", files)
    return TextTable("a webhook with a local receiver and one server", ("what", "value"), tuple(rows), left=2)


def _measure_backlog(client: Client, server: str, server_pids: list[int], state: Path, events: int) -> Rows:
    with _notifying(server, "backlog/", state) as (pid, receiver):
        rows = [("peak memory at the start", _peak_memory(pid))]
        _write(client, "backlog/", events)
        _overrun_history(client)
        command_us = cpu_us([pid])
        server_us = cpu_us(server_pids)
        started = time.monotonic()
        receiver.is_up.set()
        _await_events(receiver, pid, events)
        return [
            *rows,
            (f"peak memory with {events:,} waiting (target: 150 MiB with 100,000)", _peak_memory(pid)),
            ("events per second (target: 500)", f"{events / (time.monotonic() - started):,.0f}"),
            ("the command's CPU time per event", f"{(cpu_us([pid]) - command_us) / events:,.0f} µs"),
            ("the server's CPU time per event", f"{(cpu_us(server_pids) - server_us) / events:,.0f} µs"),
        ]


def _measure_catch_up(client: Client, server: str, state: Path, files: int) -> Rows:
    _write(client, "photos/old/", files)
    with _notifying(server, "photos/", state):
        pass  # This saves the position.
    _write(client, "photos/new/", _NEW_FILES)
    _overrun_history(client)
    started = time.monotonic()
    with _notifying(server, "photos/", state) as (pid, receiver):
        receiver.is_up.set()
        _await_events(receiver, pid, _NEW_FILES)
        seconds = f"{time.monotonic() - started:.1f} s; {cpu_us([pid]) / 1e6:.1f} s of CPU time"
        return [
            (f"catching up on {_NEW_FILES:,} new files among {files:,} old ones", seconds),
            ("its peak memory (target: independent of the old files)", _peak_memory(pid)),
        ]


@contextmanager
def _notifying(server: str, prefix: str, state: Path) -> Iterator[tuple[int, _Receiver]]:
    """Run the command and a receiver that is down. Yield the process id and the receiver once the watch has begun."""
    with _Receiver() as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{receiver.server_address[1]}/"
        fs = sys.executable, "-m", "fileserver.cli.fs", "--servers", server
        with subprocess.Popen(
            (*fs, "notify", prefix, "--to", url, "--state", state), stdout=subprocess.PIPE
        ) as command:
            try:
                assert command.stdout is not None
                if not command.stdout.readline():
                    raise OSError("bin/fs notify has failed")
                yield command.pid, receiver
            finally:
                command.terminate()
                command.wait()
                receiver.is_up.set()
                receiver.shutdown()


def _overrun_history(client: Client) -> None:
    """Use transactions, since the history forgets only hundreds of batches of plain writes at a time."""
    for _ in range(10):
        with client.transaction() as transaction:
            for number in range(500):
                transaction.write(f"other/{number}", bytes(_HISTORY_BYTES // 1000))


def _write(client: Client, prefix: str, count: int) -> None:
    for start in range(0, count, 1000):
        names = (f"{prefix}2027/01/camera-upload-{each:012}.jpg" for each in range(start, min(start + 1000, count)))
        run(client.session.call_idempotent([Write(name.encode(), b"x") for name in names]))


def _await_events(receiver: _Receiver, pid: int, count: int) -> None:
    def has_all() -> bool:
        if not is_running(pid):
            raise OSError("bin/fs notify has failed")
        return receiver.accepted >= count

    wait_until(f"the receiver has {count:,} events", has_all, _PATIENCE_SECONDS)


def _peak_memory(pid: int) -> str:
    return f"{process_figure(pid, 'status', 'VmHWM') / 1024:,.0f} MiB"
