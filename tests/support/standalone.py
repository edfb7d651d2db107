"""An in-memory server in a process of its own."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from fileserver.config import Address
from tests.support.ports import free_cluster
from tests.support.processes import Process


@contextmanager
def standalone_server(tell_pid: Callable[[int], object] = lambda _: None) -> Iterator[Address]:
    """Run a server. At the end it gets SIGTERM twice, as ``timeout`` sends it, and must stop with status 0."""
    address = free_cluster(1).servers[0].client
    command = [sys.executable, "-m", "fileserver.cli.fileserver", "--alone", "--port", str(address.port)]
    with Process(command, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        for line in process.stderr:
            if "event=serving " in line:
                break
        tell_pid(process.pid)
        yield address
        process.send_signal(signal.SIGTERM)
        assert any("event=stopping " in line for line in process.stderr)  # A busy machine causes other lines.
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=20) == 0
