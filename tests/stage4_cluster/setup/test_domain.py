"""``bin/fs domain`` on real servers: which certificate each client sees, and where the key goes."""

from __future__ import annotations

import json
import socket
import ssl
from contextlib import closing
from http.client import HTTPConnection

import pytest

from fileserver.client.session import run
from fileserver.config import Address, load_config, server_at
from fileserver.config.servers import with_s3
from fileserver.model.access.domain import Domain
from fileserver.model.commands import Proposal, SetDomain
from fileserver.model.health.status import MemberStatus
from fileserver.model.schema import to_json
from fileserver.setup.moved_ports import with_moved_ports
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.programs import invoke
from tests.support.public_clients import NAME, PublicCa, Visitor, presented

OTHER = "storage.example.test"


@pytest.fixture
def ca(tmp_path):
    return PublicCa(tmp_path / "ca")


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


def started(site, **settings):
    first = site.found()
    first.configure(**settings)
    first.start()
    until(lambda: first.status().get("cluster_version", 0) >= 9, PATIENCE_SECONDS)
    return first


def fs(site, machine, *words):
    done = site.fs(machine, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode().strip()


def shown(machine, host, ca_file):
    return {presented(("127.0.0.1", machine.port + offset), host, ca_file) for offset in (100, 300)}


def connect(machine, context):
    connection = HTTPConnection(NAME)
    plain = socket.create_connection(("127.0.0.1", machine.port + 100), PATIENCE_SECONDS)
    connection.sock = context.wrap_socket(plain, server_hostname=NAME)
    return closing(connection)


def probe(connection):
    connection.request("GET", "/livez")
    with connection.getresponse() as response:
        response.read()
        return response.status


def test_the_certificate_follows_renewals_joins_and_restarts(site, ca):
    first, second = started(site), site.machines[1]
    assert shown(first, NAME, ca.root) == {None}
    files = ca.files("first", f"DNS:{NAME},DNS:*.{NAME}")
    for is_changed in (True, False):
        assert json.loads(fs(site, first, "domain", NAME, *files, "--json"))["changed"] is is_changed
    until(lambda: shown(first, NAME, ca.root) == {"first"}, PATIENCE_SECONDS)
    assert shown(first, f"Shop.{NAME.upper()}", ca.root) == {"first"}
    assert shown(first, "127.0.0.1", site.tls.ca) == {"server-1"}
    assert presented(("127.0.0.1", first.port), NAME, ca.root) is None

    assert second.prepare("join", site.join_token).returncode == 0
    second.start()
    second.wait_for_voters(1, 2)
    key = fs(site, first, "users", "key", "admin").split()[-1]
    fs(site, first, "write", "shop/a", "draft")
    link = fs(site, first, "share", "shop/a")
    assert link.startswith(f"https://{NAME}:")
    for each in (first, second):
        Visitor(str(ca.root), "127.0.0.1", str(each.port + 100), str(each.port + 300), site.admin_token, key).visit(
            link
        )

    with connect(second, ssl.create_default_context(cafile=ca.root)) as connection:
        assert probe(connection) == 200
        fs(site, first, "domain", NAME, *ca.files("second", key="rsa:2048", days=(-77, 13)))
        until(lambda: shown(second, NAME, ca.root) == {"second"}, PATIENCE_SECONDS)
        assert probe(connection) == 200
        assert fs(site, first, "health", "--wait", "1m").count(f"{NAME} expires on") == 1
        fs(site, first, "domain", "--off")
        until(lambda: shown(second, NAME, ca.root) == {None}, PATIENCE_SECONDS)
        assert probe(connection) == 403
    assert fs(site, first, "share", "shop/a").startswith("https://127.0.0.1:")

    fs(site, first, "domain", NAME, *files)
    secret = files[1].read_text().splitlines()[2]
    assert secret not in fs(site, first, "status", "--json")
    directory = first.directory / "server-1"
    until(lambda: (directory / "audit.log").read_text().count('"domain set"') == 3, PATIENCE_SECONDS)
    assert not [name for name in ("audit.log", "server.log") if secret in (directory / name).read_text()]

    second.kill()
    first.process.terminate()
    first.process.wait(PATIENCE_SECONDS)
    first.start()
    assert shown(first, NAME, ca.root) == {"first"}, "a server needs no majority to present the certificate"


def test_the_name_doesnt_bypass_client_certificates_and_a_bad_key_does_no_harm(site, ca):
    first = started(site, tls={"cert": "server.pem", "ca": "ca.pem", "http": {"client_cert": "required"}})
    fs(site, first, "domain", NAME, *ca.files("first"))
    context = ssl.create_default_context(cafile=ca.root)
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"), connect(first, context) as connection:
        connection.sock.recv(1)
    with site.admin(first) as admin:
        unusable = Domain(NAME, (NAME,), expires_us=2**57, chain="nonsense", key="nonsense")
        run(admin.session.call(Proposal((SetDomain(to_json(unusable)),))))
    until(lambda: "the domain's chain has no certificate" in str(first.status()["problems"]), PATIENCE_SECONDS)
    context.load_cert_chain(first.directory / "server.pem")
    fs(site, first, "domain", OTHER, *ca.files("other", f"DNS:{OTHER}"))
    until(lambda: shown(first, OTHER, ca.root) == {"other"}, PATIENCE_SECONDS)
    with connect(first, context) as connection:
        assert probe(connection) == 200


def test_a_renewal_leaves_the_other_names_and_the_links_alone(site, ca):
    first = started(site)
    until(lambda: first.status()["cluster_version"] >= 10, PATIENCE_SECONDS)
    fs(site, first, "domain", NAME, *ca.files("first"))
    fs(site, first, "domain", OTHER, *ca.files("other", f"DNS:{OTHER}"))
    fs(site, first, "domain", NAME, *ca.files("renewed", "DNS:*.example.test"))
    until(lambda: shown(first, NAME, ca.root) == {"renewed"}, PATIENCE_SECONDS)
    assert shown(first, OTHER, ca.root) == {"other"}
    fs(site, first, "write", "shop/a", "draft")
    assert fs(site, first, "share", "shop/a").startswith(f"https://{OTHER}:")

    with connect(first, ssl.create_default_context(cafile=ca.root)) as connection:
        assert probe(connection) == 200
        fs(site, first, "domain", OTHER, "--off")
        until(lambda: shown(first, OTHER, ca.root) == {"renewed"}, PATIENCE_SECONDS)
        assert probe(connection) == 200
    assert fs(site, first, "share", "shop/a").startswith(f"https://{NAME}:")
    audit_log = first.directory / "server-1/audit.log"
    until(lambda: "domain removed" in audit_log.read_text(), PATIENCE_SECONDS)
    lines = map(json.loads, audit_log.read_text().splitlines())
    assert [line["name"] for line in lines if line["event"].startswith("domain")] == [NAME, OTHER, NAME, OTHER]


def test_a_malformed_server_name_isnt_logged_as_a_crash(site, ca):
    first = started(site)
    fs(site, first, "domain", NAME, *ca.files("first"))
    until(lambda: shown(first, NAME, ca.root) == {"first"}, PATIENCE_SECONDS)
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname=NAME).do_handshake()
    with socket.create_connection(("127.0.0.1", first.port + 100), PATIENCE_SECONDS) as plain:
        plain.sendall(hello.read().replace(b"files", "f\xe4ls".encode()))
        assert plain.recv(1) == b"\x15", "the server sends an alert"
    first.process.terminate()
    first.process.wait(PATIENCE_SECONDS)
    assert "crashed" not in (first.directory / "server-1" / "server.log").read_text()


