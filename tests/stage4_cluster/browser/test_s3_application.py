"""A web application on another origin uses the S3 port, and is refused unless it was invited.

Chromium says which site a request comes from only if the server is on the same machine, or uses TLS. So most tests run
twice: with the server's address, and with the name of another machine.
"""

from __future__ import annotations

import hashlib
import json
import re
import struct
import subprocess
from base64 import b64decode
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import boto3
import pytest
from botocore.config import Config
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS
from tests.support.clusters import ROOT
from tests.support.markers import needs

APPLICATION = f"<body><script>{Path(__file__).with_name('s3_application.js').read_text()}</script>".encode()
HOSTS = ("127.0.0.1", "files.test")
WIDTH = 16
SECONDS = 30
SCRIPT = "<script>document.documentElement.setAttribute('ran', '')</script>"
ACTIVE = {
    "text/html": f"<html>{SCRIPT}</html>",
    "image/svg+xml": f'<svg xmlns="http://www.w3.org/2000/svg" width="16" height="16">{SCRIPT}</svg>',
    "application/xml": f'<html xmlns="http://www.w3.org/1999/xhtml">{SCRIPT}</html>',
}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        if self.path == "/isolated":
            self.send_header("Cross-Origin-Embedder-Policy", "require-corp")
        self.end_headers()
        self.wfile.write(APPLICATION)

    def log_message(self, *_):
        """Log nothing."""


def webm_of(webp):
    """Return a video that shows a picture once a second. Padding makes it too large to be loaded at once."""

    def element(name, *parts):
        content = b"".join(each.to_bytes(4) if isinstance(each, int) else each for each in parts)
        return bytes.fromhex(name) + b"\x01" + len(content).to_bytes(7) + content

    frame = webp[webp.index(b"VP8 ") + 8 :].ljust(200_000, b"\0")
    size = element("e0", element("b0", WIDTH), element("ba", WIDTH))
    track = element("ae", element("d7", 1), element("73c5", 1), element("83", 1), element("86", b"V_VP8"), size)
    head = element("1549a966", element("2ad7b1", 10**6), element("4489", struct.pack(">d", SECONDS * 1000)))
    head += element("1654ae6b", track)
    times = range(0, SECONDS * 1000 + 1, 1000)
    clusters = [element("1f43b675", element("e7", time), element("a3", b"\x81\0\0\x80", frame)) for time in times]

    def cues(start):
        places = (element("b7", element("f7", 1), element("f1", start + n * len(clusters[0]))) for n in range(SECONDS))
        return element("1c53bb6b", *(element("bb", element("b3", n * 1000), each) for n, each in enumerate(places)))

    segment = element("18538067", head, cues(len(head + cues(0))), *clusters)
    return element("1a45dfa3", element("4282", b"webm")) + segment


class Site:
    """The bucket ``app`` as the application's server and a visitor's page see it."""

    def __init__(self, servers, files, page, port):
        self.files, self.page, self.port = files, page, port
        self.origin = f"http://app.test:{port}"
        self._s3_port = servers.address(1, "s3").port
        self._session = boto3.Session()

    def connect(self, host, key):
        config = Config(signature_version="s3v4", proxies={}, s3={"addressing_style": "path"})
        self.s3, self.signer = (
            self._session.client(
                "s3", "moon-1", None, False, None, f"http://{each}:{self._s3_port}", "root", key, config=config
            )
            for each in ("127.0.0.1", host)
        )
        self.address = f"http://{host}:{self._s3_port}/app"
        self.s3.delete_bucket_cors(Bucket="app")
        self.s3.delete_bucket_policy(Bucket="app")
        for file in self.files.list("app/new/"):
            self.files.delete(file.path)
        self.page.goto(self.origin)

    def allow(self, *methods):
        rule = {"AllowedOrigins": [self.origin], "AllowedMethods": methods, "AllowedHeaders": ["*"]}
        rule |= {"ExposeHeaders": ["ETag"], "MaxAgeSeconds": 0}
        self.s3.put_bucket_cors(Bucket="app", CORSConfiguration={"CORSRules": [rule]})

    def add_user(self, name, prefix):
        """Add a user who may write to a prefix, and return its S3 key."""
        self.files.users.add(name, write=[prefix])
        return self.files.users.new_key(name)

    def link(self, key, operation="get_object", **parameters):
        return self.signer.generate_presigned_url(operation, {"Bucket": "app", "Key": key, **parameters})

    def form(self):
        return self.signer.generate_presigned_post("app", "new/${filename}")

    def run(self, function, *arguments):
        return self.page.evaluate(f"values => {function}(...values)", list(arguments))

    def follow(self, url):
        self.page.goto(self.origin)
        with self.page.expect_navigation() as navigation:
            self.page.evaluate("url => { location = url }", url)
        return navigation.value

    def uploaded(self):
        return [file.path for file in self.files.list("app/new/")]


