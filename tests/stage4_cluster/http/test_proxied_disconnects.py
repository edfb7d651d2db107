"""The proxies of deploy/proxy reach a server from ``init``, and tell it when a waiting client disconnects."""

import re
import socket
import ssl
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from threading import Event

import pytest

from fileserver.client import Client, TlsFiles
from fileserver.config import parse_config
from fileserver.gateway.http.budget import STREAM_BYTES, Budget
from fileserver.gateway.http.messages import Response
from fileserver.gateway.http.transfer_limiter import TransferLimiter, TransferLimiters
from fileserver.gateway.s3.app import S3Api
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.ports.tls_acceptor import TlsPort
from tests.support import gateway, ports
from tests.support.mounts import until
from tests.support.prepared_servers import Machine
from tests.support.proxies import configuration_of, running_proxy

PATIENCE_SECONDS = 30
TRAEFIK = """
http:
  routers:
    all: {rule: "PathPrefix(`/`)", service: quintet}
  services:
    quintet:
      loadBalancer: {servers: [{url: "https://10.0.0.1:8380"}], serversTransport: trusting}
  serversTransports:
    trusting: {rootCAs: ["%s"]}
"""
"""No file is shipped for Traefik, but Kubernetes clusters often have it as their ingress."""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Yield a server that is prepared as the manual says, and its admin's token."""
    with ExitStack() as stack:
        reserved = ports.reserve()
        stack.callback(reserved.release)
        machine = Machine(tmp_path_factory.mktemp("proxied") / "server", reserved.first, stack)
        token = re.search(r"admin token: (\S+)", machine.prepare("init").stdout.decode())[1]
        machine.configure(http_hosts=["files.example.com"])
        machine.start()
        machine.wait_for_voters(1)
        yield machine, token


@contextmanager
def proxy(configuration, machine, server_port, directory, health_path="/minio/health/ready"):
    """Yield a function that sends a request through a proxy, and returns the connection."""
    api, name = configuration.split("-")
    ca = machine.directory / "ca.pem"

    def send(method, path, body=None, **headers):
        if api == "http":
            connection = HTTPSConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS, context=context)
            path = f"/quintet{path}"
        else:
            connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)
        stack.callback(connection.close)
        connection.request(method, path, body, headers)
        return connection

    with ExitStack() as stack:
        reserved = ports.reserve()
        stack.callback(reserved.release)
        port = reserved.first
        context = ssl.create_default_context(cafile=ca)
        text = TRAEFIK % ca if name == "traefik" else configuration_of(name, api, ca)
        text = re.sub(r"(?<![\d/]):?(8443|9000)\b", f":{port}" if name == "caddy" else f"127.0.0.1:{port}", text)
        text = re.sub(r"10\.0\.0\.\d:\d+", f"127.0.0.1:{server_port}", text)
        text = text.replace("/etc/ssl/files.pem", str(machine.directory / "server.pem"))
        text = text.replace("/minio/health/ready", health_path)
        stack.enter_context(running_proxy(name, text, port, directory))
        ready_path = "/readyz" if api == "http" else health_path
        until(lambda: status_on(send("GET", ready_path)) == 200, PATIENCE_SECONDS)
        yield send


def status_on(connection):
    with closing(connection), connection.getresponse() as response:
        return response.status


@pytest.mark.parametrize("name", ["haproxy", "nginx", "caddy"])
def test_a_proxy_reaches_the_s3_port(server, name, tmp_path):
    machine, _ = server
    with proxy(f"s3-{name}", machine, machine.port + 300, tmp_path) as send:
        assert b"<Code>AccessDenied</Code>" in send("GET", "/shop/a").getresponse().read()


@pytest.mark.parametrize("configuration", ["http-haproxy", "http-nginx", "s3-caddy", "s3-traefik"])
def test_a_client_that_disconnects_leaves_the_queue_of_a_lock(server, configuration, tmp_path):
    machine, token = server
    headers = {"Authorization": f"Basic {b64encode(f'admin:{token}'.encode()).decode()}"}
    with (
        proxy(configuration, machine, machine.port + 100, tmp_path, "/readyz") as send,
        Client(machine.address, auth=("admin", token), tls=TlsFiles(ca=machine.directory / "ca.pem")) as client,
    ):
        path = f"/locks/{configuration}?expires_in=600"
        assert status_on(send("POST", path, **headers)) == 201
        waiting = send("POST", f"{path}&wait=60", **headers)
        until(lambda: client.list(f"{configuration}.waiting-"), PATIENCE_SECONDS)
        waiting.close()
        until(lambda: not client.list(f"{configuration}.waiting-"), PATIENCE_SECONDS)


class Uploads:
    """An API that notes which uploads it has executed. A real server has too many slots to fill them quickly."""

    def __init__(self):
        self.error_response = S3Api(parse_config("1 files.example.com 8080"), None, None).error_response
        self.executed = []
        self.has_received = Event()

    async def handle(self, request):
        request.user = lambda: "anna"
        while await request.receive():
            self.has_received.set()
        if request.method == "PUT":
            self.executed.append(request.raw_path)
        return Response(200)


@pytest.mark.linux("TCP_INFO")
@pytest.mark.parametrize(
    "configuration", ["http-haproxy", "http-nginx", "s3-haproxy", "s3-nginx", "s3-caddy", "s3-traefik"]
)
def test_an_upload_that_was_abandoned_in_the_queue_is_not_executed(server, configuration, tmp_path):
    machine, _ = server
    api = Uploads()
    tls = TlsPort(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    tls.context.load_cert_chain(machine.directory / "server.pem")
    limiters = TransferLimiters(*(TransferLimiter(kind, 2, waiting_max=4) for kind in TransferLimiters._fields))
    shared = {"budget": Budget(STREAM_BYTES), "transfer_limiters": limiters, "probes": frozenset()}
    half = bytes(70_000)

    with (
        gateway.serving(api, ConnectionLimits(), 1, tls=tls, **shared) as (port, _),
        proxy(configuration, machine, port, tmp_path) as send,
    ):
        first = send("PUT", "/first", half, **{"Content-Length": str(2 * len(half))})
        assert api.has_received.wait(PATIENCE_SECONDS)
        impatient = send("PUT", "/abandoned", 2 * half)
        until(lambda: limiters.large_uploads.waiting_count, PATIENCE_SECONDS)
        # To a proxy this looks like a close, but it lets us see when the proxy has noticed.
        socket.socket.shutdown(impatient.sock, socket.SHUT_WR)
        with suppress(ConnectionError, ssl.SSLError):
            impatient.sock.recv(1)
        first.send(half)
        assert status_on(first) == 200
        assert status_on(send("PUT", "/last", 2 * half)) == 200
    assert api.executed == [b"/first", b"/last"]
