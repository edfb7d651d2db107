"""``get --follow`` can start before the servers."""

import subprocess
import sys

from fileserver import testing
from fileserver.client import Client


def test_follow_waits_for_the_cluster(tmp_path):
    with testing.cluster() as cluster:
        with Client(cluster.servers) as client:
            client.write("conf/a", "x")
        cluster.kill(1)
        command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", cluster.servers[0], "--timeout", "1"]
        command += ["get", "conf/", str(tmp_path), "--follow", "--exec", "echo reloaded >&2"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as follower:
            try:
                assert any("trying again" in line for line in follower.stderr)
                cluster.restart(1)
                assert "reloaded\n" in follower.stderr
            finally:
                follower.terminate()
    assert (tmp_path / "a").read_text() == "x"