def test_check_config_tells_the_servers_own_ports_from_those_of_other_programs(site):
    first = started(site)
    check = "fileserver", "--dir", first.directory, "--check-config"
    assert invoke(*check).returncode == 0
    file = first.directory / "cluster.json"
    with socket.create_server(("127.0.0.1", 0)) as other:
        file.write_text(file.read_text().replace(f":{first.port + 300}", f":{other.getsockname()[1]}"))
        assert b"stop the program that uses it" in invoke(*check).stderr
    assert invoke(*check).returncode == 0


@pytest.mark.linux("several loopback addresses")
def test_a_new_server_takes_over_the_port_that_all_members_have_moved(site, tmp_path):
    first = site.found()
    file = first.directory / "cluster.json"
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        moved = placeholder.getsockname()[1]
    file.write_text(file.read_text().replace(f":{first.port + 300}", f":{moved}"))
    first.start()

    def join(host, port):
        """Return the HTTP and S3 ports of a new server, and the command's warnings."""
        options = "--dir", tmp_path / host, "--host", host, "--port", str(port)
        done = invoke("fileserver", "join", site.join_token, *options)
        assert done.returncode == 0, done.stderr
        (server,) = load_config(tmp_path / host / "cluster.json").servers
        return server.http.port, server.s3.port, done.stderr.decode()

    assert join("127.0.0.2", first.port) == (first.port + 100, moved, "")
    other_port = site.machines[1].port
    assert join("127.0.0.3", other_port) == (other_port + 100, other_port + 300, "")
    with socket.create_server(("127.0.0.4", moved)):
        _, s3_port, warning = join("127.0.0.4", first.port)
    assert (s3_port, f"use port {moved} for S3" in warning) == (first.port + 300, True)


def test_no_port_is_taken_over_while_the_members_disagree():
    server = with_s3(server_at(1, Address("127.0.0.1", 8080), has_memcached=True))
    moved = MemberStatus(client="a:8080", http="a:8180", s3="a:443")
    for other in ("b:8380", "b:8443", None):
        members = [moved, MemberStatus(client="b:8080", http="b:8180", s3=other)]
        assert with_moved_ports(server, server, members, is_port_given=False, warn=pytest.fail) == server
