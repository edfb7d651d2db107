"""Commands and watches notice a closed end."""

import socket
import subprocess
import sys

import pytest

from tests.support.processes import Process

pytestmark = pytest.mark.full


def test_a_followed_log_ends_with_its_reader(fs, alone):
    fs("write", "ready", "1")
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(alone), "log", "--follow"]
    with Process([*command, "--name", "ready"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as log:
        assert b"ready" in log.stdout.readline()
        log.stdout.close()
        assert log.wait(30) == 0


def test_a_watch_explains_that_its_input_has_ended(alone):
    with socket.create_connection((alone.host, alone.port), 30) as link, link.makefile("rb") as replies:
        link.sendall(b"watch * jobs/\n")
        link.shutdown(socket.SHUT_WR)
        first, last = replies.readlines()
    assert first.startswith(b"WATCH")
    assert last.startswith(b"ERR_CMD_ERR the end of the input ends a watch")
