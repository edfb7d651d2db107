"""The page and the API behind nginx and HAProxy, configured as in deploy/proxy and in the simplest way."""

from __future__ import annotations

import gzip
import re
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest
import trio
from playwright.sync_api import Browser, Page, expect

from fileserver.client import Client
from fileserver.server.directory.operator_token import read_operator_token
from tests.support.clusters import ProcessCluster, eventually
from tests.support.effort import first
from tests.support.proxies import configuration_of, running_proxy

PROXIES = ("nginx", "haproxy")
StartProxy = Callable[[str, str], int]


@pytest.fixture(scope="module")
def _lasting_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with closing(
        ProcessCluster(tmp_path_factory.mktemp("proxied") / "cluster", 1, http_hosts=["files.test"])
    ) as cluster:
        cluster.options = ("--open",)
        yield cluster


@pytest.fixture
def start_proxy(cluster: ProcessCluster, certificates: Path, tmp_path: Path) -> Iterator[StartProxy]:
    """Run a proxy with a configuration that has the manual's addresses, and return its port."""
    port = cluster.port(1) + 109
    pem = tmp_path / "files.pem"
    pem.write_text((certificates / "server-1.pem").read_text() + (certificates / "server-1.key").read_text())

    def start(name: str, text: str) -> int:
        text = re.sub(r":?8443", f"127.0.0.1:{port}", text).replace("/etc/ssl/files.pem", str(pem))
        text = re.sub(r"10\.0\.0\.\d:8180", f"127.0.0.1:{cluster.port(1) + 100}", text)
        stack.enter_context(running_proxy(name, text, port, tmp_path))
        return port

    with ExitStack() as stack:
        yield start


def edit_and_follow(page: Page, client: Client, name: str) -> None:
    page.get_by_label("Text").fill("saved")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_label("Content", exact=True)).to_have_text("saved")
    client.write(name, "pushed")
    expect(page.get_by_label("Content", exact=True)).to_have_text("pushed")


@pytest.mark.parametrize("name", PROXIES)
def test_the_api(cluster: ProcessCluster, start_proxy: StartProxy, certificates: Path, name: str) -> None:
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    port = start_proxy(name, configuration_of(name))

    def send(method: str, path: str, body: bytes | None = None, **headers: str) -> tuple[int, str, bytes]:
        fields = {key.replace("_", "-"): value for key, value in headers.items()}
        fields["Authorization"] = "Bearer token-of-the-proxy"
        with closing(HTTPSConnection("127.0.0.1", port, timeout=30, context=context)) as connection:
            connection.request(method, f"/quintet{path}", body, fields)
            response = connection.getresponse()
            return response.status, response.getheader("ETag", ""), response.read()

    path, content = f"/files/{name}//a%3Fb%25", b"compressible " * 200_000
    assert send("PUT", f"{path}?expires_in=600", content)[0] == 201
    assert f'"{name}//a?b%"'.encode() in send("GET", f"/files?prefix={name}")[2]
    _, etag, body = send("GET", path, Accept_Encoding="gzip")
    assert (etag[:2], gzip.decompress(body) == content) == ("W/", True)
    assert [send("PUT", path, b"new", If_Match=etag)[0] for _ in range(2)] == [200, 412]

    async def is_told_to_retry() -> bool:
        answer = await trio.to_thread.run_sync(lambda: send("GET", "/watch", Accept="text/event-stream"))
        return answer == (200, "", b"retry: 1000\n")

    cluster.kill(1)
    trio.run(eventually, "an EventSource is told to retry", is_told_to_retry)


@pytest.mark.slow
@pytest.mark.parametrize("name", PROXIES)
def test_the_page_with_users(browser: Browser, cluster: ProcessCluster, start_proxy: StartProxy, name: str) -> None:
    """The proxy has its own sign-in, and passes its header on."""
    text = configuration_of(name)
    text = text.replace("proxy_http_version", 'proxy_set_header Authorization "Basic YmVuOnB3"; proxy_http_version')
    text = text.replace("retries 3", 'retries 3\n    http-request set-header Authorization "Basic YmVuOnB3"')
    port = start_proxy(name, text)
    operator = read_operator_token(cluster.place(1))
    assert operator is not None
    with (
        Client(f"127.0.0.1:{cluster.port(1)}", auth=("operator", operator)) as admin,
        browser.new_context(ignore_https_errors=True) as context,
        ExitStack() as stack,
    ):
        admin.write(name, "before")
        token = admin.users.add("zoë:a.b", admin=[""])
        stack.callback(admin.users.remove_all)
        admin.users.remove("anyone")
        page = context.new_page()
        page.goto(f"https://files.test:{port}/quintet/#/file/{name}?edit")
        page.get_by_label("User").fill("zoë:a.b")
        page.get_by_label("Token").fill(token)
        page.keyboard.press("Enter")
        edit_and_follow(page, admin, name)
        with page.expect_download() as download:
            page.get_by_role("article").get_by_role("button", name="Download").click()
        assert download.value.path().read_text() == "pushed"
        assert [(cookie["path"], cookie["secure"]) for cookie in context.cookies()] == [("/quintet", True)]


@pytest.mark.slow
@pytest.mark.parametrize(("setting", "name"), first(1, [("", ".."), ("proxy_set_header Host $host;", "a//\uffff")]))
def test_odd_names_over_plain_http_through_a_proxy_that_hides_its_port(
    browser: Browser, cluster: ProcessCluster, start_proxy: StartProxy, setting: str, name: str
) -> None:
    port = start_proxy(
        "nginx", f"server {{ listen 8443; location / {{ proxy_pass http://10.0.0.1:8180/; {setting} }} }}"
    )
    with Client(f"127.0.0.1:{cluster.port(1)}") as client, browser.new_context() as context:
        client.write(name, "before")
        page = context.new_page()
        page.goto(f"http://files.test:{port}/#/file/{name}?edit")
        edit_and_follow(page, client, name)