@pytest.fixture(scope="module")
def lasting_site(browser):
    with (
        pytest.MonkeyPatch.context() as patch,
        testing.cluster(http_hosts=["files.test"]) as servers,
        Client(servers.servers, auth=servers.operator) as files,
        ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as application,
        browser.new_context() as context,
    ):
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        Thread(target=application.serve_forever, args=[0.05], daemon=True).start()
        context.set_default_timeout(PATIENCE_SECONDS * 1000)
        site = Site(servers, files, context.new_page(), application.server_port)
        site.page.goto(site.origin)
        picture, frame = (b64decode(site.run("drawing", f"image/{kind}")) for kind in ("png", "webp"))
        # Otherwise one test would see what the browser has kept from another.
        fresh = {"cache-control": "no-store"}
        for name, content, attributes in (
            ("picture", picture, {"content-type": "image/png", **fresh}),
            ("public/picture", picture, {"content-type": "image/png", **fresh}),
            ("cached", picture, {"content-type": "image/png", "cache-control": "max-age=600"}),
            ("film", webm_of(frame), {"content-type": "video/webm", **fresh}),
            ("code", b"1", {"content-type": "text/javascript", **fresh}),
            *((kind, text.encode(), {"content-type": kind, **fresh}) for kind, text in ACTIVE.items()),
        ):
            files.write(f"app/{name}", content, attributes=attributes)
        yield site
        application.shutdown()


@pytest.fixture(params=HOSTS)
def open_site(lasting_site, request):
    """No users."""
    lasting_site.files.users.remove_all()
    lasting_site.connect(request.param, "any")
    with closing(lasting_site.s3), closing(lasting_site.signer):
        yield lasting_site


@pytest.fixture(params=HOSTS)
def site(lasting_site, request):
    """Everybody has to sign in."""
    users = lasting_site.files.users
    users.remove_all()
    users.add("root", admin=[""])
    users.remove("anyone")
    lasting_site.connect(request.param, users.new_key("root"))
    with closing(lasting_site.s3), closing(lasting_site.signer):
        yield lasting_site


def test_presigned_links_show_pictures_and_videos_without_any_rule(site):
    assert site.run("picture", site.link("picture")) == WIDTH
    assert site.run("picture", site.link("image/svg+xml")) == WIDTH
    assert site.run("film", site.link("film")) == [WIDTH, SECONDS - 1, SECONDS]
    assert site.run("picture", f"{site.address}/picture") == "refused"
    assert site.run("picture", site.link("picture").replace("/picture", "/cached")) == "refused"
    assert site.run("send", site.link("picture")) == "refused"
    assert site.run("send", site.link("new/a", "put_object"), {"method": "PUT", "body": "a"}) == "refused"
    assert site.uploaded() == []
    site.page.goto(f"http://localhost:{site.port}/isolated")
    assert site.run("picture", site.link("picture")) == WIDTH


def test_a_rule_lets_the_application_upload_and_read_errors(site):
    site.allow("GET", "PUT", "POST")
    etag = f'"{hashlib.md5(b"text").hexdigest()}"'
    put = {"method": "PUT", "body": "text", "headers": {"Content-Type": "text/csv"}}
    assert site.run("send", site.link("new/put", "put_object", ContentType="text/csv"), put)["etag"] == etag
    assert site.run("post", site.form(), "text") == {"status": 204, "etag": etag, "text": ""}
    upload = {"UploadId": site.s3.create_multipart_upload(Bucket="app", Key="new/parts")["UploadId"]}
    parts = [site.link("new/parts", "upload_part", PartNumber=number, **upload) for number in (1, 2)]
    completion = site.link("new/parts", "complete_multipart_upload", **upload)
    assert site.run("uploadInParts", parts, [5 << 20, 3], completion)["status"] == 200
    assert site.s3.head_object(Bucket="app", Key="new/parts")["ContentLength"] == (5 << 20) + 3
    assert site.run("send", site.link("new/notes.txt")) == {"status": 200, "etag": etag, "text": "text"}

    assert "NoSuchKey" in site.run("send", site.link("missing"))["text"]
    assert "SignatureDoesNotMatch" in site.run("send", site.link("new/a", "put_object", ContentType="a/b"), put)["text"]
    assert "AccessDenied" in site.run("send", f"{site.address}/picture")["text"]
    assert site.run("send", site.link("new/put", "delete_object"), {"method": "DELETE"}) == "refused"

    cached = site.link("cached")  # The first response has no CORS headers, so it mustn't be used again.
    assert site.run("picture", cached) == WIDTH
    assert site.run("send", cached)["status"] == 200

    site.page.goto(f"http://evil.test:{site.port}")
    assert site.run("send", site.link("new/put")) == "refused"
    assert site.run("send", site.link("new/b", "put_object", ContentType="text/csv"), put) == "refused"
    assert site.uploaded() == ["app/new/notes.txt", "app/new/parts", "app/new/put"]


