"""Public objects, ACLs and tags, with boto3 and an in-memory server that has users."""

import itertools
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.request import ProxyHandler, build_opener

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.policies import ARN, for_root, getting, listing, policy, statement, tls_only
from tests.support.s3.buckets import Bucket, error_of, s3_client
from tests.support.s3.raw_requests import raw
from tests.support.s3.subresources import BUCKET_READS, OBJECT_READS
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

BUCKETS = (f"public-{number}" for number in itertools.count())
DENIED = "AccessDenied"


class Tagged(Bucket):
    def allow(self, *statements):
        self.put_bucket_policy(Policy=policy(*statements))

    def block(self, **flags):
        self.put_public_access_block(PublicAccessBlockConfiguration=flags)

    def tag(self, key, tags, **more):
        return self.put_object_tagging(Key=key, Tagging={"TagSet": tag_set(tags)}, **more)

    def tags(self, key, **more):
        return {each["Key"]: each["Value"] for each in self.get_object_tagging(Key=key, **more)["TagSet"]}

    def copy(self, source, key, **more):
        return self.copy_object(CopySource=f"{self.name}/{source}", Key=key, **more)

    def keep_versions(self):
        self.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})


def tag_set(tags):
    return [{"Key": key, "Value": value} for key, value in tags.items()]


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def files(server):
    with Client(server.servers, auth=server.operator) as admin:
        admin.users.add("root", admin=[""])
        admin.users.remove("anyone")
        yield admin


@pytest.fixture(scope="module")
def s3(server, files):
    with closing(s3_client(server, "root", files.users.new_key("root"))) as client:
        yield client


@pytest.fixture
def anna(server, files):
    files.users.add("anna", write=["annas/"])
    with closing(s3_client(server, "anna", files.users.new_key("anna"))) as client:
        yield client
    files.users.remove("anna")


@pytest.fixture
def bucket(s3):
    created = Tagged(s3, next(BUCKETS))
    created.create_bucket()
    created.put("pub/a", b"public", Tagging="k=v", ContentType="text/plain")
    created.put("private", b"private")
    return created


@pytest.fixture
def status(server, bucket):
    """Return the status that a client without credentials gets for what follows the bucket in a path."""
    return lambda rest, method="GET", **more: raw(server, method, f"/{bucket.name}{rest}", **more)[0]


# Policies


@pytest.mark.parametrize("pattern", ["pub/*", "pub/a"])
def test_a_policy_opens_objects_in_every_protocol_until_it_is_deleted(server, bucket, status, pattern):
    text, name = policy(statement("s3:GetObject", f"{ARN}{bucket.name}/{pattern}"), Id="é"), f"{bucket.name}/pub/a"
    assert error_of(bucket.get_bucket_policy) == error_of(bucket.get_bucket_policy_status) == "NoSuchBucketPolicy"
    bucket.put_bucket_policy(Policy=text)
    assert error_of(bucket.allow, getting(bucket.name, Effect="Deny")) == "NotImplemented"
    assert error_of(bucket.allow, getting("other")) == "MalformedPolicy"
    assert bucket.get_bucket_policy()["Policy"] == text
    assert bucket.get_bucket_policy_status()["PolicyStatus"] == {"IsPublic": True}
    _, headers, body = raw(server, "GET", f"/{name}")
    assert (body, headers["Content-Type"], headers["x-amz-tagging-count"]) == (b"public", "text/plain", None)
    assert status("/pub/a", "HEAD") == 200
    assert status("/pub/a", headers={"Range": "bytes=-2"}) == 206
    assert status("/pub/a", headers={"If-None-Match": headers["ETag"]}) == 304
    assert status("/pub/a", headers={"If-Modified-Since": headers["Last-Modified"]}) == 304
    assert {status("/private"), status("/pub/missing"), status(""), status("?prefix=pub/"), status("", "HEAD")} == {403}
    with Client(server.servers) as stranger:
        assert stranger.read(name).content == b"public"
    with build_opener(ProxyHandler({})).open(f"{server.url()}/files/{name}") as response:
        assert response.read() == b"public"
    address = server.address(1, "memcached")
    with socket.create_connection((address.host, address.port), 30) as client, client.makefile("rb") as replies:
        client.sendall(f"get {name}\r\n".encode())
        assert replies.readline() == f"VALUE {name} 0 6\r\n".encode()
    bucket.delete_bucket_policy()
    assert status("/pub/a") == 403


