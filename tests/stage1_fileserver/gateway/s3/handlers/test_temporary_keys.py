"""Temporary keys from STS, with boto3."""

import json
import time
from contextlib import ExitStack, closing
from hashlib import sha256
from urllib.parse import urlsplit

import boto3
import pytest
import urllib3
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from fileserver.client import Client
from fileserver.gateway.s3.api.actions import ACTIONS
from fileserver.gateway.s3.api.routing import ROUTE_KEYS
from fileserver.gateway.s3.temporary_keys import new_key
from tests.support.s3.buckets import error_of
from tests.support.s3.raw_requests import raw
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

ARN = "arn:aws:s3:::"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def allow(actions, resource="b/in/*", **more):
    return {"Effect": "Allow", "Action": [f"s3:{each}" for each in actions.split()], "Resource": ARN + resource, **more}


class Site:
    def __init__(self, server, stack):
        self.server, self._stack = server, stack
        self.files = stack.enter_context(Client(server.servers, auth=server.operator))
        self.parent = {"AccessKeyId": "anna", "SecretAccessKey": "any"}

    def client(self, key, service="s3", version="s3v4"):
        signature = version if service == "s3" else "v4"
        config = Config(
            retries={"total_max_attempts": 1}, proxies={}, parameter_validation=False, signature_version=signature
        )
        client = boto3.client(
            service,
            "us-east-1",
            endpoint_url=f"http://{self.server.address(1, 's3')}",
            config=config,
            aws_access_key_id=key["AccessKeyId"],
            aws_secret_access_key=key["SecretAccessKey"],
            aws_session_token=key.get("SessionToken"),
        )
        return self._stack.enter_context(closing(client))

    def key(self, *statements, **more):
        policy = {"Policy": json.dumps({"Statement": statements})} if statements else {}
        return self.client(self.parent, "sts").assume_role(**policy, **more)["Credentials"]

    def s3(self, *statements):
        return self.client(self.key(*statements))

    def get(self, url):
        parts = urlsplit(url)
        status, _, body = raw(self.server, "GET", f"{parts.path}?{parts.query}")
        return status, body


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(params=["users"])
def site(server, request):
    with ExitStack() as stack:
        site = Site(server, stack)
        files = site.files
        files.users.remove_all()
        for path in ("b/in/k", "b/out/k", "c/k"):
            files.write(path, path, attributes={"colour": "red"})
        if request.param == "users":
            files.users.add("root", admin=[""])
            files.users.add("anna", admin=["b/"])
            files.users.remove("anyone")
            site.parent["SecretAccessKey"] = files.users.new_key("anna")
        yield site


with_and_without_users = pytest.mark.parametrize("site", ["users", "open"], indirect=True)


def read(s3, key, bucket="b"):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


