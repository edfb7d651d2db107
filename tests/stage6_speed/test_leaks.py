"""Servers and gateways stop growing while their data stays constant, although no connection or name is used twice."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import ssl
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path
from uuid import uuid4

import pytest

from fileserver.client.core import request_ids
from lab.bench.local import children_of
from tests.support.checkouts import ROOT
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Machine, Site
from tests.support.s3_clients import s3_client

pytestmark = [pytest.mark.evidence, pytest.mark.linux("/proc"), pytest.mark.timeout(900)]

SETTINGS = {
    "history_bytes": 4096,
    "snapshot_log_bytes": 16384,
    "content_memory_bytes": 1 << 20,
    "access_log": True,
    "log_file_bytes": 16384,
    "election_timeout_ms": [5000, 10000],
}
VISITS_PER_ROUND = 10
WARM_UP_ROUNDS = 4
ROUNDS = 10
GROWTH_MAX = {"blocks": 1500, "tasks": 25, "threads": 10, "descriptors": 10, "disk_bytes": 8 << 20, "files": 20}
"""Pools, logs and hash tables vary by less than this. A connection that leaks takes far more than its share."""
BLOB_BYTES = 200_000

Usage = dict[tuple[str, str], int]
"""Amounts, by the process or directory and the name of the resource."""


class Visitor:
    """Uses one server through each of its interfaces, and leaves no file behind."""

    def __init__(self, site: Site, machine: Machine, token: str, key: str) -> None:
        self._port, self._token = machine.port, token
        self._tls = ssl.create_default_context(cafile=site.tls.ca)
        self._s3 = site.enter_context(s3_client(machine.port + 300, "app", key, site.tls.ca))

    def visit(self, connections: ExitStack) -> None:
        """Leave each connection open, in the middle of a watch or a request."""
        for use in self._use_line_protocol, self._use_http, self._use_s3:
            use(f"b/{uuid4().hex}/file", connections)

    def _use_line_protocol(self, name: str, connections: ExitStack) -> None:
        plain = socket.create_connection(("127.0.0.1", self._port), PATIENCE_SECONDS)
        stream = connections.enter_context(self._tls.wrap_socket(plain, server_hostname="127.0.0.1"))
        replies = connections.enter_context(stream.makefile("rb"))
        for request, reply in (
            (f"client {uuid4().hex}", b"OK"),
            (f"auth app {self._token}", b"OK"),
            (f"once {uuid4().hex} 1 write {name} 1 3600\r\nx", b"OK"),
            (f"touch {name} 7200", b"OK"),
            (f"delete {name}", b"OK"),
            (f"read {name}", b"ERR_FILE_NOT_FOUND"),
            (f"watch * {name}", b"WATCH"),
        ):
            stream.sendall(f"{request}\r\n".encode())
            assert replies.readline().split()[0] == reply, request

    def _use_http(self, name: str, connections: ExitStack) -> None:
        connection = self._connect(100, connections)
        signed_in = {"Authorization": f"Bearer app.{self._token}"}
        ask(connection, "PUT", f"/files/{name}", 201, b"x", signed_in | {"Idempotency-Key": uuid4().hex})
        ask(connection, "DELETE", f"/files/{name}", 204, headers=signed_in)
        lock = json.loads(ask(connection, "POST", f"/locks/{name}?expires_in=3600", 201, headers=signed_in))
        ask(connection, "DELETE", f"/locks/{name}?token={lock['token']}", 204, headers=signed_in)
        connection.request("GET", f"/watch?prefix={name}", headers=signed_in)
        assert connections.enter_context(connection.getresponse()).status == 200

    def _use_s3(self, name: str, connections: ExitStack) -> None:
        connection = self._connect(300, connections)
        bucket, key = name.split("/", 1)
        presign = partial(self._s3.generate_presigned_url, Params={"Bucket": bucket, "Key": key})
        origin = self._s3.meta.endpoint_url
        put, get, delete = (presign(f"{verb}_object").removeprefix(origin) for verb in ("put", "get", "delete"))
        content = os.urandom(BLOB_BYTES)
        ask(connection, "PUT", put, 200, content)
        assert ask(connection, "GET", get, 200) == content
        ask(connection, "DELETE", delete, 204)
        connection.request("PUT", put, content, {"Content-Length": str(2 * BLOB_BYTES)})

    def _connect(self, offset: int, connections: ExitStack) -> HTTPSConnection:
        connection = HTTPSConnection("127.0.0.1", self._port + offset, context=self._tls, timeout=PATIENCE_SECONDS)
        return connections.enter_context(closing(connection))


def ask(connection: HTTPSConnection, method: str, target: str, status: int, body=None, headers=None) -> bytes:
    connection.request(method, target, body, {"User-Agent": uuid4().hex, **(headers or {})})
    response = connection.getresponse()
    content = response.read()
    assert response.status == status, content
    return content


def usage_of(machines: list[Machine], probe: Path) -> Usage:
    """Measure all processes and directories. This also freezes the servers' objects."""
    usage = {}
    for machine in machines:
        (gateway,) = children_of(machine.process.pid)
        for role, pid in ("server", machine.process.pid), ("gateway", gateway):
            answer = probe / f"{pid}.json"
            os.kill(pid, signal.SIGRTMIN)
            until(answer.exists, PATIENCE_SECONDS)
            usage |= {(f"{role} {pid}", name): amount for name, amount in json.loads(answer.read_text()).items()}
            answer.unlink()
        sizes = []
        for folder, _, names in os.walk(machine.directory):
            for name in names:
                with suppress(FileNotFoundError):
                    sizes.append(Path(folder, name).stat().st_size)
        usage[machine.directory.name, "disk_bytes"] = sum(sizes)
        usage[machine.directory.name, "files"] = len(sizes)
    return usage