@pytest.mark.parametrize("is_versioned", [False, True])
def test_a_policy_grants_no_more_than_it_says(server, bucket, status, is_versioned):
    if is_versioned:
        bucket.keep_versions()
    bucket.allow(getting(bucket.name), listing(bucket.name))
    bucket.put("gone")
    bucket.delete_object(Key="gone")
    assert [status(each) for each in ("/pub/a", "", "?list-type=2&prefix=none", "/gone")] == [200, 200, 200, 404]
    assert status("", "HEAD") == 200
    settings = [*(f"?{each}" for each in BUCKET_READS), *(f"/pub/a?{each}" for each in OBJECT_READS)]
    assert [each for each in settings if status(each, headers={"x-amz-object-attributes": "ETag"}) != 403] == []
    deletions = ("", "/pub/a", "/gone", "/pub/a?tagging", "?policy", "?tagging", "?cors", "?publicAccessBlock")
    assert [each for each in deletions if status(each, "DELETE") != 403] == []
    assert status("?policy", "PUT", body=policy(getting(bucket.name))) == 403
    assert status("/pub/a?tagging", "PUT", body="<Tagging><TagSet/></Tagging>") == 403
    assert {status(each, "PUT", headers={"x-amz-acl": "public-read"}) for each in ("", "/pub/a", "/pub/a?acl")} == {403}
    assert status("/pub/a?uploads", "POST") == raw(server, "GET", "/")[0] == 403


def test_listing_can_be_limited_to_a_prefix(server, bucket, status):
    location = statement("s3:GetBucketLocation", ARN + bucket.name)
    bucket.allow(location, listing(bucket.name, StringEquals=["pub/"]), getting(bucket.name, "pub/"))
    for query in ("prefix=pub/", "prefix=pub/&list-type=2&delimiter=/"):
        body = raw(server, "GET", f"/{bucket.name}?{query}")[2]
        assert (body.count(b"<Key>"), body.count(b"<Key>pub/a</Key>")) == (1, 1)
    assert [status(each) for each in ("?location", "?prefix=pub/none", "/pub/missing")] == [200, 200, 404]
    assert {status(""), status("?prefix=p"), status("?prefix=" + "x" * 2000), status("", "HEAD")} == {403}


def test_a_client_that_may_only_list_learns_that_a_key_is_missing(bucket, status):
    bucket.allow(listing(bucket.name, StringLike=["pub/*"]))
    assert [status(each) for each in ("/pub/missing", "/pub/", "/pub/a", "/missing")] == [404, 404, 403, 403]


def test_users_get_and_copy_public_objects_without_their_tags_and_versions(files, bucket, anna):
    bucket.keep_versions()
    bucket.allow(getting(bucket.name, "pub/"))
    version = bucket.copy("pub/a", "pub/b")["VersionId"]
    theirs, own = Tagged(anna, bucket.name), Tagged(anna, "annas")
    own.create_bucket(ObjectOwnership="ObjectWriter")
    for readable in ([], [f"{bucket.name}/other/"]):  # A reader of another part sees the bucket's rule.
        files.users.change("anna", write=["annas/"], read=readable)
        assert {"VersionId", "TagCount"}.isdisjoint(theirs.head_object(Key="pub/b"))
        own.copy_object(CopySource=f"{bucket.name}/pub/b", Key="b")
        assert (own.get("b"), own.tags("b")) == (b"public", {})
        assert error_of(theirs.tags, "pub/b") == error_of(theirs.get, "pub/b", VersionId=version) == DENIED
        assert error_of(theirs.get_bucket_policy) == error_of(theirs.get_object_acl, Key="pub/b") == DENIED