def bundled_sdk():
    """Return Amazon's JavaScript SDK as a script that defines ``sdk``."""
    source = 'export { S3Client } from "@aws-sdk/client-s3"; export { Upload } from "@aws-sdk/lib-storage";'
    command = ["esbuild", "--bundle", "--global-name=sdk"]
    done = subprocess.run(command, input=source, capture_output=True, text=True, check=False)
    if "Could not resolve" in done.stderr:
        pytest.skip("not in NODE_PATH: @aws-sdk/client-s3, @aws-sdk/lib-storage")
    assert done.returncode == 0, done.stderr
    return done.stdout


def example_in(page, word):
    blocks = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "docs" / page).read_text())
    return next(block for block in blocks if word in block)


@needs("esbuild")
def test_amazons_sdk_uploads_with_the_key_and_the_rule_of_the_manual(site, monkeypatch):
    site.files.write("site/", b"")
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", boto3.Session("app", site.add_user("app", "site/")))
    names = {"s3": site.s3, "endpoint": site.s3.meta.endpoint_url}
    exec(example_in("s3-web.md", "put_bucket_cors").replace("https://app.example", site.origin), names)
    exec(example_in("temporary-keys.md", "get_federation_token"), names)
    names["sts"].close()
    key = {name: value for name, value in names["key"].items() if name != "Expiration"}
    site.page.add_script_tag(content=bundled_sdk())

    def upload(name, size):
        return site.run("uploadWithSdk", site.signer.meta.endpoint_url, key, {"Bucket": "site", "Key": name}, size)

    for size in (3, 11 << 20):
        assert upload("uploads/anna/photo", size) == "uploaded"
        assert site.files.read("site/uploads/anna/photo").content == bytes(size)
    assert upload("uploads/ben/photo", 3) == "AccessDenied"


def test_a_cluster_without_users_is_closed_until_it_is_opened(open_site):
    site = open_site
    for policy in ("no-referrer", "unsafe-url"):
        assert site.run("picture", site.link("picture"), {"referrerPolicy": policy}) == "refused"
        assert site.run("script", site.link("code"), {"referrerPolicy": policy}) == "refused"
    assert site.run("film", site.link("film")) == "refused"
    assert site.run("send", site.link("new/a", "put_object"), {"method": "PUT", "body": "a"}) == "refused"
    assert site.run("post", site.form(), "a") == "refused"
    assert site.run("post", {"url": site.address, "fields": {"key": "new/a"}}, "a") == "refused"
    assert site.uploaded() == []
    assert site.follow(f"{site.address}/picture").status == 403
    site.follow(site.link("film"))
    expect(site.page.locator("video")).to_have_js_property("duration", SECONDS)

    site.page.goto(site.origin)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::app/public/*"}
    site.s3.put_bucket_policy(Bucket="app", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    assert site.run("picture", f"{site.address}/public/picture") == WIDTH
    assert site.run("picture", f"{site.address}/picture") == "refused"

    site.allow("GET", "POST")
    assert site.run("picture", f"{site.address}/picture") == WIDTH
    assert site.run("post", site.form(), "a")["status"] == 204
    site.page.goto(f"http://evil.test:{site.port}")
    assert site.run("post", {"url": site.address, "fields": {"key": "new/a"}}, "a") == "refused"
    assert site.uploaded() == ["app/new/notes.txt"]


@pytest.mark.parametrize("site", HOSTS[:1], indirect=True)
def test_stored_pages_never_run(site):
    links = [site.link(kind) for kind in ACTIVE]
    links += [site.link("text/html", ResponseContentType=kind) for kind in ("text/html", "video/webm, text/html")]
    links.append(site.link("application/xml", ResponseContentType="application/xhtml+xml"))
    for link in links:
        assert site.follow(link).status == 200
        # Another origin than that of the S3 port keeps the content away from what the browser stores for the host.
        state = "[document.documentElement.hasAttribute('ran'), origin, document.querySelectorAll('script').length]"
        assert site.page.evaluate(state) == [False, "null", 1]
