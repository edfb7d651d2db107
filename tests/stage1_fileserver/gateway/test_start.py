"""The start of the gateway."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest


def test_it_ends_quietly_if_its_server_has_ended_meanwhile() -> None:
    server, channel = socket.socketpair()
    server.close()
    with channel:
        command = [sys.executable, "-m", "fileserver.gateway", "1"]
        ended = subprocess.run(command, stdin=channel, capture_output=True, check=False, timeout=120)
    assert (ended.returncode, ended.stderr) == (0, b"")


@pytest.mark.linux("the OOM killer")
def test_the_oom_killer_prefers_it_to_the_larger_process_that_started_it() -> None:
    if int(Path("/proc/self/oom_score_adj").read_text()) > 500:
        pytest.skip("needs room to raise the OOM score of the tests")
    server, channel = socket.socketpair()
    command = [sys.executable, "-m", "fileserver.gateway", "1"]
    with channel, subprocess.Popen(command, stdin=channel) as gateway, server:
        server.settimeout(120)
        assert server.recv(1) == b"\n"
        gateway_score, own_score = (int(Path(f"/proc/{pid}/oom_score").read_text()) for pid in (gateway.pid, "self"))
    assert gateway_score > own_score
