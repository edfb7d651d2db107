"""What a developer does on a Mac, under the imitation. CI runs this file, so keep it under a minute."""

import os
import subprocess

import pytest

from tests.platforms import like_macos
from tests.support.checkouts import ROOT

SLOW_READER = """
import socket, time
from fileserver import testing
from fileserver.client import Client
from fileserver.server.directory import pidfile

with testing.cluster() as cluster, Client(cluster.servers) as client:
    assert pidfile.holder(cluster.directory / "server-1/pid"), "the running server isn't recognized"
    client.write("a", bytes(900_000))
    with socket.create_connection((cluster.address().host, cluster.address().port)) as slow:
        slow.sendall(b"read a\\r\\n" * 50)
        time.sleep(5)  # No event shows that the server has checked the reader's progress.
        assert client.read("a").content == bytes(900_000)
    assert "Traceback" not in cluster.log(), cluster.log()
    assert "not watching how much memory" not in cluster.log(), cluster.log()
"""
STEPPING_CLOCK = """
import time
from raftnode import portable
from raftnode.eventloop.clock import WakingClock

time.clock_gettime = {time.CLOCK_MONOTONIC_RAW: 7}.get
assert portable.monotonic_with_sleep() == WakingClock().current_time() == 7
"""
CLUSTER_TESTS = (
    "operations/test_start_cluster.py::test_a_signal_stops_every_server_and_the_next_start_has_the_data",
    "replication/test_consistency.py::test_500_clients_write_one_file_10_times_each",
)


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return like_macos.create_environment(tmp_path_factory.mktemp("macos"))


def output_of(*command: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_child_processes_are_imitated_too(python: list[str]) -> None:
    starter = """import subprocess, sys; subprocess.run([sys.executable, "-c", "open('/proc/stat')"], stderr=1)"""
    assert "FileNotFoundError" in output_of(*python, "-c", starter)


def test_a_temporary_cluster_is_found_and_survives_a_slow_reader(python: list[str]) -> None:
    output_of(*python, "-c", SLOW_READER)


def test_deadlines_use_the_clock_that_never_steps_back(python: list[str]) -> None:
    output_of(*python, "-c", STEPPING_CLOCK)


def test_downloads_and_backups_share_their_full_flushes(python: list[str]) -> None:
    output_of(*python, "-m", "tests.platforms.drive_cache")


def test_the_grader_passes_the_solution(python: list[str]) -> None:
    output_of(*python, "-m", "tests.course.grade", "1")


def test_clusters_work_and_tests_that_need_linux_are_skipped(python: list[str]) -> None:
    tests = [f"tests/stage4_cluster/{each}" for each in CLUSTER_TESTS]
    tests.append("tests/stage1_fileserver/mount/test_names.py")
    output = output_of(*python, "-m", "pytest", "-p", "no:cacheprovider", *tests)
    assert f"{len(CLUSTER_TESTS)} passed" in output
    assert "skipped: needs Linux for FUSE" in output