def excessive_growth(before: Usage, after: Usage) -> Usage:
    growth = {key: after[key] - amount for key, amount in before.items()}
    return {(owner, name): amount for (owner, name), amount in growth.items() if amount > GROWTH_MAX[name]}


def test_new_connections_and_names_leave_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_ids, "_IDLE_SECONDS_MAX", -1)  # The probe makes the servers forget clients at once.
    probe = tmp_path / "probe"
    probe.mkdir()
    shutil.copy(Path(__file__).with_name("leak_probe.py"), probe / "sitecustomize.py")
    with_probe = ("env", f"PYTHONPATH={probe}{os.pathsep}{ROOT}")
    with Site(tmp_path) as site:
        machines = leader, follower = site.found(), site.machines[1]
        leader.configure(**SETTINGS)
        leader.start(with_probe)
        assert follower.prepare("join", site.join_token).returncode == 0
        follower.configure(**SETTINGS)
        follower.start(with_probe)
        leader.wait_for_voters(1, 2)
        assert site.fs(leader, "keep", "--net-days", "0", "--yes").returncode == 0  # The net grows on purpose.
        with site.admin(leader) as admin:
            admin.write("b/constant", bytes(BLOB_BYTES))
            token, key = admin.users.add("app", write=["b/"]), admin.users.new_key("app")
        visitors = [Visitor(site, machine, token, key) for machine in machines]

        def work(rounds: int) -> None:
            for _ in range(rounds):
                with ExitStack() as connections:
                    for visitor in visitors * VISITS_PER_ROUND:
                        visitor.visit(connections)
                    usage_of(machines, probe)

        work(WARM_UP_ROUNDS)
        samples = [usage_of(machines, probe) for _ in range(5)]  # The first ones still include closing connections.
        before = {key: min(sample[key] for sample in samples) for key in samples[0]}
        work(ROUNDS)

        # A leak stays, whereas a busy machine only delays the cleanup.
        deadline = time.monotonic() + PATIENCE_SECONDS
        while excess := excessive_growth(before, usage_of(machines, probe)):
            assert time.monotonic() < deadline, f"grown in {ROUNDS * VISITS_PER_ROUND} visits to each server: {excess}"
            time.sleep(1)
