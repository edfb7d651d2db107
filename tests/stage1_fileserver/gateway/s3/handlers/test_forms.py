"""POST forms that boto3 has signed, sent to an in-memory server."""

import hashlib
import json
import socket
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from xml.etree.ElementTree import fromstring

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from tests.support.clusters import noise
from tests.support.forms import CONTENT_TYPE, END, form_body, part, policy_of
from tests.support.gateway import Answer
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

MAX_FILE_BYTES = 3 << 20
LARGE = noise(0, 2 << 20)
OTHER_SITE = {"Origin": "http://app.example", "Sec-Fetch-Site": "cross-site"}


@pytest.fixture(scope="module")
def servers():
    with pytest.MonkeyPatch.context() as patch, server_without_raft(max_file_bytes=MAX_FILE_BYTES) as running:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield running


@pytest.fixture
def files(servers):
    """No users, and an empty bucket."""
    with Client(servers.servers, auth=servers.operator) as client:
        client.users.remove_all()
        for file in client.list("b/"):
            client.delete(file.path)
        client.write("b/", b"")
        yield client


@pytest.fixture
def key(files):
    """That of anna, in a cluster where everybody has to sign in."""
    files.users.add("root", admin=[""])
    files.users.add("anna", admin=["b/", "versioned/", "missing/"])
    files.users.remove("anyone")
    return files.users.new_key("anna")


def s3_client(servers, key, signature="s3v4"):
    config = Config(signature_version=signature, proxies={})
    return closing(
        boto3.client(
            "s3", "moon-1", None, False, None, f"http://{servers.address(1, 's3')}", "anna", key, config=config
        )
    )


@pytest.fixture
def s3(servers, key):
    with s3_client(servers, key) as client:
        yield client


@pytest.fixture
def post(servers):
    def send(fields, content=b"content", *, path="/b", headers=None, body=None):
        with closing(HTTPConnection(str(servers.address(1, "s3")))) as http:
            body = form_body(fields, content) if body is None else body
            http.request("POST", path, body, {"Content-Type": CONTENT_TYPE} | (headers or {}))
            with http.getresponse() as response:
                received = {name.lower(): value for name, value in response.getheaders()}
                return Answer(response.status, received, response.read())

    return send


def signed(s3, fields=None, *conditions, bucket="b", key="k", seconds=600):
    """Return a form's fields, with a policy that allows exactly the given ones."""
    conditions = [*conditions, *({name: value} for name, value in (fields or {}).items())]
    return s3.generate_presigned_post(bucket, key, fields, conditions, seconds)["fields"]


def refusal(answer):
    return answer.status, fromstring(answer.body).findtext("Code")


def stored(files):
    return [file.path for file in files.list("b/") if file.path != "b/"]


@pytest.mark.parametrize(("signature", "content"), [("s3v4", LARGE), ("s3", b"")], ids=["v4", "v2"])
def test_a_form_stores_what_a_put_would(servers, key, files, post, signature, content):
    sha256 = b64encode(hashlib.sha256(content).digest()).decode()
    described = {"Content-Type": "image/png", "Cache-Control": "no-cache", "x-amz-meta-by": "Zoë", "acl": "private"}
    with s3_client(servers, key, signature) as s3:
        fields = signed(s3, described, key="a b/${filename}")
    answer = post(fields | {"x-amz-checksum-sha256": sha256, "x-ignore-me": "1"}, content)
    assert (answer.status, answer.etag) == (204, f'"{hashlib.md5(content).hexdigest()}"')
    assert answer.headers["location"] == f"http://{servers.address(1, 's3')}/b/a%20b/cat.png"
    assert files.read("b/a b/cat.png").content == content
    expected = {"content-type": "image/png", "cache-control": "no-cache", "by": "Zoë", "checksum-sha256": sha256}
    assert expected.items() <= files.info("b/a b/cat.png").attributes.items()
    assert files.log()[-1].client == "anna"


def test_the_answer_is_the_one_that_the_form_asks_for(s3, post):
    statuses = [post(signed(s3, {"success_action_status": each})).status for each in ("200", "204", "404")]
    assert statuses == [200, 204, 204]
    answer = post(signed(s3, {"success_action_status": "201", "success_action_redirect": "javascript:1"}, key="a&b"))
    result = {each.tag: each.text for each in fromstring(answer.body)}
    assert answer.status == 201
    assert result == {"Location": answer.headers["location"], "Bucket": "b", "Key": "a&b", "ETag": answer.etag}
    answer = post(signed(s3, {"success_action_redirect": "https://app.example/é\r\n?a=1#top"}, key="a&b"))
    query = f"a=1&bucket=b&key=a%26b&etag=%22{answer.etag[1:-1]}%22"
    assert (answer.status, answer.headers["location"]) == (303, f"https://app.example/%C3%A9%0D%0A?{query}#top")


def test_version_ids_and_tags(s3, post):
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>é+=</Value></Tag></TagSet></Tagging>"
    version = post(signed(s3, {"tagging": tags}, bucket="versioned"), path="/versioned").headers["x-amz-version-id"]
    s3.put_object(Bucket="versioned", Key="k")
    found = s3.get_object_tagging(Bucket="versioned", Key="k", VersionId=version)
    assert found["TagSet"] == [{"Key": "a b", "Value": "é+="}]


