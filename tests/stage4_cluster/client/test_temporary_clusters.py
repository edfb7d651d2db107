"""``fileserver.testing`` and the pytest fixture, as the tests of other programs use them."""

import asyncio
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import trio

from fileserver import testing
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.local_cluster.registry import running_servers
from tests.support.processes import Process

ABANDONED = """
import fileserver.testing, urllib.request
with fileserver.testing.cluster() as cluster:
    urllib.request.urlopen(cluster.url() + "/").close()  # starts the gateway
    print(cluster.directory, flush=True)
    input()
"""

FORKING = """
import fileserver.testing, os, sys
with fileserver.testing.cluster() as cluster:
    child = os.fork()
    if not child:
        sys.exit()
    os.waitpid(child, 0)
    cluster.restart()
    print(cluster.directory)
"""


def processes_of(directory):
    """Return the servers, gateways and watchdog of a cluster: they all name its directory somewhere."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            log = bytes((process / "fd" / "2").readlink())  # Forks have the command line of their template.
            if bytes(directory) in (process / "cmdline").read_bytes() + (process / "environ").read_bytes() + log:
                found.append(process.name)
    return found


def await_removal(directory):
    deadline = time.monotonic() + 60
    while directory.exists() or processes_of(directory):
        assert time.monotonic() < deadline, (directory.exists(), processes_of(directory))
        time.sleep(0.05)


def write_and_read(cluster):
    with Client(cluster.servers) as client:
        assert client.write("a", "x") == 1
        assert client.read("a").content == b"x"


@pytest.mark.quintet(max_file_bytes=10)
def test_the_fixture_has_all_ports_and_the_settings(quintet_cluster):
    write_and_read(quintet_cluster)
    with Client(quintet_cluster.servers) as client, pytest.raises(BadRequestError):
        client.write("a", "x" * 11)
    with urllib.request.urlopen(f"{quintet_cluster.url()}/files/a") as response:
        assert response.read() == b"x"
    address = quintet_cluster.address(1, "memcached")
    with socket.create_connection((address.host, address.port)) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"get a\r\n")
        assert replies.readline() == b"VALUE a 0 1\r\n"
    assert quintet_cluster.servers[0] not in map(str, running_servers())
    with pytest.raises(ValueError, match="no server 0: use an id from 1 to 1"):
        quintet_cluster.kill(0)
    with pytest.raises(ValueError, match="no port 'ftp': use one of client, http"):
        quintet_cluster.address(1, "ftp")


@pytest.mark.linux("/proc")
def test_servers_are_killed_stopped_and_restarted():
    with testing.cluster(3) as cluster, Client(cluster.servers) as client:
        client.write("a", "x")
        first = cluster.leader()
        cluster.kill(first)
        cluster.kill(first)
        second = cluster.leader()
        assert second != first
        client.append("a", "y")
        cluster.stop(second)
        assert "event=stopped" in cluster.log(second)
        assert "event=stopped" not in cluster.log(first)
        with pytest.raises(testing.ClusterError, match="1 of 3 servers are running"):
            cluster.leader()
        cluster.kill()
        for server_id in cluster.ids:  # The ports stay reserved.
            with socket.socket() as other, pytest.raises(OSError, match="in use"):
                other.bind(("127.0.0.1", cluster.address(server_id).port))
        cluster.restart(first)
        cluster.restart()
        assert client.read("a").content == b"xy"
    assert not cluster.directory.exists()
    assert not processes_of(cluster.directory)


def test_tls_and_the_operator():
    with testing.cluster(tls={"client": {"client_cert": "required"}}) as cluster:
        context = ssl.create_default_context(cafile=cluster.tls.ca)
        with urllib.request.urlopen(f"{cluster.url()}/", context=context) as response:
            assert response.status == 200
        with Client(cluster.servers, tls=cluster.tls, auth=cluster.operator) as operator:
            operator.users.add("root", admin=[""])
            token = operator.users.add("anna", read=[""])
            operator.users.remove("anyone")
            cluster.restart()
            operator.write("a", "x")
        with Client(cluster.servers, tls=cluster.tls, auth=("anna", token)) as anna, pytest.raises(DeniedError):
            anna.write("a", "y")


@pytest.mark.usefixtures("new_processes")
def test_clusters_start_in_parallel_in_event_loops_and_outlive_their_threads(tmp_path, monkeypatch):
    (tmp_path / "click.py").write_text("raise SystemExit('the current directory was searched')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [each for each in sys.path if each])

    with ExitStack() as stack:

        async def start():
            return stack.enter_context(testing.cluster())

        with ThreadPoolExecutor() as threads:
            started = [threads.submit(trio.run, start), threads.submit(asyncio.run, start())]
        for each in started:
            write_and_read(each.result())


@pytest.mark.linux("/proc")
def test_nothing_is_left_if_the_test_process_is_killed():
    command = [sys.executable, "-c", ABANDONED]
    with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0) as process:
        directory = Path(process.stdout.readline().strip())
        assert directory.name.startswith("quintet-test-")
        assert len(processes_of(directory)) >= 3
        os.killpg(process.pid, signal.SIGKILL)
        await_removal(directory)


@pytest.mark.linux("/proc")
def test_a_forked_child_that_exits_leaves_the_cluster_to_its_parent():
    output = subprocess.check_output([sys.executable, "-c", FORKING], text=True)
    await_removal(Path(output.strip()))


@pytest.mark.linux("/proc")
def test_a_failed_start_is_explained_with_the_log(tmp_path, monkeypatch):
    (tmp_path / "cbor2.py").write_text("raise ImportError('a broken library')")
    monkeypatch.syspath_prepend(tmp_path)
    (place := tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(place))
    expected = r"(?s)server 1 ended with exit status 1.*log of server 1.*cbor2.*a broken library"
    with pytest.raises(testing.ClusterError, match=expected), testing.cluster():
        pass
    assert not [*place.iterdir()]
    assert not processes_of(place)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"nodes": 0}, "at least 1, not 0"),
        ({"servers": 3}, "use nodes"),
        ({"max_file_byte": 1}, "max_file_byte"),
        ({"heartbeat_ms": "fast"}, "heartbeat_ms: must be a number"),
        ({"tls": {"client_cert": "yes"}}, "tls.client_cert"),
    ],
)
def test_invalid_arguments(arguments, message):
    with pytest.raises(ValueError, match=message), testing.cluster(**arguments):
        pass


def test_the_plugin_imports_nothing_else():
    program = "import pytest, sys; old = {*sys.modules}; import fileserver.pytest_plugin; print(*{*sys.modules} - old)"
    imported = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert sorted(imported) == ["fileserver", "fileserver.pytest_plugin"]


@pytest.mark.linux("/proc")
def test_the_watchdog_stays_until_the_directory_is_removed(monkeypatch):
    remove = shutil.rmtree
    watchers = []

    def remove_and_record(directory, **options):
        watchers.append(processes_of(Path(directory)))
        remove(directory, **options)

    monkeypatch.setattr(shutil, "rmtree", remove_and_record)
    with testing.cluster():
        pass
    assert watchers[0]