@pytest.mark.parametrize(
    ("action", "element"),
    [
        ("assume_role", "AssumedRoleUser"),
        ("get_federation_token", "FederatedUser"),
        ("get_session_token", "Credentials"),
    ],
)
def test_a_key_without_a_policy_is_its_parent_but_gets_no_other_key(site, action, element):
    response = getattr(site.client(site.parent, "sts"), action)()
    key = response["Credentials"]
    assert response[element]
    assert 3500 < key["Expiration"].timestamp() - time.time() <= 3601
    s3 = site.client(key)
    s3.put_object(Bucket="b", Key="new", Body=b"x")
    s3.put_bucket_tagging(Bucket="b", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert site.files.log(prefix="b/new")[-1].client == "anna"
    assert error_of(s3.get_object, Bucket="c", Key="k") == "AccessDenied"
    sts = site.client(key, "sts")
    assert sts.get_caller_identity()["Arn"].endswith("/anna")
    assert error_of(getattr(sts, action)) == "AccessDenied"


@with_and_without_users
def test_a_key_that_may_only_put_can_upload_in_parts_and_read_nothing(site):
    s3 = site.s3(allow("PutObject"))
    target = {"Bucket": "b", "Key": "in/parts"}
    upload = target | {"UploadId": s3.create_multipart_upload(**target)["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    assert error_of(s3.upload_part_copy, **upload, PartNumber=2, CopySource="b/in/k") == "AccessDenied"
    assert error_of(s3.list_parts, **upload) == error_of(s3.abort_multipart_upload, **upload) == "AccessDenied"
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert site.files.read("b/in/parts").content == b"part"
    assert error_of(s3.put_object, **target, IfNoneMatch="*") == "PreconditionFailed"
    for more in ({"IfMatch": etag}, {"IfNoneMatch": etag}, {"Tagging": "a=b"}, {"ObjectLockLegalHoldStatus": "ON"}):
        assert error_of(s3.put_object, **target, **more) == "AccessDenied"
    with pytest.raises(ClientError, match=f"s3:GetObject on {ARN}b/in/k"):
        read(s3, "in/k")
    assert error_of(s3.put_object, Bucket="b", Key="out/k") == "AccessDenied"


def test_a_policy_never_widens_its_parent_and_follows_the_parent_s_permissions(site):
    s3 = site.s3({"Effect": "Allow", "Action": "*", "Resource": "*"})
    assert read(s3, "out/k") == b"b/out/k"
    assert error_of(read, s3=s3, key="k", bucket="c") == "AccessDenied"
    for setting in (s3.get_bucket_versioning, s3.delete_bucket_cors, s3.delete_bucket):
        assert error_of(setting, Bucket="b") == "AccessDenied"
    assert error_of(s3.create_bucket, Bucket="b") == "BucketAlreadyOwnedByYou"
    assert error_of(s3.create_bucket, Bucket="missing") == "AccessDenied"
    assert error_of(s3.delete_object, Bucket="b", Key="in/k", BypassGovernanceRetention=True) == "AccessDenied"
    site.files.users.change("anna", admin=[], read=["b/in/"])
    assert error_of(read, s3=s3, key="out/k") == "AccessDenied"


def test_objects_that_the_url_does_not_name_are_checked_too(site):
    s3 = site.s3(allow("GetObject PutObject DeleteObject"))
    s3.copy_object(Bucket="b", Key="in/copy", CopySource="b/in/k")
    assert error_of(s3.copy_object, Bucket="b", Key="in/copy", CopySource="b/out/k") == "AccessDenied"
    assert error_of(s3.copy_object, Bucket="b", Key="in/copy", CopySource="b/in/k?versionId=null") == "AccessDenied"
    objects = [{"Key": "in/copy"}, {"Key": "out/k"}, {"Key": "in/k", "VersionId": "null"}]
    result = s3.delete_objects(Bucket="b", Delete={"Objects": objects})
    assert [each["Key"] for each in result["Deleted"]] == ["in/copy"]
    assert [(each["Key"], each["Code"]) for each in result["Errors"]] == [
        ("out/k", "AccessDenied"),
        ("in/k", "AccessDenied"),
    ]


def test_a_denied_object_is_denied_as_its_null_version_too(site):
    s3 = site.s3(allow("*", "b/*"), allow("GetObject DeleteObject") | {"Effect": "Deny"})
    version = {"Bucket": "b", "Key": "in/k", "VersionId": "null"}
    assert error_of(s3.get_object, **version) == error_of(s3.delete_object, **version) == "AccessDenied"
    assert error_of(s3.copy_object, Bucket="b", Key="out/copy", CopySource=version) == "AccessDenied"
    result = s3.delete_objects(Bucket="b", Delete={"Objects": [{"Key": "in/k", "VersionId": "null"}]})
    assert [each["Code"] for each in result["Errors"]] == ["AccessDenied"]
    assert site.files.exists("b/in/k")


def test_creating_a_bucket_only_confirms_one_in_which_the_key_may_put(site):
    site.files.users.change("anna", write=["b/", "missing/"], read=["c/"])
    before = site.files.log()[-1].version
    s3 = site.s3(allow("PutObject", "*/in/*"))
    assert error_of(s3.create_bucket, Bucket="b") == "BucketAlreadyOwnedByYou"
    assert error_of(s3.create_bucket, Bucket="b", ObjectLockEnabledForBucket=True) == "AccessDenied"
    assert error_of(s3.create_bucket, Bucket="missing") == error_of(s3.create_bucket, Bucket="c") == "AccessDenied"
    for statement in (allow("GetObject"), allow("PutObject", "c/*")):
        assert error_of(site.s3(statement).create_bucket, Bucket="b") == "AccessDenied"
    assert site.files.log()[-1].version == before


def test_copying_tags_needs_the_rights_to_get_and_put_them(site):
    site.client(site.parent).put_object(Bucket="b", Key="in/tagged", Tagging="a=b")
    copy = {"Bucket": "b", "Key": "in/copy", "CopySource": "b/in/tagged"}
    for granted, missing in (("GetObjectTagging", "PutObjectTagging"), ("PutObjectTagging", "GetObjectTagging")):
        s3 = site.s3(allow(f"GetObject PutObject {granted}"))
        with pytest.raises(ClientError, match=f"AccessDenied.*s3:{missing}"):
            s3.copy_object(**copy)
        s3.copy_object(**copy, TaggingDirective="REPLACE")
    s3 = site.s3(allow("*Object *ObjectTagging"))
    s3.copy_object(**copy)
    assert s3.get_object_tagging(Bucket="b", Key="in/copy")["TagSet"] == [{"Key": "a", "Value": "b"}]


@pytest.mark.parametrize("site", ["open"], indirect=True)
def test_a_download_shows_tags_and_protection_only_with_their_actions(site):
    target = {"Bucket": "locked", "Key": "k"}
    parent = site.client(site.parent)
    parent.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    retention = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2140-01-01T00:00:00Z"}
    parent.put_object(**target, **retention, ObjectLockLegalHoldStatus="ON", Tagging="a=b")
    shown = {
        "GetObject": set(),
        "GetObjectTagging": {"TagCount"},
        "GetObjectRetention": {*retention},
        "GetObjectLegalHold": {"ObjectLockLegalHoldStatus"},
    }
    for action, fields in shown.items():
        response = site.s3(allow(f"GetObject {action}", "locked/*")).get_object(**target)
        response["Body"].read()
        assert {name for name in response if name.startswith(("Tag", "ObjectLock"))} == fields


def test_listings_are_limited_by_their_prefix_and_show_metadata_only_of_readable_objects(site):
    s3 = site.s3(allow("ListBucket", "b", Condition={"StringLike": {"s3:prefix": "in/*"}}))
    assert "in/k" in [each["Key"] for each in s3.list_objects_v2(Bucket="b", Prefix="in/")["Contents"]]
    assert error_of(s3.list_objects_v2, Bucket="b") == error_of(s3.list_buckets) == "AccessDenied"
    assert error_of(s3.list_object_versions, Bucket="b", Prefix="in/") == "AccessDenied"

    s3 = site.s3(allow("ListBucket", "b"), allow("GetObject"))

    def ask_for_metadata(request, **_):
        request.url += "&metadata=true"

    s3.meta.events.register("before-sign.s3.ListObjectsV2", ask_for_metadata)
    urls = [s3.generate_presigned_url("list_objects_v2", {"Bucket": "b", "Prefix": each}) for each in ("in/k", "out/k")]
    assert [b">red<" in site.get(url)[1] for url in urls] == [True, False]

    s3 = site.s3(allow("ListBucketVersions", "b"), allow("GetObjectVersion"), allow("GetObject", "b/out/*"))
    s3.meta.events.register("before-sign.s3.ListObjectVersions", ask_for_metadata)
    urls = [
        s3.generate_presigned_url("list_object_versions", {"Bucket": "b", "Prefix": each}) for each in ("in", "out")
    ]
    assert [b">red<" in site.get(url)[1] for url in urls] == [True, False]


@with_and_without_users
@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_presigned_urls_and_forms_have_the_key_s_limits(site, version):
    s3 = site.client(site.key(allow("GetObject PutObject")), version=version)
    assert read(s3, "in/k") == b"b/in/k"
    for key, statuses in (("in/k", (200, 204)), ("out/k", (403, 403))):
        status, _ = site.get(s3.generate_presigned_url("get_object", {"Bucket": "b", "Key": key}))
        form = s3.generate_presigned_post("b", key)
        with urllib3.PoolManager() as pool:
            posted = pool.request("POST", form["url"], fields=form["fields"] | {"file": ("name", b"new")})
        assert (status, posted.status) == statuses, posted.data


@with_and_without_users
def test_a_key_and_its_urls_expire(site):
    key = site.key(DurationSeconds=1)
    s3 = site.client(key)
    urls = [s3.generate_presigned_url("get_object", {"Bucket": "b", "Key": "in/k"}, seconds) for seconds in (1, 600)]
    time.sleep(max(key["Expiration"].timestamp() - time.time(), 0) + 1)
    assert error_of(read, s3=s3, key="in/k") == error_of(site.client(key, "sts").get_caller_identity) == "ExpiredToken"
    for status, body in map(site.get, urls):
        assert (status, b"ExpiredToken" in body) == (400, True)


def test_a_key_from_a_clock_that_was_a_year_ahead_does_not_work_for_a_year(site):
    key = new_key("anna", int(time.time()) + 365 * 24 * 3600, None, bytes(8))
    secret = key.secret(site.parent["SecretAccessKey"].encode()).decode()
    s3 = site.client({"AccessKeyId": key.access_key, "SecretAccessKey": secret, "SessionToken": key.token})
    assert error_of(read, s3=s3, key="in/k") == "ExpiredToken"


def test_a_key_ends_with_the_key_that_requested_it(site):
    users = site.files.users
    first = site.s3()
    assert read(first, "in/k")
    old_secret = site.parent["SecretAccessKey"]
    new_secret = users.new_key("anna", keep_old_seconds=600)
    of_old_key = site.s3()
    site.parent["SecretAccessKey"] = new_secret
    of_new_key = site.s3()
    assert old_secret != new_secret
    assert read(first, "in/k") == read(of_old_key, "in/k") == read(of_new_key, "in/k")
    site.parent["SecretAccessKey"] = users.new_key("anna")
    assert error_of(read, s3=of_new_key, key="in/k") == "SignatureDoesNotMatch"
    last = site.s3()
    assert read(last, "in/k")
    users.remove("anna")
    assert {error_of(read, s3=each, key="in/k") for each in (first, of_old_key, last)} == {"InvalidAccessKeyId"}


def send(site, key, method, path, headers=(), body=b""):
    """Return the response to a signed request that no SDK would send."""
    request = AWSRequest(method, f"http://{site.server.address(1, 's3')}{path}", dict(headers), body)
    credentials = Credentials(key["AccessKeyId"], key["SecretAccessKey"], key.get("SessionToken"))
    S3SigV4Auth(credentials, "s3", "us-east-1").add_auth(request)
    return raw(site.server, method, path, request.headers.items(), body)


def send_route(site, key, route, folder):
    """Send a request for a route, about the object ``k`` in a folder."""
    method, kind, *parameters = route.split()
    path = {"service": "/", "bucket": "/b", "object": f"/b/{folder}/k"}[kind]
    values = {"partNumber": "1", "uploadId": "0" * 48, "file": f"b%2F{folder}%2Fk"}
    query = "&".join(f"{name}={values.get(name, '')}" for name in parameters)
    headers = {"x-amz-copy-source": "b/in/k"} if method == "COPY" else {}
    bodies = {
        "POST bucket delete": f"<Delete><Object><Key>{folder}/k</Key></Object></Delete>",
        "POST object uploadId": "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>a</ETag></Part>"
        "</CompleteMultipartUpload>",
        "PUT object tagging": "<Tagging><TagSet/></Tagging>",
    }
    body = bodies.get(route, "").encode()
    return send(site, key, method.replace("COPY", "PUT"), f"{path}?{query}".rstrip("?"), headers, body)


def test_no_route_lets_a_key_out_of_its_folder(site):
    key = site.key(allow("*"))
    before = site.files.log()[-1].version
    for route in ROUTE_KEYS - {"POST bucket", "PUT bucket"}:  # Forms and CreateBucket have their own tests.
        status, _, body = send_route(site, key, route, "out")
        assert status == (200 if route == "POST bucket delete" else 403), route
        assert b"AccessDenied" in body or route.startswith("HEAD"), route
    assert site.files.log()[-1].version == before


@pytest.mark.slow  # Each refusal is delayed.
@pytest.mark.parametrize("route", sorted(ACTIONS.keys() - {"POST bucket"}))
def test_a_rotation_closes_a_route_although_the_gateway_remembers_the_old_key(site, route):
    key = site.key({"Effect": "Allow", "Action": "*", "Resource": "*"})
    assert send_route(site, key, route, "in")[0] != 403
    site.files.users.new_key("anna")
    assert send_route(site, key, route, "in")[0] == 403


@pytest.mark.parametrize("path", ["in/../out/k", "in%2F..%2Fout%2Fk", "in/%2E%2E/out/k", "in//../out/k"])
def test_dots_in_a_key_do_not_leave_its_folder(site, path):
    key = site.key(allow("*"))
    assert send(site, key, "GET", f"/b/{path}")[0] == 404
    assert send(site, key, "PUT", "/b/in/copy", {"x-amz-copy-source": f"b/{path}"})[0] == 404
    assert send(site, key, "DELETE", f"/b/{path}")[0] == 204
    assert site.files.read("b/out/k").content == b"b/out/k"


def test_an_upload_of_another_object_is_out_of_reach_despite_its_id(site):
    parent = site.client(site.parent)
    upload_id = parent.create_multipart_upload(Bucket="b", Key="out/k")["UploadId"]
    s3 = site.s3(allow("*"))
    upload = {"Bucket": "b", "Key": "in/k", "UploadId": upload_id}
    assert error_of(s3.upload_part, **upload, PartNumber=1) == "NoSuchUpload"
    assert error_of(s3.list_parts, **upload) == error_of(s3.abort_multipart_upload, **upload) == "NoSuchUpload"
    parent.abort_multipart_upload(Bucket="b", Key="out/k", UploadId=upload_id)


def test_a_condition_confirms_no_guess_about_an_object_that_the_key_may_not_get(site):
    key = site.key(allow("PutObject DeleteObject"))
    etag = site.client(site.parent).head_object(Bucket="b", Key="in/k")["ETag"]
    date = "Sun, 06 Nov 1994 08:49:37 GMT"
    for method, header, value in (
        ("PUT", "If-None-Match", etag),
        ("PUT", "If-Unmodified-Since", date),
        ("DELETE", "x-amz-if-match-size", "1"),
        ("DELETE", "x-amz-if-match-last-modified-time", date),
    ):
        assert send(site, key, method, "/b/in/k", {header: value})[0] == 403, header
    objects = [{"Key": "in/k", "Size": 1}, {"Key": "in/k", "LastModifiedTime": date}]
    result = site.client(key).delete_objects(Bucket="b", Delete={"Objects": objects})
    assert [each["Code"] for each in result["Errors"]] == ["AccessDenied"] * 2
    for anything in ("*", '"*"'):
        assert send(site, key, "PUT", "/b/in/k", {"If-None-Match": anything})[0] == 412


def test_a_missing_object_is_reported_only_where_the_key_may_get(site):
    s3 = site.s3(allow("GetObject"))
    assert [error_of(read, s3, key) for key in ("in/none", "out/none")] == ["NoSuchKey", "AccessDenied"]


def put_in_signed_chunks(site, key, path, chunks, chunk_secret):
    """Upload as the SDKs for Java and Go do without TLS, and return the status."""
    headers = {
        "Content-Encoding": "aws-chunked",
        "X-Amz-Content-SHA256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        "X-Amz-Decoded-Content-Length": str(sum(map(len, chunks))),
    }
    request = AWSRequest("PUT", f"http://{site.server.address(1, 's3')}{path}", headers)
    credentials = Credentials(key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"])
    SigV4Auth(credentials, "s3", "us-east-1").add_auth(request)
    signature = request.headers["Authorization"].rpartition("=")[2]
    signer = SigV4Auth(Credentials(key["AccessKeyId"], chunk_secret), "s3", "us-east-1")
    preamble = "AWS4-HMAC-SHA256-PAYLOAD", request.context["timestamp"], signer.credential_scope(request)
    body = b""
    for chunk in (*chunks, b""):
        text = "\n".join((*preamble, signature, sha256().hexdigest(), sha256(chunk).hexdigest()))
        signature = signer.signature(text, request)
        body += b"%x;chunk-signature=%b\r\n%b\r\n" % (len(chunk), signature.encode(), chunk)
    return raw(site.server, "PUT", path, request.headers.items(), body)[0]


@pytest.mark.parametrize("chunk_bytes", [8192, 1 << 20])
def test_the_chunks_of_an_upload_are_signed_with_the_temporary_secret(site, chunk_bytes):
    key = site.key(allow("PutObject"))
    chunks = b"a" * chunk_bytes, b"end"
    assert put_in_signed_chunks(site, key, "/b/in/k", chunks, site.parent["SecretAccessKey"]) == 403
    assert put_in_signed_chunks(site, key, "/b/out/k", chunks, key["SecretAccessKey"]) == 403
    assert [site.files.read(path).text for path in ("b/in/k", "b/out/k")] == ["b/in/k", "b/out/k"]
    assert put_in_signed_chunks(site, key, "/b/in/k", chunks, key["SecretAccessKey"]) == 200
    stored = site.files.read("b/in/k")
    assert stored.content == b"".join(chunks)
    assert "quintet1" not in str(site.client(site.parent).head_object(Bucket="b", Key="in/k"))


def test_a_token_counts_only_with_its_own_key(site):
    narrow, wide = site.key(allow("PutObject")), site.key()
    for borrowed, code in (
        (["SessionToken"], "InvalidAccessKeyId"),
        (["SessionToken", "AccessKeyId"], "SignatureDoesNotMatch"),
    ):
        mixed = narrow | {name: wide[name] for name in borrowed}
        assert error_of(read, s3=site.client(mixed), key="in/k") == code
    with pytest.raises(ClientError, match="session token"):
        read(site.client(wide | {"SessionToken": None}), "in/k")
    for token in (narrow["SessionToken"], "of another service"):
        assert read(site.client(site.parent | {"SessionToken": token}), "in/k")


@pytest.mark.parametrize("site", ["open"], indirect=True)
def test_a_key_from_before_the_first_user_does_not_work_afterwards(site):
    s3 = site.s3()
    assert read(s3, "in/k")
    site.files.users.add("anna", admin=[""])
    site.files.users.new_key("anna")
    assert error_of(read, s3=s3, key="in/k") == "InvalidAccessKeyId"


@pytest.mark.parametrize(
    ("parameters", "named"),
    [
        ({"DurationSeconds": 0}, "DurationSeconds"),
        ({"DurationSeconds": 604801}, "DurationSeconds"),
        ({"Policy": ""}, "policy"),
        ({"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/ReadOnlyAccess"}]}, "PolicyArns"),
        ({"SerialNumber": "123456789", "TokenCode": "123456"}, "MFA"),
    ],
)
def test_bad_requests_are_refused_by_name(site, parameters, named):
    with pytest.raises(ClientError, match=named):
        site.key(**parameters)


def test_the_longest_policy_works_and_names_are_ignored(site):
    statement = allow("GetObject") | {"Sid": ""}
    statement["Sid"] = "/" * (4096 - len(json.dumps({"Statement": [statement]})))
    names = {"RoleArn": "arn:aws:iam::1:role/x", "RoleSessionName": "<job>", "ExternalId": "x", "PolicyArns": []}
    key = site.key(statement, **names, Tags=[{"Key": "a", "Value": "b"}], DurationSeconds=604800)
    assert read(site.client(key), "in/k")


@pytest.mark.parametrize("site", ["open"], indirect=True)
def test_with_users_strangers_get_no_key_whatever_they_may_do(site):
    site.files.users.add("root", admin=[""])
    assert raw(site.server, "POST", "/", FORM, "Action=GetSessionToken")[0] == 403
