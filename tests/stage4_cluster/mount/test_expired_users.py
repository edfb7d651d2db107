"""A user of a cluster from ``init`` expires after a failover, and gets in nowhere. Its uses cost few log entries."""

import shutil
import ssl
from contextlib import ExitStack, suppress
from functools import partial
from socket import create_connection
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import attrs
import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client, DeniedError
from fileserver.client.access.user_listing import list_users
from fileserver.client.session import run
from fileserver.model.queries import SignIn
from tests.support.clusters import program_environment
from tests.support.mounts import is_mounted, until
from tests.support.pki import Pki
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.s3_clients import s3_client, temporary_s3_client

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]
EVERYTHING = {"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}]}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Three servers that accept client certificates."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with Site(tmp_path) as site:
        first = site.found()
        for machine in site.machines[:3]:
            if machine is not first:
                assert machine.prepare("join", site.join_token).returncode == 0
            machine.configure(tls={"cert": "server.pem", "ca": "ca.pem", "client_cert": "optional"})
            machine.start()
        first.wait_for_voters(1, 2, 3)
        yield site


def details_of(admin):
    return run(list_users(admin.session)).secrets


def certificate_of(user, site, directory):
    pki = Pki(directory)
    for name in ("ca.pem", "ca.key"):
        shutil.copy(site.machines[0].directory / name, directory)
    pki.issue(user, "ca", "extendedKeyUsage=clientAuth")
    return attrs.evolve(site.tls, cert=directory / f"{user}.pem", key=directory / f"{user}.key")


def ways_in(site, machine, token, key, certificate, stack):
    """Connect in every way, and return a function that names those which can still read."""
    context = ssl.create_default_context(cafile=site.tls.ca)
    browser = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
    options = {"timeout_seconds": PATIENCE_SECONDS}
    by_token = stack.enter_context(Client(machine.address, tls=site.tls, auth=("anna", token), **options))
    by_certificate = stack.enter_context(Client(machine.address, tls=certificate, **options))
    s3 = stack.enter_context(s3_client(machine.port + 300, "anna", key, site.tls.ca))
    temporary = stack.enter_context(temporary_s3_client(machine.port + 300, "anna", key, EVERYTHING, site.tls.ca))
    link = by_token.share("docs/a")
    web = Request(
        f"https://127.0.0.1:{machine.port + 100}/files/docs/a", headers={"Authorization": f"Bearer anna.{token}"}
    )
    cache_socket = context.wrap_socket(
        create_connection(("127.0.0.1", machine.port + 200)), server_hostname="127.0.0.1"
    )
    cache = stack.enter_context(stack.enter_context(cache_socket).makefile("rwb"))

    def ask_memcached(request):
        cache.write(request.encode())
        cache.flush()
        return cache.readline()

    def by_memcached():
        if ask_memcached("get docs/a\r\n").startswith(b"VALUE"):
            content, _end = cache.readline(), cache.readline()
            return content.strip()
        return None

    def download(request):
        with browser.open(request) as response:
            return response.read()

    def get_object(client):
        return client.get_object(Bucket="docs", Key="a")["Body"].read()

    def by_new_connection():
        with Client(machine.address, tls=site.tls, auth=("anna", token), **options) as client:
            return client.read("docs/a").content

    assert ask_memcached(f"set x 0 0 {len(token) + 5}\r\nanna {token}\r\n") == b"STORED\r\n"
    ways = {
        "open connection": lambda: by_token.read("docs/a").content,
        "new connection": by_new_connection,
        "certificate": lambda: by_certificate.read("docs/a").content,
        "http": partial(download, web),
        "share link": partial(download, link),
        "key": partial(get_object, s3),
        "temporary key": partial(get_object, temporary),
        "memcached": by_memcached,
    }

    def reads(way):
        with suppress(DeniedError, ClientError, HTTPError, ConnectionError):
            return way() == b"text"
        return False

    assert all(map(reads, ways.values()))
    return lambda: [name for name, way in ways.items() if reads(way)]


@pytest.mark.in_every_sample
def test_an_expired_user_gets_in_nowhere_after_a_failover(site, make_mount, tmp_path):
    machines = site.machines[:3]
    with site.admin(*machines) as admin, ExitStack() as stack:
        admin.write("docs/a", "text")
        token = admin.users.add("anna", write=["docs/"], expires="1d")
        key = admin.users.new_key("anna")
        leader = machines[admin.status()["leader"] - 1]
        survivor = next(each for each in machines if each is not leader)
        open_ways = ways_in(site, survivor, token, key, certificate_of("anna", site, tmp_path / "pki"), stack)
        variables = program_environment() | {"QUINTET_USER": "anna", "QUINTET_TOKEN": token}
        mount = make_mount("docs/", servers=[survivor.address], options=("--ca", site.tls.ca), env=variables).ready()
        assert (mount.path / "a").read_text() == "text"

        admin.users.change("anna", expires="1s")
        leader.kill()
        until(lambda: details_of(admin)["anna"]["is_expired"], PATIENCE_SECONDS)
        assert open_ways() == []
        assert mount.process.wait(PATIENCE_SECONDS) == 2
        assert ("this user has expired" in mount.errors(), is_mounted(mount.path)) == (True, False)
        assert '"user expired"' in next(survivor.directory.glob("server-*/audit.log")).read_text()


def test_users_who_sign_in_again_and_again_cost_at_most_one_entry_each(site):
    machines = site.machines[:3]
    with site.admin(*machines) as admin:
        tokens = {f"user-{number}": admin.users.add(f"user-{number}", read=["docs/"]) for number in range(100)}

        def sign_in_everywhere():
            for machine in machines:
                with Client(machine.address, tls=site.tls, timeout_seconds=PATIENCE_SECONDS) as client:
                    for name, token in tokens.items():
                        run(client.session.call(SignIn(name.encode(), token.encode())))

        def wait_for_uses():
            until(lambda: all(each["token_used"] for each in details_of(admin).values()), PATIENCE_SECONDS)
            return admin.status()["commit_index"]

        before = admin.status()["commit_index"]
        sign_in_everywhere()
        first_day = wait_for_uses()
        assert first_day - before < len(tokens)
        recorded = details_of(admin)
        sign_in_everywhere()
        tokens = {"last": admin.users.add("last")}
        sign_in_everywhere()
        assert wait_for_uses() - first_day <= 1 + len(machines)
        assert {name: each for name, each in details_of(admin).items() if name != "last"} == recorded
