"""Behind each proxy of deploy/proxy, a refused upload gets its error and doesn't disturb the next request."""

import re
import ssl
from contextlib import closing

import pytest
from botocore.awsrequest import AWSHTTPConnectionPool, AWSHTTPSConnectionPool
from urllib3.exceptions import ProtocolError

from fileserver.client import Client
from fileserver.host.http.limits import UNAUTHENTICATED_BYTES_MAX
from fileserver.testing import cluster
from tests.support import ports
from tests.support.clusters import ROOT
from tests.support.proxies import configuration_of, running_proxy

CONFIGURATIONS = sorted(path.stem for path in (ROOT / "deploy/proxy").iterdir())


@pytest.fixture(scope="module")
def read_only_cluster():
    with cluster() as servers, Client(servers.servers, auth=servers.operator) as operator:
        operator.write("shop/a", "kept")
        operator.users.add("root", admin=[""])
        operator.users.change("anyone", read=["shop/"])
        yield servers


@pytest.fixture
def port():
    reserved = ports.reserve()
    yield reserved.first
    reserved.release()


@pytest.fixture(params=CONFIGURATIONS)
def configuration(request):
    return request.param


@pytest.fixture
def proxied(configuration, read_only_cluster, port, certificates, tmp_path):
    """Yield a pool of botocore's connections, which can wait for 100 Continue, and the path of a file."""
    api, name = configuration.split("-")
    pem = tmp_path / "files.pem"
    pem.write_text((certificates / "server-1.pem").read_text() + (certificates / "server-1.key").read_text())
    listener = f":{port}" if name == "caddy" else f"127.0.0.1:{port}"
    text = re.sub(r":?(8443|9000)", listener, configuration_of(name, api))
    text = re.sub(r"10\.0\.0\.\d:\d+", str(read_only_cluster.address(1, api)), text)
    text = text.replace("/etc/ssl/files.pem", str(pem))
    # Start the gateway now, or the proxy's first health check may time out.
    with closing(AWSHTTPConnectionPool("127.0.0.1", read_only_cluster.address(1, "s3").port)) as direct:
        assert direct.urlopen("GET", "/shop/a").data == b"kept"
    if api == "s3":
        pool = AWSHTTPConnectionPool("127.0.0.1", port, timeout=20, retries=False)
        path = "/shop/a"
    else:
        context = ssl.create_default_context(cafile=certificates / "ca.pem")
        pool = AWSHTTPSConnectionPool("127.0.0.1", port, timeout=20, retries=False, ssl_context=context)
        path = "/quintet/files/shop/a"
    with running_proxy(name, text, port, tmp_path), closing(pool):
        yield pool, path


@pytest.mark.parametrize("headers", [{"Expect": b"100-continue"}, {}], ids=["waiting", "eager"])
def test_the_request_after_a_refused_upload(configuration, proxied, headers):
    pool, path = proxied
    for size_bytes in (0, 3, 100_000, 1 << 20, 20 << 20):
        refusal = pool.urlopen("PUT", path, body=bytes(size_bytes), headers=headers)
        assert refusal.status in (401, 403), size_bytes
        try:
            following = pool.urlopen("GET", path)
        except ProtocolError:
            # If a refusal overtakes the body, nginx announces keep-alive but then closes the connection.
            if not (configuration.endswith("nginx") and size_bytes > UNAUTHENTICATED_BYTES_MAX):
                raise
            following = pool.urlopen("GET", path)
        assert following.data == b"kept", size_bytes


def test_the_proxy_marks_its_clients_as_external(configuration, proxied):
    pool, _ = proxied
    if configuration.startswith("s3"):
        assert b"ask it directly" in pool.urlopen("GET", "/minio/health/cluster?maintenance=true").data
    else:
        assert pool.urlopen("GET", "/quintet/status").status == 401