def test_a_replaced_key_does_not_work_for_public_objects(server, files, bucket):
    bucket.allow(getting(bucket.name), listing(bucket.name))
    for attempt in (lambda it: it.get("pub/a"), Bucket.keys):
        files.users.add(name := f"user-{next(BUCKETS)}", read=["other/"])
        with closing(s3_client(server, name, files.users.new_key(name))) as client:
            assert attempt(Bucket(client, bucket.name))
            files.users.new_key(name)
            assert error_of(attempt, Bucket(client, bucket.name)) == "SignatureDoesNotMatch"


def test_a_large_public_object_is_read_whole_while_it_is_replaced(server, files, bucket):
    contents = [random.Random(seed).randbytes(3 << 20) for seed in range(2)]
    bucket.allow(getting(bucket.name))
    for number, content in enumerate(contents):
        files.write(f"{bucket.name}/{number}", content)
    files.copy(f"{bucket.name}/0", name := f"{bucket.name}/large")
    with ThreadPoolExecutor(1) as pool:
        copying = pool.submit(lambda: [files.copy(f"{bucket.name}/{number % 2}", name) for number in range(60)])
        while True:
            status, _, body = raw(server, "GET", f"/{name}")
            assert (status, body in contents) == (200, True)
            if copying.done():
                break
        copying.result()


def test_a_policy_can_be_narrowed_to_single_objects(files, bucket, status):
    for key in ("pub/a.original", "pub/a/b", "d/", "d/a", "100%", "100 "):
        bucket.put(key)
    bucket.allow(getting(bucket.name))
    bucket.allow(statement("s3:GetObject", [f"{ARN}{bucket.name}/{key}" for key in ("pub/a", "d/", "100%")]))
    assert {*map(status, ("/pub/a", "/d/", "/100%25"))} == {200}
    others = "/pub/a.original", "/pub/a/b", "/d/a", "/100%20", "/private", "?prefix=pub/a", "?prefix=d/"
    assert {*map(status, others)} == {403}
    assert ("get-file", f"{bucket.name}/pub/a".encode()) in files.users.public()
    bucket.put("pub/a", ACL="public-read")
    assert error_of(bucket.put, "pub/a.original", ACL="public-read") == "NotImplemented"
    bucket.block(RestrictPublicBuckets=True)
    assert status("/pub/a") == 403
    bucket.delete_public_access_block()
    assert status("/pub/a") == 200


def test_a_refusal_tells_readers_that_the_previous_policy_stays(files, bucket, anna):
    def is_told(sender, refused):
        with pytest.raises(ClientError) as caught:
            sender.allow(refused)
        return "The previous policy is still in force" in str(caught.value)

    denial = getting(bucket.name, Effect="Deny")
    assert not is_told(bucket, denial)
    bucket.allow(getting(bucket.name))
    assert is_told(bucket, denial)
    assert is_told(bucket, "malformed")
    assert not is_told(Tagged(anna, bucket.name), getting(bucket.name))
    files.users.change("anna", write=[f"{bucket.name}/"])
    assert is_told(Tagged(anna, bucket.name), getting(bucket.name))


def test_a_policy_for_the_root_is_not_public(bucket, anna, status):
    bucket.allow(getting(bucket.name))
    bucket.block(BlockPublicPolicy=True)
    bucket.allow(for_root(bucket.name))
    assert bucket.get_bucket_policy_status()["PolicyStatus"] == {"IsPublic": False}
    assert status("/pub/a") == 403
    assert error_of(Bucket(anna, bucket.name).get, "pub/a") == DENIED


def test_a_policy_cannot_deny_plain_requests_while_a_port_accepts_them(bucket):
    with pytest.raises(ClientError, match=r"NotImplemented.*server 1"):
        bucket.allow(tls_only(bucket.name))


