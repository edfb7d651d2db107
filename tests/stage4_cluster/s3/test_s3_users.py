"""Who may do what through S3, with boto3 and real servers."""

from __future__ import annotations

import hashlib
import json
import random
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPSConnection
from io import BytesIO
from ssl import create_default_context
from urllib.parse import urlsplit

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

from fileserver.client import Client
from fileserver.local_cluster.certificates import make_certificates
from fileserver.testing import cluster

TLS = {"allow_plain": True, "client_cert": "optional"}
LARGE = random.Random(1).randbytes(3_000_000)


class Site:
    """A cluster whose ports accept both HTTP and HTTPS, with an admin."""

    def __init__(self, servers, stack):
        self.servers, self._stack = servers, stack
        self.admin = stack.enter_context(Client(servers.servers, tls=servers.tls, auth=servers.operator))

    def s3(self, user="anybody", key="anything", *, scheme="https", server=1, signature="s3v4", **options):
        config = Config(signature_version=signature, retries={"total_max_attempts": 1}, proxies={}, **options)
        client = boto3.client(
            "s3",
            "moon-1",
            endpoint_url=f"{scheme}://{self.servers.address(server, 's3')}",
            verify=str(self.servers.tls.ca),
            aws_access_key_id=user,
            aws_secret_access_key=key,
            config=config,
        )
        return self._stack.enter_context(closing(client))

    def add(self, name, **permissions):
        """Add a user, and return the name and the key."""
        self.admin.users.add(name, **(permissions or {"write": ["b/"]}))
        return name, self.admin.users.new_key(name)

    def fetch(self, method, url, body=None, headers=None):
        parts = urlsplit(url)
        context = create_default_context(cafile=self.servers.tls.ca)
        is_plain = parts.scheme == "http"
        with closing(
            HTTPConnection(parts.netloc) if is_plain else HTTPSConnection(parts.netloc, context=context)
        ) as http:
            http.request(method, f"{parts.path}?{parts.query}", body, headers or {})
            with http.getresponse() as response:
                return response.status, response.read()

    def author(self):
        return self.admin.log()[-1].client

    def audited(self, **fields):
        """Wait until the first server's audit log has such an event, and return the whole log."""
        path = self.servers.directory / "server-1" / "audit.log"
        while True:  # The test's timeout ends this.
            text = path.read_text()
            if any(fields.items() <= json.loads(line).items() for line in text.split("\n")[:-1]):
                return text
            time.sleep(0.02)


@pytest.fixture(scope="module")
def servers():
    with pytest.MonkeyPatch.context() as patch, cluster(2, tls=TLS, audit_log=True) as running:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield running


@pytest.fixture
def open_site(servers):
    """No users."""
    with ExitStack() as stack:
        site = Site(servers, stack)
        site.admin.users.remove_all()
        site.admin.write("b/k", b"content")
        yield site


@pytest.fixture
def site(open_site):
    """Everybody has to sign in."""
    open_site.admin.users.add("root", admin=[""])
    open_site.admin.users.remove("anyone")
    return open_site


def read(s3, key="k"):
    with closing(s3.get_object(Bucket="b", Key=key)["Body"]) as body:
        return body.read()


def refusal(operation, *arguments, **keywords):
    with pytest.raises(ClientError) as caught:
        operation(*arguments, **keywords)
    return caught.value.response["Error"]["Code"]


def test_signatures_count_from_the_first_user_until_the_last(open_site):
    site, stranger = open_site, open_site.s3()
    stranger.put_object(Bucket="b", Key="k", Body=b"1")
    stranger.head_object(Bucket="b", Key="k")
    assert site.author() == "127.0.0.1"

    root = site.add("root", admin=[""])
    site.s3(*root).put_object(Bucket="b", Key="k", Body=b"2")
    assert site.author() == "root"
    assert refusal(read, stranger) == "InvalidAccessKeyId"
    assert refusal(read, site.s3(signature=UNSIGNED)) == "AccessDenied"
    site.admin.users.change("anyone", read=["b/"])
    assert read(site.s3(signature=UNSIGNED)) == b"2"

    site.admin.users.remove_all()
    assert read(stranger) == read(site.s3(*root)) == b"2"
    site.add("root", admin=[""])
    assert refusal(stranger.put_object, Bucket="b", Key="k", Body=b"3") == "InvalidAccessKeyId"


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_content_arrives_intact(site, scheme):
    s3 = site.s3(*site.add("anna"), scheme=scheme)
    for algorithm, content in (("CRC32", b""), ("SHA1", LARGE[:100_000]), ("SHA256", LARGE)):
        put = s3.put_object(Bucket="b", Key="a b+é", Body=BytesIO(content), ChecksumAlgorithm=algorithm)
        assert put["ETag"] == f'"{hashlib.md5(content, usedforsecurity=False).hexdigest()}"'
        assert read(s3, "a b+é") == content
    assert refusal(s3.put_object, Bucket="b", Key="k", Body=LARGE, ChecksumCRC32="AAAAAA==") == "BadDigest"
    assert read(s3) == b"content"


