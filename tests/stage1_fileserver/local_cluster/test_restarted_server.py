"""Servers that the supervisor hasn't started itself."""

import os
import signal
from pathlib import Path

import pytest
import trio

from fileserver.local_cluster.processes import wait_for_end
from fileserver.local_cluster.restarted_server import RestartedServer
from fileserver.platforms.inspection import is_running
from fileserver.server.directory import pidfile
from tests.support.processes import Process


async def test_killing_a_restarted_server_without_a_process_id_fails(tmp_path: Path) -> None:
    """A full disk may have had no room for the id."""
    pid_file = tmp_path / "pid"
    with pidfile.held(pid_file):
        pid_file.write_text("")
        server = RestartedServer(pid_file)
        server.send_signal(signal.SIGKILL)
        with trio.fail_after(60), pytest.raises(ProcessLookupError, match="doesn't contain its process id"):
            await wait_for_end(server)


@pytest.mark.linux("waitid")
def test_a_zombie_is_not_running() -> None:
    with Process(["sleep", "60"]) as process:
        assert is_running(process.pid)
        process.kill()
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        assert not is_running(process.pid)
    assert not is_running(process.pid)