def test_a_public_bucket_has_to_be_created_first(s3):
    with pytest.raises(ClientError, match="Create the bucket without an ACL"):
        s3.create_bucket(Bucket=next(BUCKETS), ACL="public-read")


# What restricts a policy


def test_the_public_access_block_refuses_and_suspends_policies(bucket, status):
    bucket.allow(getting(bucket.name), statement("s3:GetBucketLocation", ARN + bucket.name))
    bucket.block(BlockPublicPolicy=True)
    assert (error_of(bucket.allow, getting(bucket.name)), status("/pub/a")) == (DENIED, 200)
    bucket.block(RestrictPublicBuckets=True, BlockPublicAcls=False)
    flags = bucket.get_public_access_block()["PublicAccessBlockConfiguration"]
    assert (len(flags), [*filter(flags.get, flags)]) == (4, ["RestrictPublicBuckets"])
    assert status("/pub/a") == status("?location") == 403
    bucket.allow(getting(bucket.name, "pub/"))
    assert status("/pub/a") == 403
    bucket.delete_public_access_block()
    assert (status("/pub/a"), status("/private")) == (200, 403)
    assert error_of(bucket.get_public_access_block) == "NoSuchPublicAccessBlockConfiguration"


def test_public_read_is_accepted_where_it_is_true(bucket):
    def outcomes(key, acl="public-read"):
        methods = (bucket.put_object_acl, bucket.put_object, bucket.create_multipart_upload)
        return {error_of(each, Key=key, ACL=acl) for each in methods} | {error_of(bucket.copy, "b", key, ACL=acl)}

    def grants(key):
        return [each["Permission"] for each in bucket.get_object_acl(Key=key)["Grants"]]

    bucket.put("b")
    bucket.allow(getting(bucket.name, "pub/"))
    assert outcomes("pub/a") == {None}
    assert outcomes("private") == outcomes("pub/a", "public-read-write") == {"NotImplemented"}
    assert error_of(bucket.put_bucket_acl, ACL="public-read") == "NotImplemented"
    assert (grants("pub/a"), grants("private")) == (["FULL_CONTROL", "READ"], ["FULL_CONTROL"])
    document = {key: each for key, each in bucket.get_object_acl(Key="pub/a").items() if key in ("Owner", "Grants")}
    bucket.put_object_acl(Key="pub/a", AccessControlPolicy=document)
    assert error_of(bucket.put_object_acl, Key="private", AccessControlPolicy=document) == "NotImplemented"
    bucket.block(IgnorePublicAcls=True)
    assert grants("pub/a") == ["FULL_CONTROL"]
    bucket.block(BlockPublicAcls=True)
    assert outcomes("pub/a") == outcomes("private", "authenticated-read") == {DENIED}
    bucket.block()
    controls = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    bucket.put_bucket_ownership_controls(OwnershipControls=controls)
    assert bucket.get_bucket_ownership_controls()["OwnershipControls"] == controls
    assert outcomes("pub/a") == {"AccessControlListNotSupported"}
    bucket.delete_bucket_ownership_controls()
    bucket.allow(listing(bucket.name))
    bucket.put_bucket_acl(ACL="public-read")


def test_a_policy_that_has_outlasted_its_bucket_can_be_deleted(files, bucket, status):
    bucket.allow(getting(bucket.name))
    bucket.block(BlockPublicAcls=True)
    files.delete_all(f"{bucket.name}/")
    bucket.delete_bucket_policy()
    assert error_of(bucket.list_objects) == error_of(bucket.delete_bucket_policy) == "NoSuchBucket"
    files.write(f"{bucket.name}/secret", "1")
    assert status("/secret") == 403


