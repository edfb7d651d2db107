"""The S3 port of real servers: its address, its encryption, its metrics, and its process."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection

import pytest

from fileserver.client import Client
from fileserver.config import Address, load_config
from fileserver.local_cluster.certificates import make_certificates
from fileserver.testing import Cluster, cluster

PATIENCE = 60


@pytest.fixture(scope="module")
def servers() -> Iterator[Cluster]:
    with cluster(2, tls={"client_cert": "optional"}) as running:
        yield running


def context_of(servers: Cluster) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=servers.directory / "certificates" / "ca.pem")


def get(servers: Cluster, address: Address, path: str) -> tuple[int, str]:
    with closing(HTTPSConnection(address.host, address.port, context=context_of(servers), timeout=PATIENCE)) as client:
        client.request("GET", path)
        response = client.getresponse()
        return response.status, response.read().decode()


def wait_until(is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not is_true():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_the_status_has_the_address_but_the_log_has_not(servers: Cluster) -> None:
    """Release 0.2.0 can't read members with an address that it doesn't know."""
    with Client(servers.servers, tls=servers.tls) as client:
        assert [each["s3"] for each in client.status()["servers"]] == [str(servers.address(i, "s3")) for i in (1, 2)]
    record = servers.directory / "server-1" / "members.json"
    wait_until(record.exists)
    assert set(json.loads(record.read_text())["voters"][0]) == {"id", "client", "http", "peer", "memcached"}
    assert "differs" not in servers.log(1)


def test_requests_are_counted(servers: Cluster) -> None:
    status, _ = get(servers, servers.address(1, "s3"), "/bucket/key")
    _, metrics = get(servers, servers.address(1, "http"), "/metrics")
    assert f'quintet_s3_responses_total{{code="{status}",method="GET"}}' in metrics
    assert 'quintet_s3_response_seconds_count{method="GET"}' in metrics
    assert "quintet_s3_requests_active 0" in metrics


def test_a_client_without_tls_is_told_to_use_it(servers: Cluster) -> None:
    address = servers.address(1, "s3")
    with closing(HTTPConnection(address.host, address.port, timeout=PATIENCE)) as client:
        client.request("GET", "/")
        response = client.getresponse()
        assert response.status == 400
        assert re.search("<Code>InvalidRequest</Code>.*https", response.read().decode(), re.IGNORECASE)


def test_new_certificates_are_used_without_a_restart(servers: Cluster) -> None:
    address, directory = servers.address(1, "s3"), servers.directory / "certificates"

    def shown() -> bytes | None:
        with (
            socket.create_connection((address.host, address.port), PATIENCE) as plain,
            context_of(servers).wrap_socket(plain, server_hostname=address.host) as encrypted,
        ):
            return encrypted.getpeercert(binary_form=True)

    old = shown()
    make_certificates(directory, load_config(servers.directory / "cluster.json"))
    wait_until(lambda: shown() != old)


def test_clients_are_told_to_retry_while_the_gateway_is_down(servers: Cluster) -> None:
    address = servers.address(2, "s3")
    usual = get(servers, address, "/")[0]
    (pid,) = map(int, re.findall(r"started the web process.* pid=(\d+)", servers.log(2)))
    os.kill(pid, signal.SIGSTOP)
    try:
        status, body = get(servers, address, "/")
        probes = [get(servers, address, f"/minio/health/{name}")[0] for name in ("live", "ready")]
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
    assert status == 503
    assert probes == [200, 503]
    assert "<Code>ServiceUnavailable</Code>" in body
    wait_until(lambda: get(servers, address, "/")[0] == usual)
