"""``bin/fs`` right after the dependencies were installed."""

import subprocess
import sys

import pytest

from tests.support.ports import free_cluster
from tests.support.processes import Process


def test_fs_waits_for_a_cluster_that_was_started_together_with_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUINTET_JUST_INSTALLED", "1")  # as bin/_make_environment.py does
    address = free_cluster(1).servers[0].client
    write = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(address), "write", "greeting", "hello"]
    serve = [sys.executable, "-m", "fileserver.cli", "fileserver", "--alone", "--port", str(address.port)]
    with Process(write, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        assert client.stderr is not None
        assert client.stderr.readline().startswith("waiting up to 30 s for a cluster")
        with Process(serve, stderr=subprocess.DEVNULL) as server:
            assert client.communicate(timeout=60) == ("1\n", "")
            server.terminate()
    assert client.returncode == 0