def test_a_public_acl_needs_a_public_key(s3, post):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/public/*"}
    s3.put_bucket_policy(Bucket="b", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    assert [post(signed(s3, {"acl": "public-read"}, key=each)).status for each in ("public/k", "k")] == [204, 501]
    s3.delete_bucket_policy(Bucket="b")


def test_a_refused_form_stores_nothing(s3, files, post):
    fields, denied = signed(s3), (403, "AccessDenied")
    assert refusal(post(fields | {"key": "other"})) == denied
    assert refusal(post(fields | {"Content-Type": "text/html"})) == denied
    assert refusal(post(signed(s3, bucket="missing") | {"bucket": "missing"})) == denied
    assert refusal(post(signed(s3, seconds=-5))) == denied
    assert refusal(post(signed(s3, bucket="other"), path="/other")) == denied
    assert refusal(post({"key": "k"})) == denied
    assert refusal(post(fields | {"policy": policy_of()})) == (403, "SignatureDoesNotMatch")
    assert refusal(post(signed(s3, bucket="missing"), path="/missing")) == (404, "NoSuchBucket")
    assert refusal(post(fields | {"x-amz-checksum-crc32": "AAAAAA=="})) == (400, "BadDigest")
    assert refusal(post(signed(s3, {"Content-MD5": "A" * 22 + "=="}), LARGE)) == (400, "BadDigest")
    assert refusal(post(signed(s3, {"tagging": "<Tagging>"}))) == (400, "MalformedXML")
    assert refusal(post(signed(s3, {"x-amz-meta-a b": "1"}))) == (400, "InvalidArgument")
    assert refusal(post(fields, headers={"Content-Type": "text/plain"})) == (412, "PreconditionFailed")
    for name, value in {
        "acl": "public-read",
        "x-amz-server-side-encryption": "AES256",
        "x-amz-copy-source": "b/",
        "expires-in": "60",
    }.items():
        assert refusal(post(signed(s3, {name: value}))) == (501, "NotImplemented")
    for name, value in {"If-None-Match": "*", "x-amz-checksum-crc32": "AAAAAA==", "x-amz-acl": "public-read"}.items():
        assert refusal(post(fields, headers={name: value})) == (501, "NotImplemented")
    assert refusal(post(fields, path="/b?x-amz-server-side-encryption=AES256")) == (501, "NotImplemented")
    files.users.new_key("anna")
    assert refusal(post(fields)) == (403, "SignatureDoesNotMatch")
    assert stored(files) == []


@pytest.mark.parametrize("size", [10, len(LARGE) - 1])
def test_the_size_is_checked_to_the_byte(s3, files, post, size):
    fields = signed(s3, None, ["content-length-range", size, size])
    assert refusal(post(fields, LARGE[: size - 1])) == (400, "EntityTooSmall")
    assert refusal(post(fields, LARGE[: size + 1])) == (400, "EntityTooLarge")
    assert refusal(post(fields, body=form_body(fields, LARGE[:size]).removesuffix(END))) == (
        400,
        "MalformedPOSTRequest",
    )
    assert stored(files) == []
    assert post(fields, body=iter([form_body(fields, LARGE[:size], after=part("submit", "Go"))])).status == 204
    assert files.read("b/k").content == LARGE[:size]


def test_the_limits_of_the_cluster_apply(s3, files, post):
    fields = signed(s3, None, ["content-length-range", 0, 1 << 40])
    assert refusal(post(fields, bytes(MAX_FILE_BYTES + 1))) == (400, "EntityTooLarge")
    files.users.set_quota("b/", bytes_max=1000)
    for size in (2000, len(LARGE)):
        assert refusal(post(fields, LARGE[:size])) == (403, "QuotaExceeded")
    files.users.set_quota("b/")
    assert stored(files) == []


@pytest.mark.parametrize(
    ("is_signed", "size", "sent_bytes", "status"),
    [(False, 1 << 20, 1000, 403), (True, 1 << 30, 1000, 400), (True, len(LARGE) + 9000, len(LARGE), 400)],
)
def test_a_form_whose_rest_never_comes(servers, s3, files, is_signed, size, sent_bytes, status):
    head = f"POST /b HTTP/1.1\r\nHost: localhost\r\nContent-Type: {CONTENT_TYPE}\r\nContent-Length: {size}\r\n\r\n"
    with socket.create_connection(("127.0.0.1", servers.address(1, "s3").port)) as connection:
        connection.sendall(
            head.encode() + form_body(signed(s3) if is_signed else {"key": "k"}, LARGE)[: sent_bytes + 1000]
        )
        if sent_bytes == len(LARGE):  # The others are refused without waiting.
            connection.shutdown(socket.SHUT_WR)
        assert connection.recv(12) == b"HTTP/1.1 %d" % status
    assert stored(files) == []


def test_anyone_needs_no_policy(files, post):
    files.users.add("root", admin=[""])
    files.users.change("anyone", write=["b/inbox/"])
    assert post({"key": "inbox/${filename}", "Content-Type": ""}).status == 204
    assert post({"key": "inbox/cat.png", "If-None-Match": "*"}).status == 412
    assert post({"key": "k"}).status == 403
    assert post({"key": "inbox/k"}, headers=OTHER_SITE).status == 403
    assert refusal(post({})) == refusal(post({"key": "inbox/k", "bucket": "c"})) == (400, "InvalidArgument")
    assert stored(files) == ["b/inbox/cat.png"]


def test_other_sites_need_a_signature_that_is_checked(s3, files, post):
    assert post(signed(s3), headers=OTHER_SITE).status == 204
    files.users.remove_all()
    assert post(signed(s3, key="unchecked"), headers=OTHER_SITE).status == 403
    assert stored(files) == ["b/k"]


def test_without_users_only_the_policy_is_checked(servers, files, post):
    with s3_client(servers, "anything") as s3:
        assert post(signed(s3, seconds=-5)).status == post(signed(s3) | {"key": "other"}).status == 403
        assert post(signed(s3), path="/", headers={"Host": "b.localhost"}).headers["location"] == "http://b.localhost/k"
    assert post({"key": "other", "policy": policy_of({"bucket": "b"}, {"key": "k"})}).status == 403
    assert stored(files) == ["b/k"]
