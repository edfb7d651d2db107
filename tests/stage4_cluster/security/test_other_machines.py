"""What other machines and the internet get from a cluster. Each test runs in a network namespace of its own."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from fileserver import __version__
from fileserver.client import Client, DeniedError
from fileserver.host.process.programs import IMAGE_VARIABLE
from tests.support import forks
from tests.support.clusters import ROOT, program_command, program_environment, run_program
from tests.support.processes import Process

pytestmark = pytest.mark.linux("namespaces")

ISOLATED = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child")
SERVER, MEMBER, PRIVATE, PUBLIC = "10.9.0.1", "10.9.0.2", "10.9.0.3", "203.0.113.7"
PROXY_HEADERS = [{"Forwarded": "for=a"}, {"Via": "1.1 a"}, {"X-Forwarded-For": PUBLIC}, {"X-Forwarded-Prefix": "/"}]
WRITE = b"write a 1\r\nx\r\n"


def in_own_network(scenario: Callable[..., None], *paths: Path) -> None:
    """Run a function of this module where the addresses above exist."""
    if not shutil.which("ip") or subprocess.run([*ISOLATED, "true"], capture_output=True, check=False).returncode:
        pytest.skip("network namespaces aren't available")
    addresses = "".join(f"ip address add {each}/32 dev lo; " for each in (SERVER, MEMBER, PRIVATE, PUBLIC))
    call = f"it.{scenario.__name__}(*map(it.Path, sys.argv[1:]))"
    code = f"import sys, {forks.__name__} as forks, {__name__} as it; forks.install(); {call}"
    command = [*ISOLATED, "sh", "-ec", f'ip link set lo up; {addresses}"$@"', "sh", sys.executable, "-c", code, *paths]
    subprocess.run(command, cwd=ROOT, check=True, timeout=110)


def configure(directory: Path, *hosts: str) -> None:
    ports = {"client": 8080, "http": 8180, "memcached": 8280, "s3": 8380, "peer": 9080}
    servers = [
        {"id": number} | {key: f"{host}:{port}" for key, port in ports.items()} for number, host in enumerate(hosts, 1)
    ]
    (directory / "cluster.json").write_text(json.dumps({"cluster": "test", "servers": servers}))


def command_for(directory: Path, server_id: int, *options: str) -> list[str]:
    return program_command("fileserver", "--config", directory / "cluster.json", "--id", server_id, *options)


@contextmanager
def running(
    directory: Path, server_id: int, *options: str, checkout: Path = ROOT, prefix: Sequence[str] = ()
) -> Iterator[Process]:
    """Run a server, and kill it in the end."""
    command = [*prefix, *command_for(directory, server_id, "--log-to-stderr", *options)]
    with Process(command, cwd=directory, env=program_environment(checkout), stderr=subprocess.PIPE) as server:
        try:
            assert any(b"event=serving " in line for line in server.stderr)
            yield server
        finally:
            server.kill()


def line_from(source: str, request: bytes, port: int = 8080) -> bytes:
    with socket.create_connection((SERVER, port), 30, (source, 0)) as client:
        client.sendall(request)
        return client.makefile("rb").readline()


def http_from(source: str, path: str, headers: dict[str, str] | None = None, port: int = 8180) -> tuple[int, bytes]:
    with closing(HTTPConnection(SERVER, port, timeout=30, source_address=(source, 0))) as client:
        client.request("GET", path, headers=headers or {})
        response = client.getresponse()
        return response.status, response.read()


def names_remedies(text: bytes) -> bool:
    return b"add users" in text and b"--open" in text


def serve_without_users(directory: Path) -> None:
    configure(directory, SERVER, MEMBER)
    with running(directory, 1), running(directory, 2), Client(f"{SERVER}:8080", timeout_seconds=60) as client:
        client.write("b/a", "1")
        for source in (SERVER, MEMBER, "127.0.0.1"):
            assert line_from(source, WRITE).startswith(b"OK")
            assert line_from(source, b"write big 3000000\r\n%b\r\n" % bytes(3_000_000)).startswith(b"OK")
            assert line_from(source, b"set m 0 0 1\r\nx\r\n", 8280) == b"STORED\r\n"
            assert http_from(source, "/files/b/a") == http_from(source, "/b/a", port=8380) == (200, b"1")

        refusals = []
        for source in (PRIVATE, PUBLIC):
            requests = (WRITE, b"read a\r\n", b"write big 3000000\r\n" + bytes(2_000_000))
            assert all(names_remedies(line_from(source, request)) for request in requests)
            assert names_remedies(line_from(source, b"get m\r\n", 8280))
            refusals += [http_from(source, "/files/b/a"), http_from(source, "/"), http_from(source, "/b/a", port=8380)]
            assert line_from(source, b"status\r\n").startswith(b"STATUS")
            assert http_from(source, "/readyz") == (200, b"ok\n")
            assert http_from(source, "/minio/health/ready", port=8380)[0] == 200
        for headers in PROXY_HEADERS:
            refusals += [http_from(SERVER, "/files/b/a", headers), http_from(MEMBER, "/b/a", headers, 8380)]
        for path in ("/status", "/cluster", "/metrics"):
            assert http_from(PRIVATE, path)[0] == 200
            refusals.append(http_from(PUBLIC, path))
        assert all(status == 403 and names_remedies(body) for status, body in refusals), refusals

        token = client.users.add("root", admin=[""])
        assert http_from(PUBLIC, "/files/b/a")[0] == 401
        with Client(f"{SERVER}:8080", auth=("root", token)) as root:
            root.users.change("anyone", read=[""])
        assert http_from(PUBLIC, "/files/b/a") == (200, b"1")
        with socket.create_connection((SERVER, 8080), 30, (PUBLIC, 0)) as watcher:
            watcher.sendall(b"watch\r\n")
            replies = watcher.makefile("rb")
            assert not replies.readline().startswith(b"ERR")
            with Client(f"{SERVER}:8080", auth=("root", token)) as root:
                root.users.remove_all()
            assert names_remedies(replies.readline())
        assert http_from(PUBLIC, "/files/b/a")[0] == 403


def test_a_cluster_without_users_serves_only_its_machines(tmp_path: Path) -> None:
    in_own_network(serve_without_users, tmp_path)


def serve_in_the_image(directory: Path) -> None:
    """A forwarded port's clients come from loopback, or from the container's own address."""
    containerfile = (ROOT / "deploy/container/Containerfile").read_text()
    os.environ.update(re.findall(r"(?m)^ENV (_QUINTET\w+)=(.*)$", containerfile), XDG_STATE_HOME="/dev/null")
    configure(directory, SERVER, MEMBER)

    def inside(server_id: int, *words: str) -> subprocess.CompletedProcess[bytes]:
        environment = {**program_environment(), "QUINTET_DIR": str(directory / f"server-{server_id}")}
        command = program_command("fs", "--timeout", "60", *words)
        return subprocess.run(command, env=environment, capture_output=True, check=False)

    def assert_works(server_id: int, *words: str) -> bytes:
        done = inside(server_id, *words)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    with running(directory, 1), running(directory, 2):
        for server_id in (1, 2):
            assert_works(server_id, "write", "b/a", "1")
            assert_works(server_id, "health", "--wait", "1m")
        for words in (["members"], ["verify"], ["top", "--once"], ["put", sys.executable, "b/large"]):
            assert_works(2, *words)
        assert_works(1, "backup", "--into", str(directory / "backups"))

        for source in (SERVER, MEMBER, "127.0.0.1", PUBLIC):
            assert names_remedies(line_from(source, WRITE))
            assert names_remedies(line_from(source, b"get b/a\r\n", 8280))
            assert names_remedies(http_from(source, "/files/b/a")[1])
            assert names_remedies(http_from(source, "/b/a", port=8380)[1])
            assert line_from(source, b"status\r\n").startswith(b"STATUS")
            assert http_from(source, "/health")[0] == 200
        assert http_from(SERVER, "/metrics")[0] == 200
        for user in ("operator", "root"):
            with Client(f"{SERVER}:8080", auth=(user, "guessed")) as client, pytest.raises(DeniedError):
                client.read("b/a")

    with running(directory, 1, "--open"), running(directory, 2):
        assert_works(1, "health", "--wait", "1m")
        assert line_from(PUBLIC, WRITE).startswith(b"OK")
        token = assert_works(2, "users", "add", "root", "--admin", "").decode().strip()
        assert_works(2, "users", "remove", "anyone", "--if-exists")
        with Client(f"{MEMBER}:8080", auth=("root", token)) as root:
            assert root.read("b/a").content == b"1"
        assert inside(2, "read", "b/a").returncode != 0, "with users, acting as the operator needs --user"


def test_the_image_serves_only_the_operator_without_users(tmp_path: Path) -> None:
    in_own_network(serve_in_the_image, tmp_path)


def upgrade_the_image(directory: Path) -> None:
    configure(directory, SERVER)
    with running(directory, 1), Client(f"{SERVER}:8080", timeout_seconds=60) as client:
        client.write("a", "1")
    (directory / "server-1/operator-token").write_text("oper_".ljust(32, "x"))  # As 0.13.0 leaves it.
    assert check_config(directory) == (0, False)
    os.environ[IMAGE_VARIABLE] = "1"
    assert check_config(directory) == (2, True)
    with running(directory, 1, "--open"):
        assert line_from(SERVER, WRITE).startswith(b"OK")
    assert check_config(directory) == (0, False)


def test_an_upgrade_of_the_image_locks_nobody_out(tmp_path: Path) -> None:
    in_own_network(upgrade_the_image, tmp_path)


def run_jobs_on_another_machine(directory: Path) -> None:
    configure(directory, SERVER)
    with running(directory, 1):
        with Client(f"{SERVER}:8080", timeout_seconds=60) as client:
            client.write("b/a", "1")
        route = f"ip route replace local {SERVER} dev lo table local src {PRIVATE}"
        subprocess.run(route.split(), check=True)
        notify = ("notify", "b/", "--to", "http://127.0.0.1:9/")
        jobs = [
            notify,
            (*notify, "--off"),
            (*notify, "--set-position", "0"),
            ("get", "b/", directory / "b", "--delete"),
        ]
        for job in jobs:
            done = run_program("fs", "--servers", f"{SERVER}:8080", *job)
            assert (done.returncode, names_remedies(done.stderr.encode())) == (2, True), done


def test_jobs_blame_no_permission_if_the_cluster_has_no_users(tmp_path: Path) -> None:
    in_own_network(run_jobs_on_another_machine, tmp_path)


def assert_only_readiness(readiness: tuple[int, bytes], status_of_others: int) -> None:
    for source, headers in [(PUBLIC, {}), (PRIVATE, PROXY_HEADERS[0])]:
        assert http_from(source, "/health", headers) == http_from(source, "/readyz", headers) == readiness
        assert http_from(source, "/livez", headers) == (200, b"ok\n")
    others = [http_from(PUBLIC, path) for path in ("/status", "/%6detrics", "/cluster", "/s3-settings", "/files/a")]
    assert {status for status, _ in others} == {status_of_others}, others
    others += [http_from(PUBLIC, path, port=8380) for path in ("/b/a", "/minio/health/cluster?maintenance=true")]
    others.append(http_from(PUBLIC, "/openapi.json"))
    for _, body in others:
        assert not any(
            each in body for each in (b"10.9.0.", __version__.encode(), b"voters", b"no leader", b"gateway ")
        )


def serve_with_users(directory: Path) -> None:
    configure(directory, SERVER, MEMBER)
    config = json.loads((directory / "cluster.json").read_text())
    (directory / "cluster.json").write_text(json.dumps(config | {"request_timeout": 1}))
    with running(directory, 1), running(directory, 2) as second:
        with Client(f"{SERVER}:8080", timeout_seconds=60) as client:
            token = client.users.add("root", admin=[""])
        with Client(f"{SERVER}:8080", auth=("root", token)) as root:
            root.users.remove("anyone")
        signed_in = {"Authorization": f"Bearer root.{token}"}
        assert_only_readiness((200, b"ok\n"), 401)
        for path in ("/status", "/cluster", "/metrics"):
            assert http_from(PRIVATE, path)[0] == http_from(PUBLIC, path, signed_in)[0] == 200
            assert {http_from(SERVER, path, headers)[0] for headers in PROXY_HEADERS} == {401}
        assert http_from(PUBLIC, "/status", {"Authorization": "Bearer root.wrong"})[0] == 401
        second.kill()
        assert http_from(PUBLIC, "/cluster", signed_in)[0] == 200, "the page goes on showing the outage"

    with running(directory, 1):  # Without a majority, it doesn't apply its log, and so knows no users.
        assert_only_readiness((503, b"not ready\n"), 503)
        assert line_from(PUBLIC, WRITE).startswith(b"ERR_INTERNAL not applied"), "clients try another server"
        assert line_from(PUBLIC, b"status\r\n").startswith(b"STATUS")
        assert [http_from(PRIVATE, path)[0] for path in ("/status", "/cluster", "/metrics")] == [200] * 3
        assert b"no leader" in http_from(PRIVATE, "/readyz")[1]

        log = directory / "server-1/server.log"
        started = [line for line in log.read_text().splitlines() if "started the web process" in line]
        os.kill(int(started[-1].rpartition("pid=")[2].split()[0]), signal.SIGSTOP)
        while "the web process doesn't respond" not in log.read_text():
            time.sleep(0.1)
        assert_only_readiness((503, b"not ready\n"), 503)
        assert http_from(PRIVATE, "/metrics")[0] == 200


def test_external_clients_learn_only_whether_a_server_is_ready(tmp_path: Path) -> None:
    in_own_network(serve_with_users, tmp_path)


def check_config(directory: Path, *options: str) -> tuple[int, bool]:
    """Return the exit status of ``--check-config``, and whether it has named the remedies."""
    command = command_for(directory, 1, "--check-config", *options)
    done = subprocess.run(command, env=program_environment(), capture_output=True, check=False)
    return done.returncode, names_remedies(done.stderr)


def upgrade_with_open(directory: Path, older: Path) -> None:
    configure(directory, SERVER)
    with running(directory, 1, checkout=older), Client(f"{SERVER}:8080", timeout_seconds=60) as client:
        client.write("a", "1")
        assert check_config(directory) == (2, True)
    assert check_config(directory) == (2, True)
    for _ in range(2):
        done = subprocess.run(command_for(directory, 1), env=program_environment(), capture_output=True, check=False)
        assert (done.returncode, names_remedies(done.stderr)) == (2, True), done.stderr
        assert b"--open only once" in done.stderr
    with running(directory, 1, "--open"):
        assert line_from(PUBLIC, WRITE).startswith(b"OK")
        assert http_from(PUBLIC, "/files/a", PROXY_HEADERS[0]) == (200, b"x")
        assert http_from(PUBLIC, "/status")[0] == 200
    assert check_config(directory) == (0, False)
    with running(directory, 1):
        assert names_remedies(line_from(PUBLIC, WRITE))


def upgrade_with_users(directory: Path, older: Path) -> None:
    configure(directory, SERVER)
    with running(directory, 1, checkout=older), Client(f"{SERVER}:8080", timeout_seconds=60) as client:
        client.write("a", "1")
        assert check_config(directory) == (2, True)
        assert check_config(directory, "--open") == check_config(directory, "--listen", "127.0.0.1") == (0, False)
        client.users.add("root", admin=[""])
        assert check_config(directory) == (0, False)
    assert check_config(directory) == (0, False)
    with running(directory, 1):
        assert line_from(PUBLIC, WRITE).startswith(b"OK"), "the user is only in the log"


@pytest.mark.slow
@pytest.mark.in_every_sample
@pytest.mark.usefixtures("released_only")
@pytest.mark.parametrize("upgrade", [upgrade_with_open, upgrade_with_users])
def test_an_upgrade_stops_instead_of_locking_clients_out(tmp_path: Path, release_0_12: Path, upgrade) -> None:
    in_own_network(upgrade, tmp_path, release_0_12)
