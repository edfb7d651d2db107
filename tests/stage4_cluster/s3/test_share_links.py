"""Share links from the clients, ``bin/fs`` and HTTP, followed at the S3 port of a real server."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from http.client import HTTPSConnection
from ssl import create_default_context
from urllib.parse import urlsplit

import pytest
import trio

from fileserver.client import AsyncClient, BadRequestError, Client, DeniedError, NoSuchFileError, name_of
from fileserver.client.session import run
from fileserver.local_cluster.certificates import make_certificates
from fileserver.model.commands import AddKey, Proposal
from fileserver.testing import cluster
from tests.support.clusters import program_command, program_environment

ODD_PATHS = [
    "top.txt",
    "..",
    "/rooted",
    "folder/",
    "Not a_Bucket!/x",
    "b/../x",
    "b//x",
    "b/ä +&?#%41%20\\\n\"'",
    "minio/health/live",
    "é" * 512,
]


@pytest.fixture(scope="module")
def servers():
    with cluster(tls={"client_cert": "optional"}, http_hosts=["s3.test"]) as running:
        yield running


@pytest.fixture
def operator(servers):
    with Client(servers.servers, tls=servers.tls, auth=servers.operator) as client:
        client.write("b/a", "content")
        yield client
        client.users.remove_all()


@pytest.fixture
def fetch(servers):
    def fetch(url, method="GET", port="s3", **headers):
        parts, context = urlsplit(url), create_default_context(cafile=servers.tls.ca)
        with closing(HTTPSConnection(str(servers.address(1, port)), context=context)) as http:
            http.request(method, f"{parts.path}?{parts.query}", headers={"Host": parts.netloc, **headers})
            with http.getresponse() as response:
                return response.status, response.read()

    return fetch


@pytest.fixture
def user(servers, operator):
    """Add a user to a cluster that only users can read, and return a client."""
    operator.users.add("root", admin=[""])
    operator.users.remove("anyone")
    return lambda name, **rights: Client(
        servers.servers, tls=servers.tls, auth=(name, operator.users.add(name, **rights))
    )


def test_without_users_a_link_still_expires(servers, operator, fetch):
    url = operator.share("b/a", expires_in_seconds=timedelta(days=7))
    assert url.startswith(f"https://{servers.address(1, 's3')}/b/a?")
    assert fetch(url) == (200, b"content")
    brief = operator.share("b/a", expires_in_seconds=1)
    while (answer := fetch(brief))[0] == 200:
        time.sleep(0.1)
    assert b"Request has expired" in answer[1]


def test_links_without_a_user_last_while_anyone_may_read(servers, operator, fetch):
    before = operator.share("b/a")
    operator.users.add("root", admin=[""])
    operator.users.change("anyone", read=[""])
    with Client(servers.servers, tls=servers.tls) as stranger:
        urls = [before, stranger.share("b/a"), operator.share("b/a")]
        assert [fetch(url)[0] for url in urls] == [200] * 3
        # Everybody can make such a signature, so it must not open the cluster to other sites.
        assert fetch(before, Origin="https://other.test", **{"Sec-Fetch-Site": "cross-site"})[0] == 403
        operator.users.remove("anyone")
        assert [fetch(url)[0] for url in urls] == [403] * 3
        with pytest.raises(DeniedError):
            stranger.share("b/a")
    with pytest.raises(BadRequestError, match=r"the operator has no key.*sign in as a user"):
        operator.share("b/a")


@pytest.mark.parametrize(
    "revoke",
    [
        lambda users: users.new_key("zoë/1"),
        lambda users: users.remove_key("zoë/1"),
        lambda users: users.remove("zoë/1"),
        lambda users: users.change("zoë/1", read=["c/"]),
    ],
)
def test_a_link_ends_with_the_key_or_the_permission(operator, user, fetch, revoke):
    with user("zoë/1", read=["b/"]) as client:
        with pytest.raises(BadRequestError, match="an admin can make one with quintet-fs users key 'zoë/1'"):
            client.share("b/a")
        key = operator.users.new_key("zoë/1")
        url = client.share("b/a")
    assert key not in url
    operator.users.new_token("zoë/1")
    assert fetch(url, Range="bytes=1-2") == (206, b"on")
    assert fetch(url.replace("/b/a", "/b/c"))[0] == fetch(url, "DELETE")[0] == 403
    revoke(operator.users)
    assert fetch(url)[0] == 403


def test_a_key_is_made_once_and_never_replaced(user, fetch):
    with user("anna", admin=["b/"]) as client, ThreadPoolExecutor(8) as threads:
        urls = [*threads.map(client.share, ["b/a"] * 8)]
        run(client.session.call(Proposal((AddKey(b"anna", b"the-key-of-a-slower-client"),))))
    assert {fetch(url) for url in urls} == {(200, b"content")}


def test_odd_paths(operator, user, fetch):
    with user("anna", admin=[""]) as client:
        for path in ODD_PATHS:
            client.write(name_of(path), path)
            url = client.share(name_of(path))
            assert fetch(url) == (200, path.encode())
            assert {"..", "."}.isdisjoint(urlsplit(url).path.split("/"))
            client.delete(name_of(path))
            assert fetch(url)[0] == 404
    assert fetch("https://localhost/?file=b/a")[0] == 403
    assert {fetch(f"https://localhost/?file=b/a&{each}")[0] for each in ("tagging", "if-match=x")} == {501}


def test_refusals(user):
    with user("anna", admin=["b/"]) as client:
        with pytest.raises(NoSuchFileError):
            client.share("b/missing")
        with pytest.raises(DeniedError):
            client.share("c/missing")
        for seconds in (-1, 0, 7 * 24 * 3600 + 1, 10**40):
            with pytest.raises(BadRequestError, match="7 days"):
                client.share("b/a", expires_in_seconds=seconds)
        with pytest.raises(BadRequestError, match="without a path"):
            client.share("b/a", endpoint="https://s3.test/s3")
        with pytest.raises(BadRequestError, match="add it to http_hosts"):
            client.share("b/a", endpoint="https://unknown.test")


def test_http_and_the_async_client(servers, operator, user, fetch):
    token = operator.users.add("anna", admin=["b/"])

    async def share():
        async with AsyncClient(servers.servers, tls=servers.tls, auth=("anna", token)) as client:
            return await client.share("b/a", endpoint="https://S3.test:443/")

    target = "https://localhost/share/b/a?expires_in=60"
    assert fetch(target, "POST", "http")[0] == 401
    answer = json.loads(fetch(target, "POST", "http", Authorization=f"Bearer anna.{token}")[1])
    assert (answer["expires_in"], fetch(answer["url"])) == (60, (200, b"content"))
    url = trio.run(share)
    assert url.startswith("https://s3.test/b/a?")
    assert fetch(url) == (200, b"content")


def test_the_command_with_a_certificate(servers, operator, user, fetch):
    operator.users.add("carl", admin=["b/"], has_token=False)
    directory = servers.tls.ca.parent
    make_certificates(directory, None, ["carl"])
    options = ["--ca", directory / "ca.pem", "--cert", directory / "carl.pem", "--key", directory / "carl.key"]

    def share(*arguments):
        command = [*program_command("fs"), "--servers", str(servers.address(1, "client")), *options, "share"]
        return subprocess.run(
            [*command, *arguments], env=program_environment(), capture_output=True, text=True, check=False
        )

    (url,) = share("b/a", "--expires", "2h").stdout.splitlines()
    assert "Credential=carl%2F" in url
    assert "X-Amz-Expires=7200&" in url
    assert fetch(url) == (200, b"content")
    assert json.loads(share("b/a", "--json").stdout).keys() == {"name", "path", "url", "expires_in"}
    folder = share("b/")
    assert (folder.returncode, "is a folder" in folder.stderr) == (2, True)


def test_a_port_that_requires_certificates():
    with cluster(tls={"client_cert": "required"}) as own, Client(own.servers, tls=own.tls) as client:
        client.write("b/a", "")
        with pytest.raises(BadRequestError, match="requires client certificates"):
            client.share("b/a")
        assert client.share("b/a", endpoint="https://localhost").startswith("https://localhost/b/a?")
