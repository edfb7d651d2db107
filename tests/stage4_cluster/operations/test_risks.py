"""What ``health`` and the default metrics say when the servers work, but data is at risk or clients are refused."""

import os
import signal
import socket
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest
from prometheus_client.parser import text_string_to_metric_families

from fileserver.client import Client, ClientError
from fileserver.testing import cluster
from tests.product.clusters import eventually
from tests.support.programs import children, invoke

BAD_SIGNATURE = "AWS4-HMAC-SHA256 Credential=app/20300101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0"


def health(servers, *options):
    done = invoke("fs", "--servers", ",".join(servers.servers), "health", *options)
    return done.returncode, done.stdout.decode()


def http(servers, method, path, body=None, port="http", **headers):
    with closing(HTTPConnection(str(servers.address(1, port)), timeout=60)) as connection:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def metric(servers, name):
    """Return the values of a metric by protocol."""
    families = text_string_to_metric_families(http(servers, "GET", "/metrics")[1])
    samples = (sample for family in families for sample in family.samples)
    return {each.labels.get("protocol"): each.value for each in samples if each.name == name}


def assert_only_the_plain_check_fails(servers, why):
    eventually(lambda: f"problem: {why}" in health(servers)[1], "health overlooks it")
    assert health(servers)[0] == 4
    status, said = health(servers, "--wait", "1m")
    assert (status, f"warning: {why}" in said) == (0, True)


@pytest.mark.slow
def test_health_fails_while_no_server_can_repair_a_file():
    with cluster(3) as servers, Client(servers.servers, timeout_seconds=5) as client:
        client.write("scan.pdf", os.urandom(1 << 20))

        def copies():
            return [each for each in servers.directory.glob("server-*/content/**/*") if each.is_file()]

        eventually(lambda: len(copies()) == 3, "a server lacks the file")
        servers.stop()
        intact = {each: each.read_bytes() for each in copies()}
        for path, content in intact.items():
            path.write_bytes(content[:5000] + b"corrupt" + content[5007:])
        servers.restart()
        with pytest.raises(ClientError):
            client.read("scan.pdf")
        assert_only_the_plain_check_fails(servers, "server 1 has damaged content")
        assert health(servers, "--without", "1", "--wait", "1m")[0] == 0

        path, content = intact.popitem()
        path.write_bytes(content)
        eventually(lambda: health(servers)[0] == 0, "health still fails")


@pytest.mark.slow
def test_a_restart_does_not_hide_known_damage():
    with cluster() as servers, Client(servers.servers, timeout_seconds=5) as client:
        client.write("scan.pdf", os.urandom(1 << 20))
        servers.stop()
        (path,) = servers.directory.glob("server-1/content/**/*.blob")
        intact = path.read_bytes()
        path.write_bytes(intact[:5000] + b"corrupt" + intact[5007:])
        servers.restart()
        with pytest.raises(ClientError):
            client.read("scan.pdf")
        servers.stop()
        servers.restart()
        eventually(lambda: health(servers)[0] == 4, "health has forgotten the damage")

        servers.stop()
        path.write_bytes(intact)
        servers.restart()
        eventually(lambda: not (servers.directory / "server-1/damaged-content").exists(), "the list stays")
        assert health(servers)[0] == 0


@pytest.mark.slow
@pytest.mark.linux("/proc")
def test_health_fails_while_a_gateway_hangs():
    with cluster() as servers:
        assert http(servers, "GET", "/readyz")[0] == 200
        (gateway,) = children(int((servers.directory / "server-1/pid").read_text()))
        os.kill(gateway, signal.SIGSTOP)
        try:
            assert health(servers)[0] == 0
            assert_only_the_plain_check_fails(servers, "the gateway of server 1 hasn't answered")
            assert http(servers, "GET", "/readyz")[0] == 200
        finally:
            with suppress(ProcessLookupError):
                os.kill(gateway, signal.SIGCONT)
        eventually(lambda: health(servers)[0] == 0, "health still fails")


def test_a_full_quota_and_wrong_secrets_show_in_every_protocol():
    with cluster() as servers, Client(servers.servers, auth=servers.operator) as client:

        def assert_errors(**expected):
            expected["mount"] = 0
            eventually(lambda: metric(servers, "quintet_client_errors_total") == expected, f"not {expected}")

        def send(port, request):
            address = servers.address(1, port)
            with socket.create_connection((address.host, address.port), 60) as connection:
                connection.sendall(request)
                return connection.makefile("rb").readline()

        assert invoke("fs", "--servers", servers.servers[0], "quota", "uploads/", "--bytes", "1000").returncode == 0
        client.write("uploads/a", "x" * 950)
        status, said = health(servers)
        assert (status, "warning: a quota is at least 90% full" in said, "uploads" in said) == (0, True, False)
        assert metric(servers, "quintet_fullest_quota_ratio") == {None: 0.95}
        assert "uploads/" not in http(servers, "GET", "/metrics")[1]

        assert send("client", b"read missing\r\n").startswith(b"ERR")
        assert send("memcached", b"get missing\r\n") == b"END\r\n"
        assert http(servers, "GET", "/files/missing")[0] == http(servers, "GET", "/uploads/b", port="s3")[0] == 404
        for content in (bytes(100), bytes(300_000)):
            assert b"quota" in send("client", b"write uploads/b %d\r\n%b\r\n" % (len(content), content))
            assert b"quota" in send("memcached", b"set uploads/b 0 0 %d\r\n%b\r\n" % (len(content), content))
            assert http(servers, "PUT", "/files/uploads/b", content)[0] == 507
            assert http(servers, "PUT", "/uploads/b", content, "s3")[0] == 403
        assert_errors(line=2, memcached=2, http=2, s3=2)

        client.users.add("app", admin=[""])
        with Client(servers.servers, auth=("app", "wrong")) as stranger, pytest.raises(ClientError):
            stranger.read("uploads/a")
        assert http(servers, "GET", "/files/uploads/a", Authorization="Basic YXBwOndyb25n")[0] == 401
        assert http(servers, "GET", "/uploads/a", port="s3", Authorization=BAD_SIGNATURE)[0] in (400, 403)
        with suppress(ClientError):  # Only older cluster versions create this user.
            client.users.remove("anyone")
        assert send("memcached", b"set auth 0 0 9\r\napp wrong\r\n") != b"STORED\r\n"
        assert_errors(line=3, memcached=3, http=3, s3=3)
        requests = metric(servers, "quintet_client_requests_total")
        assert (requests["http"], requests["s3"]) == (4, 4), "scrapes don't count"
