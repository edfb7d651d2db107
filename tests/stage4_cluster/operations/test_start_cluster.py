"""``bin/start_cluster`` as a process: its output, its directory, and how it stops."""

import contextlib
import os
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import wait as wait_readable
from pathlib import Path

import attrs
import pytest

from fileserver.cli.fs_commands.admin import stop
from fileserver.client import Client, NotAppliedError
from fileserver.config import Address, ClusterConfig, load_config
from fileserver.host.process.shutdown import REPEAT_SECONDS
from fileserver.local_cluster.directory import RequestedCluster, prepare
from tests.support.checkouts import in_ready_checkout
from tests.support.ports import free_cluster
from tests.support.processes import Process
from tests.support.programs import awaited, children, invoke, is_running

NODES = 2
"""As few as show that all are treated alike. Each takes half a second of processor time to start."""
with_one_server = pytest.mark.parametrize("cluster", [1], indirect=True, ids=["one server"])
"""For tests of ``bin/start_cluster`` itself."""
with_three_servers = pytest.mark.parametrize("cluster", [3], indirect=True, ids=["three servers"])
"""For tests in which a majority is left when one has ended."""


class LaunchedCluster:
    """A running ``bin/start_cluster``."""

    def __init__(self, directory: Path, process: subprocess.Popen[str], ready_line: str = "") -> None:
        self.directory = directory
        self.process = process
        self.ready_line = ready_line
        self.config: ClusterConfig = load_config(directory / "cluster.json")

    def line_beginning(self, text: str) -> str:
        """Skip lines until one begins like this, and return it."""
        assert self.process.stdout is not None
        for line in self.process.stdout:
            if line.startswith(text):
                return line
        return pytest.fail(f"it ended without printing {text!r}")

    def pid(self, server_id: int) -> int:
        return int((self.directory / f"server-{server_id}" / "pid").read_text())

    def client(self) -> Client:
        return Client([server.client for server in self.config.servers])

    def stop(self, number: signal.Signals) -> int:
        """Send a signal, and return the exit status."""
        self.process.send_signal(number)
        return self.process.wait(timeout=60)


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[LaunchedCluster]:
    """A ready cluster. Its directory is given as a relative path with a space in it."""
    nodes = getattr(request, "param", NODES)
    config = free_cluster(nodes)
    directory = tmp_path / "the data"
    place = Path(os.path.relpath(directory))
    with started(place, "--nodes", str(nodes), "--port", str(config.servers[0].client.port)) as process:
        assert process.stdout is not None
        said = process.stdout.readline()
        assert said.startswith("cluster ready"), said + process.stdout.read()
        running = LaunchedCluster(directory, process, said)
        yield running
        if process.poll() is None:
            assert running.stop(signal.SIGTERM) == 0