def test_a_new_bucket_inherits_no_settings(files, bucket, anna, status):
    files.users.change("anna", write=[f"{bucket.name}/"])
    writer = Tagged(anna, bucket.name)
    bucket.allow(listing(bucket.name))
    assert error_of(writer.allow, getting(bucket.name)) == error_of(writer.delete_bucket_policy) == DENIED
    assert (error_of(writer.create_bucket), error_of(bucket.delete_bucket), status("")) == (None, "BucketNotEmpty", 200)
    bucket.delete_objects(Delete={"Objects": [{"Key": key} for key in ("pub/a", "private")]})
    assert error_of(writer.delete_bucket) == DENIED
    bucket.delete_bucket()
    writer.create_bucket()
    assert status("") == 403
    bucket.allow(listing(bucket.name))
    files.delete(f"{bucket.name}/")
    assert error_of(writer.create_bucket) == error_of(bucket.create_bucket) == "BucketAlreadyOwnedByYou"
    assert (error_of(writer.delete_bucket), status("")) == (DENIED, 200)
    bucket.delete_bucket()
    writer.create_bucket()
    assert status("") == 403


# Tags


def test_tags_change_neither_etag_nor_date(files, bucket):
    def described():
        details = files.stat(f"{bucket.name}/pub/a")
        return details.version, bucket.list_objects_v2(Prefix="pub/")["Contents"]

    before, tags = described(), {"a+b=c": " é 日本 ", "empty": "", **{f"{n}" * 128: "/" * 256 for n in range(8)}}
    bucket.tag("pub/a", tags)
    assert bucket.tags("pub/a") == tags
    response = bucket.get_object(Key="pub/a")
    assert (response["TagCount"], response["Metadata"], response["Body"].read()) == (10, {}, b"public")
    for wrong in (tags | {"more": ""}, {"k" * 129: ""}, {"k": "v" * 257}, {"aws:k": ""}, {"k": "a&b"}, {"k": "\n"}):
        assert error_of(bucket.tag, "pub/a", wrong) == "InvalidTag"
    assert error_of(bucket.tag, "pub/a", {f"{n}" * 128: "日" * 256 for n in range(10)}) == "InvalidTag"
    bucket.delete_object_tagging(Key="pub/a")
    assert (bucket.tags("pub/a"), described()) == ({}, before)
    assert error_of(bucket.tag, "missing", {}) == error_of(bucket.tags, "missing") == "NoSuchKey"


def test_tags_can_come_with_a_put_or_an_upload(bucket):
    bucket.put("a", Tagging="z=a+b%2Bc&bare&&%C3%A9=1", Metadata={"x-amz-tagging": "own"})
    assert [*bucket.tags("a").items()] == [("bare", ""), ("z", "a b+c"), ("é", "1")]
    assert bucket.head_object(Key="a")["Metadata"] == {"x-amz-tagging": "own"}
    assert {error_of(bucket.put, "a", Tagging=each) for each in ("=", "a=1&a=2", "a=%FF")} == {"InvalidArgument"}
    upload = {"Key": "a", "UploadId": bucket.create_multipart_upload(Key="a", Tagging="in=parts")["UploadId"]}
    part = {"PartNumber": 1, "ETag": bucket.upload_part(PartNumber=1, Body=b"x", **upload)["ETag"]}
    bucket.complete_multipart_upload(MultipartUpload={"Parts": [part]}, **upload)
    assert bucket.tags("a") == {"in": "parts"}
    bucket.put("a")
    assert bucket.tags("a") == {}


@pytest.mark.parametrize(("metadata", "tagging"), [*itertools.product(("COPY", "REPLACE"), repeat=2)])
def test_the_two_directives_of_a_copy_are_independent(bucket, metadata, tagging):
    more = {"MetadataDirective": metadata, "TaggingDirective": tagging, "Tagging": "new=1", "ContentType": "a/b"}
    for key in ("b",) if metadata == tagging == "COPY" else ("b", "pub/a"):
        bucket.copy("pub/a", key, **more)
        assert bucket.tags(key) == ({"k": "v"} if tagging == "COPY" else {"new": "1"})
        assert bucket.head_object(Key=key)["ContentType"] == ("text/plain" if metadata == "COPY" else "a/b")
    bucket.copy("b", "c", TaggingDirective="REPLACE")
    assert bucket.tags("c") == {}


