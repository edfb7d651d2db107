"""An emulated ARM64 server shares a cluster with two native servers."""

import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from fileserver.client import Client
from tests.platforms import arm
from tests.support.clusters import RARE_ELECTIONS, ProcessCluster, noise, run_program

SIZES = {"empty": 0, "small": 100, "medium": 50_000, "large": 3 << 20}
"""Each is stored in a different way."""


@pytest.fixture(scope="module")
def arm_python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return arm.create_environment(tmp_path_factory.mktemp("arm"))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with closing(ProcessCluster(tmp_path / "cluster", 3, snapshot_log_bytes=65536, **RARE_ELECTIONS)) as created:
        yield created
        created.check_alive()
        created.check_logs()


def write_files(client: Client, folder: str) -> dict[str, bytes]:
    files = {f"{folder}/{name}": noise(len(folder), size) for name, size in SIZES.items()}
    files |= {f"{folder}/{number}": noise(number, 3000) for number in range(40)}  # Enough for a snapshot.
    for name, content in files.items():
        client.write(name, content)
    return files


def check_files(client: Client, files: dict[str, bytes]) -> None:
    assert [name for name, content in files.items() if client.read(name).content != content] == []


def let_the_first_server_lead(cluster: ProcessCluster) -> None:
    trio.run(cluster.same_everywhere, 300)
    done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "leader", "--to", 1)
    assert done.returncode == 0, done.stderr


def test_python_is_the_arm_build(arm_python: Path) -> None:
    assert subprocess.check_output([arm_python, "-c", "import os; print(os.uname().machine)"]) == b"aarch64\n"


def test_a_server_moves_to_arm_and_back(arm_python: Path, cluster: ProcessCluster) -> None:
    trio.run(cluster.start)
    with Client([f"127.0.0.1:{cluster.port(each)}" for each in cluster.ids], timeout_seconds=120) as client:
        files = write_files(client, "native")
        trio.run(cluster.same_everywhere)
        trio.run(cluster.stop, 1)
        files |= write_files(client, "while-down")

        cluster.prefix = ("sh", "-c", 'shift; exec "$0" "$@"', str(arm_python))  # It replaces the native Python.
        cluster.launch(1)
        let_the_first_server_lead(cluster)
        assert "qemu-aarch64" in Path(f"/proc/{cluster.pid(1)}/exe").resolve().name
        files |= write_files(client, "arm")
        check_files(client, files)
        with closing(HTTPConnection("127.0.0.1", cluster.port(1) + 100)) as http:
            http.request("GET", "/files/native/large")
            assert http.getresponse().read() == files["native/large"]
        trio.run(cluster.same_everywhere)

        cluster.kill(1)
        check_files(client, files)

        cluster.prefix = ()
        cluster.launch(1)
        let_the_first_server_lead(cluster)
        check_files(client, files)
