"""The local servers that ``bin/bench`` starts."""

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.local_cluster.launcher import LocalCluster
from lab.bench.local import local_servers
from tests.support.ports import free_cluster
from tests.support.processes import Process
from tests.support.programs import awaited, is_running


def test_they_are_stopped_at_the_end(tmp_path: Path) -> None:
    with local_servers(1, tmp_path / "data") as servers:
        pid = int((tmp_path / "data" / "server-1" / "pid").read_text())
        with Client(servers.addresses) as client:
            assert client.write("a", b"x") == 1
    assert not is_running(pid)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_to_bench_stops_them(tmp_path: Path, number: signal.Signals) -> None:
    command = [sys.executable, "-m", "lab.cli.bench", "write", "--secs", "300", "--nodes", "1", "--dir"]
    # The child inherits ignored signals.
    before = signal.signal(number, signal.default_int_handler)
    try:
        process = Process([*command, str(tmp_path)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    finally:
        signal.signal(number, before)
    with process:
        pid_file = tmp_path / "server-1" / "pid"
        pid = awaited(lambda: pid_file.exists() and pid_file.read_text(), process)
        process.send_signal(number)
        assert process.wait(timeout=60) != 0
    assert not is_running(int(pid))


def test_a_signal_interrupts_a_request_for_the_status(tmp_path: Path) -> None:
    """A signal handler that raises would break Trio's scheduler, so the request mustn't use Trio."""

    def end(_number: int, _frame: object) -> None:
        raise KeyboardInterrupt

    config = free_cluster(1)
    before = signal.signal(signal.SIGALRM, end)
    try:
        with socket.create_server((config.servers[0].client.host, config.servers[0].client.port)):  # It never answers.
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            with pytest.raises(KeyboardInterrupt):
                LocalCluster(config, tmp_path).status(1)
    finally:
        signal.signal(signal.SIGALRM, before)
