"""Run the service of docs/examples with its own command, and crash parts of it."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import attrs
import pytest

from fileserver.client import Client
from fileserver.config import parse_config
from tests.support.checkouts import ROOT, add_environment, small_checkout
from tests.support.processes import STOP_SECONDS, Process

WORKERS = 3


@attrs.frozen
class Service:
    process: Process
    port: int
    directory: Path
    log: Path
    client: Client

    def request(self, method, path, **fields):
        body = json.dumps(fields) if fields else None
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, json.load(response)

    def get(self, path):
        status, body = self.request("GET", path)
        assert status == 200, body
        return body

    def submit(self, text):
        status, body = self.request("POST", "/jobs", text=text)
        assert status == 202, body
        return body["id"]

    def configure(self, **settings):
        status, wanted = self.request("PUT", "/settings", **settings)
        assert status == 200
        wait_until(lambda: all(self.get("/settings") == wanted for _ in range(30)))

    def occupy_all_workers(self):
        """Submit jobs of two words, and return their IDs."""
        self.configure(jobs_per_minute=1000, delay_seconds=3600)
        jobs = []
        while len(self.client.list("queue/claims/")) < WORKERS:
            jobs.append(self.submit("two words"))
            wait_until(lambda: any(self.client.exists(f"{place}/{jobs[-1]}") for place in ("queue/claims", "results")))
        return jobs

    def server_pid(self, server_id):
        return int((self.directory / f"server-{server_id}/pid").read_text())


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return value


@pytest.fixture
def start(tmp_path):
    checkout = small_checkout(tmp_path / "checkout")
    add_environment(checkout)
    shutil.copytree(ROOT / "docs/examples", checkout / "docs/examples")
    return checkout / "docs/examples/wordcount/start"


@pytest.fixture
def service(start, tmp_path, released_only):
    log = tmp_path / "log"
    with (
        log.open("w") as errors,
        Process([start, "--port=0"], stdout=subprocess.PIPE, stderr=errors, text=True, process_group=0) as process,
    ):
        try:
            port = int(re.search(r"127\.0\.0\.1:(\d+)", process.stdout.readline())[1])
            directory = Path(process.stdout.readline().strip().partition("QUINTET_DIR=")[2])
            config = parse_config((directory / "cluster.json").read_text())
            with Client([str(server.client) for server in config.servers]) as client:
                yield Service(process, port, directory, log, client)
        finally:
            process.terminate()
            print(log.read_text())  # noqa: T201 - pytest shows it after a failure


@pytest.mark.slow
@pytest.mark.in_every_sample
def test_each_job_counts_once_although_a_worker_and_a_server_crash(service):
    for _ in range(5):
        service.submit("two words")
    status, _ = service.request("POST", "/jobs", text="over the limit")
    assert status == 429
    wait_until(lambda: service.get("/")["jobs"] == 5)
    jobs = service.occupy_all_workers()
    assert service.get(f"/jobs/{jobs[-1]}")["words"] is None
    service.configure(jobs_per_minute=1000)

    # The reporter dies in the middle of a job. The other workers are restarted gracefully, and give up theirs.
    reporter = service.get("/")["reporter_pid"]
    workers = {int(pid) for pid in re.findall(r"Booting worker with pid: (\d+)", service.log.read_text())}
    os.kill(reporter, signal.SIGKILL)
    os.kill(service.server_pid(service.client.status()["leader"]), signal.SIGKILL)
    jobs.append(service.submit("two words"))
    for pid in workers - {reporter}:
        os.kill(pid, signal.SIGTERM)

    wait_until(lambda: not service.client.list("queue/jobs/"))
    wait_until(lambda: not service.client.list("unreported/"))
    assert {service.get(f"/jobs/{job}")["words"] for job in jobs} == {2}
    report = service.get("/")
    assert report["jobs"] == 5 + len(jobs)
    assert report["words"] == 2 * report["jobs"]
    assert report["reporter_pid"] != reporter


@pytest.mark.slow
@pytest.mark.parametrize("is_cluster_down", [False, True])
def test_ctrl_c_leaves_nothing_behind(service, is_cluster_down):
    service.occupy_all_workers()
    servers = [service.server_pid(server_id) for server_id in (1, 2, 3)]
    if is_cluster_down:
        for pid in servers:
            os.kill(pid, signal.SIGKILL)
        status, _ = service.request("POST", "/jobs", text="refused")
        assert status == 503
        assert service.get("/settings")["jobs_per_minute"] == 1000

    os.killpg(service.process.pid, signal.SIGINT)
    service.process.communicate(timeout=STOP_SECONDS)  # The pipe stays open as long as any gunicorn process lives.

    assert service.process.returncode == 0
    log = service.log.read_text()
    assert log.count("Application shutdown complete") == WORKERS
    assert "Traceback" not in log
    assert not service.directory.exists()
    for pid in servers:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


def test_a_busy_port_is_explained(start):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        done = subprocess.run([start, f"--port={busy.getsockname()[1]}"], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "choose another port with --port" in done.stderr
