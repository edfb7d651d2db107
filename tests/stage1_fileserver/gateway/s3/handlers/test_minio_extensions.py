"""The requests that only MinIO's SDKs and mc send. Each one works, or is refused with advice."""

import itertools
from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from fileserver.gateway.s3 import xml
from tests.support.policies import ARN, listing, policy, statement
from tests.support.s3.buckets import Bucket, s3_client
from tests.support.s3.raw_requests import raw
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

BUCKETS = (f"open-{number}" for number in itertools.count())
SNOWBALL = "X-Amz-Meta-Snowball-Auto-Extract"


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def key(server):
    with Client(server.servers, auth=server.operator) as admin:
        admin.users.add("root", admin=[""])
        admin.users.change("anyone", write=["open-"])
        return admin.users.new_key("root")


@pytest.fixture
def bucket(server, key):
    with closing(s3_client(server, "root", key)) as s3:
        created = Bucket(s3, next(BUCKETS))
        created.create_bucket()
        created.put("a", b"old")
        yield created


@pytest.mark.parametrize(
    ("line", "header", "advice"),
    [
        ("PUT /a", SNOWBALL, "one by one"),
        ("POST /a?uploads", SNOWBALL, "one by one"),
        ("PUT /a", "X-Minio-Source-Mtime", "mc mirror"),
        ("PUT /a", "x-minio-not-invented-yet", "Leave it out"),
        ("DELETE /a", "x-minio-force-delete", "each object and version"),
        ("GET ?list-type=2&prefix=a.zip/", "x-minio-extract", "unpack"),
        ("HEAD /a.zip/b", "x-minio-extract", "unpack"),
        ("GET /a?lambdaArn=blur", "", "transform"),
        ("GET ?replication-metrics=2", "", "standby"),
        ("GET ?minio-inventory&id=1", "", "List the bucket"),
        ("GET ?qos", "", "request rate"),
    ],
)
def test_an_extension_is_refused_with_advice(server, bucket, line, header, advice):
    method, rest = line.split()
    status, headers, body = raw(server, method, f"/{bucket.name}{rest}", {header: "true"} if header else {})
    assert status == 501
    assert advice in (headers["x-minio-error-desc"] if method == "HEAD" else body.decode())
    assert bucket.get("a") == b"old"


@pytest.mark.parametrize(
    ("path", "advice"),
    [
        ("/b/?events=b&events=a&ping=10", b"log --follow"),
        ("/?events=a", b"log --follow"),
        ("/minio/admin/v3/add-user?accessKey=a", b"users add"),
        ("/minio/v2/metrics/cluster", b"HTTP port"),
    ],
)
def test_the_key_is_not_blamed_for_a_missing_api(server, key, path, advice):
    status, _, body = raw(server, "GET", path, {"Authorization": "AWS root:wrong"})
    assert status == 501
    assert advice in body


def test_similar_requests_are_served(server, bucket):
    assert raw(server, "PUT", f"/{bucket.name}/minio/admin/v3/events", {SNOWBALL: "false"})[0] == 200
    assert raw(server, "GET", f"/{bucket.name}?prefix=events&marker=replication-a")[0] == 200


def test_a_form_with_several_targets_stores_none(server, bucket):
    fields = {"key": "a", "x-minio-fanout-list": '{"key": "b"}', "file": "new"}
    parts = (f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{fields[name]}\r\n' for name in fields)
    headers = {"Content-Type": "multipart/form-data; boundary=b"}
    assert raw(server, "POST", f"/{bucket.name}", headers, "".join(parts) + "--b--")[0] == 501
    assert bucket.get("a") == b"old"


def test_a_lifecycle_rule_cannot_expire_all_versions(server, bucket):
    action = "<Expiration><Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>"
    body = f"<LifecycleConfiguration><Rule><Status>Enabled</Status>{action}</Rule></LifecycleConfiguration>"
    assert raw(server, "PUT", f"/{bucket.name}?lifecycle", body=body)[0] == 501


def test_force_deletes_only_an_empty_bucket(server, bucket):
    request = "DELETE", f"/{bucket.name}", {"x-minio-force-delete": "true"}
    assert b"x-minio-force-delete isn't supported" in raw(server, *request)[2]
    bucket.delete_object(Key="a")
    assert raw(server, *request)[0] == 204


def test_another_storage_class_is_refused_by_naming_the_only_one(bucket):
    with pytest.raises(ClientError, match="Only STANDARD exists"):
        bucket.put("a", StorageClass="REDUCED_REDUNDANCY")


def listed(server, path):
    """Return the metadata and the tags by key."""
    root = "ListVersionsResult" if "versions" in path else "ListBucketResult"
    return {
        entry.findtext("Key"): (
            {it.tag: it.text for it in entry.iterfind("UserMetadata/*")},
            entry.findtext("UserTags"),
        )
        for entry in xml.parse(raw(server, "GET", path)[2], root).iterfind("*[Key]")
    }


@pytest.mark.parametrize("kind", ["list-type=2", "versions"])
def test_a_listing_has_metadata_and_tags_on_request(server, bucket, kind):
    headers = {"x-amz-meta-paid_by": "<é>".encode(), "x-amz-meta-a$": "1", "content-type": "a/b"}
    raw(server, "PUT", f"/{bucket.name}/b", headers | {"x-amz-tagging": "k=a%3Db&l=1"})
    described = {"X-Amz-Meta-Paid_by": "<é>", "content-type": "a/b"}, "k=a%3Db&l=1"
    assert listed(server, f"/{bucket.name}?{kind}&metadata=true") == {"a": ({}, None), "b": described}
    assert listed(server, f"/{bucket.name}?{kind}")["b"] == ({}, None)


def test_a_public_listing_has_only_the_metadata_that_a_download_would(server, bucket):
    closed = Bucket(bucket.s3, "closed")
    closed.create_bucket()
    for name in "a", "ab":
        closed.put(name, Metadata={"state": "paid"}, Tagging="k=v")
    closed.put_bucket_policy(Policy=policy(listing("closed"), statement("s3:GetObject", f"{ARN}closed/a")))
    found = listed(server, "/closed?list-type=2&metadata=true")
    assert found == {"a": ({"X-Amz-Meta-State": "paid"}, None), "ab": ({}, None)}


@pytest.mark.parametrize(("agent", "source"), [("MinIO (linux; x64) minio-js/8.0.6", b"a+b"), ("s5cmd", b"a b")])
def test_a_plus_in_the_source_of_a_copy_means_what_its_sender_expects(bucket, agent, source):
    def send_unencoded(request, **_):
        request.headers.replace_header("x-amz-copy-source", f"{bucket.name}/a+b")

    for name in "a+b", "a b":
        bucket.put(name, name.encode())
    bucket.s3.meta.events.register("before-sign.s3.CopyObject", send_unencoded)
    bucket.s3.meta.events.register("before-send", lambda request, **_: request.headers.update({"User-Agent": agent}))
    bucket.copy_object(Key="copy", CopySource="replaced/above")
    assert bucket.get("copy") == source


def test_a_missing_source_with_a_plus_is_explained(server, bucket):
    bucket.put("a+b")
    status, _, body = raw(server, "PUT", f"/{bucket.name}/copy", {"x-amz-copy-source": f"{bucket.name}/a+b"})
    assert status == 404
    assert b"%2B" in body