def test_a_copy_may_repeat_the_number_of_tags_as_s3cmd_does(bucket, s3):
    def add_header(params, **_):
        params["headers"]["x-amz-tagging-count"] = "1"

    s3.meta.events.register("before-call.s3.CopyObject", add_header)
    try:
        bucket.copy("pub/a", "pub/a", MetadataDirective="REPLACE")
    finally:
        s3.meta.events.unregister("before-call.s3.CopyObject", add_header)
    assert bucket.tags("pub/a") == {"k": "v"}


def test_replacing_metadata_does_not_undo_a_concurrent_change_of_tags(bucket):
    with ThreadPoolExecutor(1) as thread:
        for number in map(str, range(10)):
            copying = thread.submit(bucket.copy, "pub/a", "pub/a", MetadataDirective="REPLACE", Metadata={"n": number})
            bucket.put_object_tagging(Key="pub/a", Tagging={"TagSet": [{"Key": "n", "Value": number}]})
            copying.result()
            assert bucket.tags("pub/a") == {"n": number}


def test_each_version_has_its_own_tags(bucket):
    bucket.keep_versions()
    first = bucket.put_object(Key="a")["VersionId"]
    assert bucket.tag("a", {"n": "1"})["VersionId"] == first
    second = bucket.put_object(Key="a", Tagging="n=2")["VersionId"]
    marker = bucket.delete_object(Key="a")["VersionId"]
    assert bucket.tag("a", {"n": "3"}, VersionId=second)["VersionId"] == second
    assert [bucket.tags("a", VersionId=each) for each in (first, second)] == [{"n": "1"}, {"n": "3"}]
    assert (error_of(bucket.tags, "a"), error_of(bucket.tags, "a", VersionId=marker)) == (
        "NoSuchKey",
        "MethodNotAllowed",
    )
    bucket.delete_object(Key="a", VersionId=marker)
    assert bucket.get_object_tagging(Key="a")["VersionId"] == second
    assert (bucket.tags("a"), len(bucket.list_object_versions(Prefix="a")["Versions"])) == ({"n": "3"}, 2)


def test_only_an_admin_changes_the_tags_of_a_kept_version(files, bucket, anna):
    files.users.change("anna", write=[f"{bucket.name}/"])
    bucket.keep_versions()
    writer = Tagged(anna, bucket.name)
    first, second = (writer.put_object(Key="a", Tagging="n=1")["VersionId"] for _ in range(2))
    assert error_of(writer.delete_object_tagging, Key="a", VersionId=first) == DENIED
    writer.tag("a", {"n": "2"}, VersionId=second)
    assert [bucket.tags("a", VersionId=each) for each in (first, second)] == [{"n": "1"}, {"n": "2"}]


def test_buckets_have_tags(s3):
    bucket, tags = Tagged(s3, next(BUCKETS)), tag_set({f"{number:02}": "x" for number in range(51)})
    assert error_of(bucket.create_bucket, CreateBucketConfiguration={"Tags": tags}) == "InvalidTag"
    bucket.create_bucket(CreateBucketConfiguration={"Tags": tags[:1]})
    assert bucket.get_bucket_tagging()["TagSet"] == tags[:1]
    assert error_of(bucket.create_bucket, CreateBucketConfiguration={"Tags": tags[:2]}) == "BucketAlreadyOwnedByYou"
    assert error_of(bucket.put_bucket_tagging, Tagging={"TagSet": tags[:1] * 2}) == "InvalidTag"
    bucket.put_bucket_tagging(Tagging={"TagSet": tags[:50]})
    assert bucket.get_bucket_tagging()["TagSet"] == tags[:50]
    bucket.delete_bucket_tagging()
    assert error_of(bucket.get_bucket_tagging) == "NoSuchTagSet"
