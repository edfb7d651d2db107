"""The start of the gateway."""

import socket
import subprocess
import sys


def test_it_ends_quietly_if_its_server_has_ended_meanwhile() -> None:
    server, channel = socket.socketpair()
    server.close()
    with channel:
        command = [sys.executable, "-m", "fileserver.gateway", "1"]
        ended = subprocess.run(command, stdin=channel, capture_output=True, check=False, timeout=120)
    assert (ended.returncode, ended.stderr) == (0, b"")