def test_a_key_ends_on_all_servers_at_once(site):
    users, anna = site.admin.users, site.add("anna")
    old = [site.s3(*anna, server=server) for server in (1, 2)]
    assert [*map(read, old)] == [b"content"] * 2
    new = site.s3("anna", users.new_key("anna"))
    assert read(new) == b"content"
    assert [refusal(read, each) for each in old] == ["SignatureDoesNotMatch"] * 2
    users.remove_key("anna")
    assert refusal(new.delete_objects, Bucket="b", Delete={"Objects": [{"Key": "k"}]}) == "InvalidAccessKeyId"
    assert refusal(new.put_object, Bucket="b", Key="k", Body=b"") == "InvalidAccessKeyId"
    newest = site.s3("anna", users.new_key("anna"))
    assert read(newest) == b"content"
    users.remove("anna")
    assert refusal(newest.list_objects_v2, Bucket="b") == "InvalidAccessKeyId"


@pytest.mark.parametrize("signature", ["s3", "s3v4"])
def test_presigned_urls(site, signature):
    s3, where = site.s3(*site.add("anna"), signature=signature), {"Bucket": "b", "Key": "for you"}
    assert site.fetch("PUT", s3.generate_presigned_url("put_object", where), b"gift")[0] == 200
    url = s3.generate_presigned_url("get_object", where)
    assert site.fetch("GET", url) == (200, read(s3, "for you")) == (200, b"gift")
    assert site.fetch("DELETE", url)[0] == 403
    assert site.fetch("GET", url.partition("?")[0])[0] == 403


def test_a_signed_header_cannot_be_overridden_in_the_query(site):
    s3 = site.s3(*site.add("anna"), signature="s3")
    url = s3.generate_presigned_url("put_object", {"Bucket": "b", "Key": "k", "Metadata": {"by": "anna"}})
    changed = url.replace("x-amz-meta-by=anna", "x-amz-meta-by=eve")
    assert site.fetch("PUT", changed, b"")[0] == 403
    for target, headers in ((url, {}), (changed, {"x-amz-meta-by": "anna"})):
        assert site.fetch("PUT", target, b"", headers)[0] == 200
        assert s3.head_object(Bucket="b", Key="k")["Metadata"] == {"by": "anna"}


def test_unsigned_requests_are_those_of_the_certificate(site):
    directory = site.servers.directory / "certificates"
    make_certificates(directory, None, ["dora"])
    site.admin.users.add("dora", write=["b/"], has_token=False)
    s3 = site.s3(signature=UNSIGNED, client_cert=(str(directory / "dora.pem"), str(directory / "dora.key")))
    s3.put_object(Bucket="b", Key="k", Body=b"")
    assert site.author() == "dora"
    assert refusal(s3.put_object, Bucket="other", Key="k", Body=b"") == "AccessDenied"
    # A browser would show the certificate for any page.
    s3.meta.events.register("before-send", lambda request, **_: request.headers.update({"Origin": "http://other"}))
    assert refusal(s3.get_object, Bucket="b", Key="k") == "AccessDenied"


def test_only_an_unsigned_request_is_told_to_sign_in(site):
    s3 = site.s3(*site.add("anna", read=["other/"]))
    url = s3.generate_presigned_url("get_object", {"Bucket": "b", "Key": "k"})
    signed, unsigned = (site.fetch("GET", target, None, {})[1] for target in (url, url.partition("?")[0]))
    assert (b"ask an admin" in signed, b"sign in" in signed, b"sign in" in unsigned) == (True, False, True)


def test_a_large_body_is_not_awaited_without_permission(site):
    s3 = site.s3(*site.add("anna", read=["b/"]))
    url = s3.generate_presigned_url("put_object", {"Bucket": "b", "Key": "k"})
    for target in (url, url.partition("?")[0]):
        status, body = site.fetch("PUT", target, None, {"Content-Length": str(len(LARGE))})
        assert status == 403
        assert b"AccessDenied" in body


def test_requests_over_the_limit_are_slowed_down(site):
    s3 = site.s3(*site.add("anna", write=["b/"], requests_per_second=1))
    etag = s3.put_object(Bucket="b", Key="limited", Body=b"")["ETag"]
    codes = set()
    while codes != {"OK", "SlowDown"}:  # Each of these takes a read and a change, and still fits into the limit.
        try:
            s3.put_object(Bucket="b", Key="limited", Body=b"", IfMatch=etag)
            codes.add("OK")
        except ClientError as error:
            codes.add(error.response["Error"]["Code"])
            assert codes <= {"OK", "SlowDown"}


def test_secrets_stay_out_of_logs_and_backups(site, tmp_path):
    def fs(*arguments):
        token = site.admin.users.new_token("root")
        (tmp_path / "token").write_text(token)
        where = ["--servers", site.servers.servers[0], "--ca", site.servers.tls.ca]
        command = [sys.executable, "-m", "fileserver.cli", "fs", *where, "--user", "root", "--token-file"]
        return subprocess.run([*command, tmp_path / "token", *arguments], capture_output=True, check=True).stdout

    site.admin.users.add("carl", read=["b/"])
    key = fs("users", "key", "carl").decode().strip()
    s3 = site.s3("carl", key)
    assert read(s3) == b"content"
    assert refusal(s3.put_object, Bucket="b", Key="k", Body=b"") == "AccessDenied"
    assert refusal(read, site.s3("carl", "wrong")) == "SignatureDoesNotMatch"
    site.audited(event="key set", name="carl")
    site.audited(event="denied", user="carl", name="b/k", address="127.0.0.1")
    audit = site.audited(event="sign-in failed", user="carl", address="127.0.0.1")
    backup = fs("backup", "-").decode("latin-1")
    assert 'user {"name":"carl"' in backup
    assert key not in audit + backup + site.servers.log(1) + str(site.admin.users.list())
    fs("users", "key", "carl", "--none")
    assert refusal(read, s3) == "InvalidAccessKeyId"