def started(directory: Path, *arguments: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "fileserver.cli", "start_cluster", "--dir", str(directory), *arguments]
    return Process(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def eventually(call: Callable[[], int]) -> int:
    """Call until a server answers, and return the result. The client waits a while by itself."""
    for _ in range(20):
        try:
            return call()
        except NotAppliedError:
            continue
    return pytest.fail("the server didn't start again")


def test_a_ready_cluster_accepts_connections_on_all_ports_and_has_its_files_in_place(cluster: LaunchedCluster) -> None:
    pids = [cluster.pid(server.server_id) for server in cluster.config.servers]
    assert [*map(children, pids)] == [[], []], "nobody has used HTTP yet, so no server needs a process for it"
    first = cluster.config.servers[0].client.port
    for position, server in enumerate(cluster.config.servers):
        ports = {key: address.port - first - position for key, address in server.addresses.items()}
        assert ports == {"client": 0, "http": 100, "peer": 1000, "memcached": 200, "s3": 300}
        for address in server.addresses.values():
            socket.create_connection((address.host, address.port), timeout=10).close()
        assert is_running(cluster.pid(server.server_id))
        assert (cluster.directory / f"server-{server.server_id}" / "server.log").stat().st_size > 0


@with_one_server
def test_a_ready_cluster_says_where_its_data_is_and_how_to_connect(cluster: LaunchedCluster, tmp_path: Path) -> None:
    """``bin/fs`` finds it from any directory, without ``--servers``."""
    said, _, command = cluster.ready_line.rstrip().partition("; connect with ")
    assert said.endswith(f"; S3 at http://{cluster.config.servers[0].s3}; data in {cluster.directory}")
    assert f"; web page at http://{cluster.config.servers[0].http};" in said
    assert "--servers" not in command
    with cluster.client() as client:
        client.write("greeting", b"hello")
    command = in_ready_checkout(command, tmp_path / "checkout")
    done = subprocess.run(["sh", "-c", f"{command} read greeting"], cwd="/", capture_output=True, check=False)
    assert (done.stdout, done.returncode) == (b"hello", 0)


def test_a_cluster_with_tls(tmp_path: Path) -> None:
    """``bin/fs`` finds the authority together with the cluster; others are told where it is."""
    port = str(free_cluster(1).servers[0].client.port)
    with started(tmp_path, "--nodes", "1", "--port", port, "--tls") as process:
        assert process.stdout is not None
        said = process.stdout.readline().rstrip()
        try:
            command, _, authority = said.partition("; connect with ")[2].partition("; clients elsewhere need ")
            assert authority == str(tmp_path / "certificates" / "ca.pem")
            command = in_ready_checkout(command, tmp_path / "checkout")
            for arguments in ("write a hello", f"--servers 127.0.0.1:{port} read a", "status", "stop"):
                done = subprocess.run(["sh", "-c", f"{command} {arguments}"], capture_output=True, check=False)
                assert done.returncode == 0, done.stderr
            assert process.wait(timeout=60) == 0
        finally:
            process.terminate()


@pytest.mark.linux("namespaces")
def test_localhost_with_addresses_that_are_repeated_or_missing(tmp_path: Path) -> None:
    """``/etc/hosts`` often has lines like these while IPv6 is off. All three ports of a server must work."""
    (tmp_path / "hosts").write_text("::1 localhost\n127.0.0.1 localhost\n127.0.0.1 localhost\n")
    prepare_namespace = """
        ip link set lo up && echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6 && mount --bind "$0" /etc/hosts || exit 99
        exec "$@"
    """
    command = ["unshare", "--map-root-user", "--mount", "--net", "sh", "-ec", prepare_namespace, tmp_path / "hosts"]
    command += [sys.executable, "-m", "fileserver.cli", "start_cluster", "--dir", tmp_path / "data"]
    with Process(
        [*command, "--nodes", "1", "--host", "localhost"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        said = process.stdout.readline()
        process.terminate()
        said += process.stdout.read()
    if process.returncode in {1, 99} and "cluster" not in said:
        pytest.skip(f"no namespace can be made here: {said}")
    assert said.startswith("cluster ready")


@pytest.mark.quick
def test_a_signal_stops_every_server_and_the_next_start_has_the_data(cluster: LaunchedCluster) -> None:
    with cluster.client() as client:
        version = client.write("kept", b"content")
    pids = [cluster.pid(server.server_id) for server in cluster.config.servers]
    assert cluster.stop(signal.SIGINT) == 0
    assert not any(is_running(pid) for pid in pids)
    assert not list(cluster.directory.glob("server-*/pid"))
    with started(cluster.directory) as process:
        again = LaunchedCluster(cluster.directory, process)
        again.line_beginning("cluster ready")
        with again.client() as client:
            file = client.read("kept")
        assert (file.version, file.content) == (version, b"content")
        assert again.stop(signal.SIGTERM) == 0


@with_three_servers
def test_clients_can_stop_the_whole_cluster(cluster: LaunchedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Although one server was killed before, and the given one has ended by the time the next is asked."""
    monkeypatch.setattr(stop, "ThreadPoolExecutor", lambda _: ThreadPoolExecutor(1))
    with cluster.client() as client:
        client.write("kept", b"content")
    os.kill(cluster.pid(2), signal.SIGKILL)
    cluster.line_beginning("server 2 was killed")
    done = invoke("fs", "--servers", str(cluster.config.servers[0].client), "stop")
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
    assert cluster.process.wait(timeout=60) == 0
    assert cluster.process.stdout is not None
    *each, last = cluster.process.stdout.read().splitlines()
    assert sorted(each) == ["server 1 was stopped by a client", "server 3 was stopped by a client"]
    assert last == "all servers have stopped"
    for server_id in (1, 3):
        log = (cluster.directory / f"server-{server_id}" / "server.log").read_text()
        assert log.splitlines()[-1].endswith('event="stopped by a client"')


@with_one_server
def test_the_text_of_the_log_does_not_decide_why_a_server_has_ended(cluster: LaunchedCluster) -> None:
    """A server that was removed and has joined again still has such a line."""
    with (cluster.directory / "server-1" / "server.log").open("a") as log:
        log.write('event=stopping why="this server isn\'t a member of the cluster any more"\n')
    os.kill(cluster.pid(1), signal.SIGKILL)
    assert cluster.line_beginning("server 1 ").startswith("server 1 was killed by SIGKILL; to start it again")


def test_a_suspended_server_is_stopped_as_well(cluster: LaunchedCluster) -> None:
    os.kill(cluster.pid(2), signal.SIGSTOP)
    assert cluster.stop(signal.SIGTERM) == 0


@with_one_server
def test_signals_in_quick_succession_count_as_one(cluster: LaunchedCluster) -> None:
    cluster.process.send_signal(signal.SIGTERM)
    cluster.line_beginning("stopping")
    assert cluster.stop(signal.SIGTERM) == 0
    assert cluster.process.stdout is not None
    assert cluster.process.stdout.read() == ""


def interrupt_repeatedly(cluster: LaunchedCluster) -> None:
    """Press ^C until it ends."""
    cluster.process.send_signal(signal.SIGINT)
    cluster.line_beginning("stopping")
    while cluster.process.poll() is None:
        cluster.process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            cluster.process.wait(timeout=REPEAT_SECONDS)


def test_a_later_signal_kills_the_servers(cluster: LaunchedCluster) -> None:
    """A clean stop would take seconds, since a request without a majority gets no answer."""
    stuck = cluster.pid(1)
    os.kill(cluster.pid(2), signal.SIGKILL)
    address = attrs.astuple(cluster.config.servers[0].client)
    with socket.create_connection(address) as writer, socket.create_connection(address) as asker:
        writer.sendall(b"write x 1\r\n1\r\n")
        asker.sendall(b"status\r\n")
        assert asker.recv(6) == b"STATUS", "the server has received both requests"
        interrupt_repeatedly(cluster)
    assert cluster.process.returncode == 1
    assert cluster.process.stdout is not None
    assert "server 1 ended with status -9\n" in cluster.process.stdout.read()
    assert not is_running(stuck)


@pytest.mark.parametrize("sign", ["cluster.json", "server-1/server.log", "server-1/pid"])
def test_a_stop_before_the_servers_serve_is_a_clean_one(tmp_path: Path, sign: str) -> None:
    """Whether they have been started yet, or not."""
    config = free_cluster(NODES)
    with started(tmp_path / "data", "--nodes", str(NODES), "--port", str(config.servers[0].client.port)) as process:
        awaited((tmp_path / "data" / sign).exists, process)
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=60) == 0
        assert process.stdout is not None
        assert process.stdout.read() in ("", "stopping\n")


def test_another_number_of_nodes_adds_and_removes_servers(tmp_path: Path) -> None:
    first = free_cluster(2).servers[0].client
    data = tmp_path / "data"
    records: dict[Path, bytes] = {}
    one, two = (["--nodes", "1"], [1]), (["--nodes", "2"], [1, 2])
    # The second server returns with its old data.
    for number, (options, voters) in enumerate((one, two, one, ([], [1]), two)):
        with started(data, *options, "--port", str(first.port)) as process:
            assert process.stdout is not None
            assert any(line.startswith("cluster ready") for line in process.stdout)
            with Client([first]) as client:
                assert client.append("sizes", str(len(voters))) > 0
                assert [server["id"] for server in client.status()["servers"] if server["wanted"]] == voters
            socket.create_connection((first.host, first.port + 300 + voters[-1] - 1), timeout=10).close()
            process.send_signal(signal.SIGTERM)
            assert process.wait(timeout=60) == 0
        if number == 1:
            records = {path: path.read_bytes() for path in data.glob("server-*/members.json")}
        if number == 2:  # Servers write their record a moment after the change, and may stop before that.
            for path, content in records.items():
                path.write_bytes(content)
    assert len(load_config(data / "cluster.json").servers) == 2


@with_three_servers
def test_a_server_that_dies_is_reported_and_fileserver_restarts_it(cluster: LaunchedCluster, tmp_path: Path) -> None:
    killed = cluster.config.servers[1]
    os.kill(cluster.pid(killed.server_id), signal.SIGKILL)
    said = cluster.line_beginning(f"server {killed.server_id} was killed by SIGKILL")
    _, _, command = said.partition("; to start it again: ")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((killed.client.host, killed.client.port), timeout=10).close()
    with cluster.client() as client:
        version = client.write("meanwhile", b"content")
    command = in_ready_checkout(command, tmp_path / "checkout")
    with Process(["sh", "-c", f"exec {command}"], cwd="/") as back:
        with Client([killed.client]) as client:
            assert eventually(lambda: client.read("meanwhile").version) == version
        assert cluster.pid(killed.server_id) == back.pid
        back.send_signal(signal.SIGTERM)
        assert back.wait(timeout=60) == 0


def refusal(directory: Path) -> str:
    """Start another one on the same directory, and return its error message."""
    with started(directory) as process:
        said, _ = process.communicate(timeout=60)
    assert process.returncode == 2
    return said


@with_one_server
def test_a_second_start_says_how_to_stop_the_first(cluster: LaunchedCluster) -> None:
    assert refusal(cluster.directory) == f"this cluster is running already; to stop it: kill {cluster.process.pid}\n"


@pytest.mark.skipif(not hasattr(os, "pidfd_open"), reason="this build of Python can't await others' processes")
def test_after_it_was_killed_the_next_start_says_how_to_stop_the_servers(cluster: LaunchedCluster) -> None:
    pids = [cluster.pid(server.server_id) for server in cluster.config.servers]
    ends = [os.pidfd_open(pid) for pid in pids]
    try:
        cluster.process.kill()
        cluster.process.wait(timeout=60)
        who, _, command = refusal(cluster.directory).partition("; to stop them: ")
        assert who == "servers of this cluster are running already, without a bin/start_cluster: 1, 2"
        assert command == f"kill {' '.join(map(str, pids))}\n"
    finally:
        for end in ends:
            signal.pidfd_send_signal(end, signal.SIGTERM)
            assert wait_readable([end], 60), "it ends"
            os.close(end)
    with started(cluster.directory) as process:
        again = LaunchedCluster(cluster.directory, process)
        again.line_beginning("cluster ready")
        assert again.stop(signal.SIGTERM) == 0


@contextlib.contextmanager
def killed_and_restarted(cluster: LaunchedCluster, server_id: int) -> Iterator[subprocess.Popen[bytes]]:
    """Kill a server, start it again with the reported command, and wait for its pid file."""
    os.kill(cluster.pid(server_id), signal.SIGKILL)
    _, _, command = cluster.line_beginning(f"server {server_id} was killed").partition("; to start it again: ")
    pid_file = cluster.directory / f"server-{server_id}" / "pid"
    with Process([sys.executable, "-m", "fileserver.cli.fileserver", *shlex.split(command)[1:]]) as back:
        try:
            awaited(lambda: pid_file.exists() and pid_file.read_text() == f"{back.pid}\n", back)
            yield back
        finally:
            back.kill()


def test_restarted_servers_are_stopped_with_the_others(cluster: LaunchedCluster) -> None:
    """Even if the supervisor has none of its own servers left."""
    with contextlib.ExitStack() as stack:
        back = [stack.enter_context(killed_and_restarted(cluster, server_id)) for server_id in (1, 2)]
        with cluster.client() as client:
            eventually(lambda: client.write("kept", b"content"))
        assert cluster.stop(signal.SIGINT) == 0
        assert [process.poll() for process in back] == [0, 0]
    assert cluster.process.stdout is not None
    assert cluster.process.stdout.read() == "stopping\n"
    with started(cluster.directory) as process:
        again = LaunchedCluster(cluster.directory, process)
        again.line_beginning("cluster ready")
        assert again.stop(signal.SIGTERM) == 0


def accepts_connections(address: Address) -> bool:
    with contextlib.suppress(OSError):
        socket.create_connection((address.host, address.port), timeout=10).close()
        return True
    return False


@with_one_server
def test_the_end_of_a_restarted_server_is_reported(cluster: LaunchedCluster) -> None:
    """Each time, whether or not it leaves its pid file."""
    with killed_and_restarted(cluster, 1) as back:
        back.kill()
        said = cluster.line_beginning("server 1 was started again, and has ended; to start it again: ")
    _, _, command = said.partition("; to start it again: ")
    pid_file = cluster.directory / "server-1" / "pid"
    with Process([sys.executable, "-m", "fileserver.cli.fileserver", *shlex.split(command)[1:]]) as back:
        awaited(lambda: pid_file.exists() and pid_file.read_text() == f"{back.pid}\n", back)
        # A server that ends within 50 ms can go unnoticed, but not one that has come so far.
        awaited(lambda: accepts_connections(cluster.config.server(1).client), back)
        back.terminate()
        assert cluster.line_beginning("server 1 was started again, and has ended") == said


@with_one_server
def test_a_later_signal_kills_a_restarted_server(cluster: LaunchedCluster) -> None:
    with killed_and_restarted(cluster, 1) as back:
        back.send_signal(signal.SIGSTOP)
        os.waitpid(back.pid, os.WUNTRACED)  # Otherwise SIGTERM may still overtake it.
        interrupt_repeatedly(cluster)
        assert back.wait(timeout=60) == -signal.SIGKILL
    assert cluster.process.returncode == 1


def test_it_stops_all_servers_after_its_reader_has_exited(cluster: LaunchedCluster) -> None:
    """As under ``| tee log``, where ^C ends the reader first."""
    assert cluster.process.stdout is not None
    cluster.process.stdout.close()
    pids = [cluster.pid(server.server_id) for server in cluster.config.servers]
    assert cluster.stop(signal.SIGINT) == 0
    assert not any(map(is_running, pids))


def test_when_no_server_is_left_it_says_how_to_restart_them(cluster: LaunchedCluster) -> None:
    """Whichever signals killed them: real-time signals have no name."""
    os.kill(cluster.pid(1), signal.SIGRTMIN + 6)
    cluster.line_beginning(f"server 1 was killed by signal {signal.SIGRTMIN + 6}; to start it again: ")
    for server in cluster.config.servers[1:]:
        os.kill(cluster.pid(server.server_id), signal.SIGKILL)
    cluster.line_beginning(
        "no server is left; start them again with the commands above, or press ^C to end this program"
    )
    assert cluster.stop(signal.SIGINT) == 0


def test_it_ends_if_all_servers_fail_to_start(tmp_path: Path) -> None:
    config = free_cluster(2)
    prepare(tmp_path, RequestedCluster(), lambda _: config)
    for server_id in (1, 2):
        (tmp_path / f"server-{server_id}" / "lock").mkdir()
    with started(tmp_path) as process:
        said, _ = process.communicate(timeout=60)
    assert said.endswith("no server is left\n")
    assert process.returncode == 1
