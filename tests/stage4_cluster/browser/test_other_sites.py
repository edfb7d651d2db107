"""A page of another site can't change files through its visitors' browsers, also over plain HTTP.

Chromium says which site a request comes from only if the server is on the same machine, or uses TLS. So the servers
have the name of another machine here.
"""

from __future__ import annotations

import io
import time
import wave
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from playwright.sync_api import Browser, expect

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import ProcessCluster

TAGS = {
    "image": '<img src="{url}" referrerpolicy="{policy}">',
    "script": '<script src="{url}" referrerpolicy="{policy}"></script>',
    "style": '<link rel="stylesheet" href="{url}" referrerpolicy="{policy}">',
}
POLICIES = ("no-referrer", "unsafe-url")


class OtherSite(HTTPServer):
    """Sends one page."""

    html = ""


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, OtherSite)
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(self.server.html.encode())

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@pytest.fixture
def other_site() -> Iterator[OtherSite]:
    with OtherSite(("127.0.0.1", 0), _Handler) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_only_people_who_type_the_address_change_files(
    browser: Browser, cluster: ProcessCluster, other_site: OtherSite
) -> None:
    server = f"http://files.test:{cluster.port(1) + 100}"
    parts = {f"{server}/set?key={tag}-{policy}&val=x": (tag, policy) for tag in TAGS for policy in POLICIES}
    other_site.html = "".join(TAGS[tag].format(url=url, policy=policy) for url, (tag, policy) in parts.items())
    with browser.new_context() as context:
        page = context.new_page()
        typed = page.goto(f"{server}/set?key=typed&val=x")
        assert typed is not None
        assert typed.text().strip() == "set value"

        requested: set[str] = set()
        page.on("request", lambda request: requested.add(request.url))
        page.goto(f"http://evil.test:{other_site.server_port}/")  # This waits for the parts of the page.
        assert parts.keys() <= requested
        files = context.request.get(f"http://127.0.0.1:{cluster.port(1) + 100}/files").json()["files"]
    names = {file["name"] for file in files}
    assert "typed" in names
    assert names.isdisjoint(f"{tag}-{policy}" for tag, policy in parts.values())


def test_a_presigned_link_to_a_recording_plays(browser: Browser, other_site: OtherSite) -> None:
    with wave.open(content := io.BytesIO(), "wb") as recording:
        recording.setparams((1, 1, 8000, 0, "NONE", ""))
        recording.writeframes(bytes(16_000))
    with testing.cluster() as cluster, Client(cluster.servers) as client, browser.new_context() as context:
        client.write("talks/first", content.getvalue(), attributes={"content-type": "audio/wav"})
        signature = f"AWSAccessKeyId=any&Expires={int(time.time()) + 600}&Signature=any"
        other_site.html = f'<a href="http://{cluster.address(1, "s3")}/talks/first?{signature}">Listen</a>'
        page = context.new_page()
        page.goto(f"http://other.test:{other_site.server_port}/")
        page.get_by_text("Listen").click()
        expect(page.locator("video")).to_have_js_property("duration", 2)
