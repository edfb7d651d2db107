"""The S3 port uses every part of a request, checks permissions before bodies, and keeps buckets and modes."""

import hashlib
import hmac
import resource
import socket
import zlib
from base64 import b64encode
from contextlib import ExitStack, closing
from email.utils import formatdate
from http.client import HTTPConnection, HTTPResponse
from urllib.parse import urlsplit
from urllib.request import urlopen

import boto3
import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from fileserver.client import Client
from tests.support.mounts import until
from tests.support.s3.buckets import error_of, s3_client
from tests.support.s3.open_server import files as files  # noqa: PLC0414 - a fixture
from tests.support.s3.open_server import server as server  # noqa: PLC0414 - a fixture
from tests.support.s3.raw_requests import begin, raw
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

MIB = 1 << 20


@pytest.fixture
def s3(server):
    with closing(s3_client(server)) as client:
        yield client


def names(files):
    return [each.path for each in files.list()]


def add_user(files, name="anna", **permissions):
    files.users.add("root", admin=[""])
    files.users.remove("anyone")
    files.users.add(name, **permissions)
    return name, files.users.new_key(name)


def first_status(connection):
    return int(connection.recv(4096).split()[1])


@pytest.mark.parametrize(
    "sent",
    [
        b"PUT /b/k HTTP/1.1\r\nContent-Length: 3\r\n\r\nnew",
        b"PUT /b/k HTTP/1.0\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nnew\r\n0\r\n\r\n",
    ],
    ids=["without a host", "chunked in HTTP/1.0"],
)
def test_a_request_that_contradicts_its_version_of_http_is_refused(server, files, sent):
    host, _, port = str(server.address(1, "s3")).rpartition(":")
    with socket.create_connection((host, int(port)), 60) as connection, HTTPResponse(connection) as response:
        connection.sendall(sent)
        response.begin()
        assert (response.status, response.will_close) == (400, True)
    assert files.read("b/k").content == b"old"


# The bucket in the host name


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("photos.localhost:8380", "photos/b/k"),
        ("PHOTOS.LocalHost.", "photos/b/k"),
        ("photos.example.com", "photos/b/k"),
        ("photos.s3.example.com", "photos/b/k"),
        ("my.photos.s3.example.com:443", "my.photos/b/k"),
        ("s3.example.com", "b/k"),
        ("example.com", "b/k"),
        ("localhost", "b/k"),
        ("[::1]:80", "b/k"),
    ],
)
def test_the_host_chooses_the_bucket(server, files, host, name):
    everything = {"b/k", "b/other", "my.photos/b/k", "my.photos/other", "photos/b/k", "photos/other", "s3/b/k"}
    for each in everything:
        files.write(each, each)
    assert raw(server, "GET", "/b/k", {"Host": host})[2] == name.encode()
    assert raw(server, "DELETE", "/b/k", {"Host": host})[0] == 204
    assert {*names(files)} == everything - {name}


@pytest.mark.parametrize(
    ("host", "status"), [("b.notexample.com", 403), ("b.localhost.evil", 403), ("b/k.localhost", 400)]
)
def test_other_hosts_are_refused(server, files, host, status):
    assert raw(server, "DELETE", "/b/k", {"Host": host})[0] == status
    assert names(files) == ["b/k"]


def test_a_star_allows_all_hosts_but_ends_no_bucket():
    with server_without_raft(http_hosts=["*"]) as anywhere, Client(anywhere.servers) as client:
        assert raw(anywhere, "PUT", "/", {"Host": "photos.localhost"})[0] == 200
        assert raw(anywhere, "PUT", "/a", {"Host": "photos.localhost"}, b"")[0] == 200
        assert raw(anywhere, "PUT", "/photos/b", {"Host": "files.example.org"}, b"")[0] == 200
        assert names(client) == ["photos/", "photos/a", "photos/b"]


@pytest.mark.parametrize("signature", ["s3v4", "s3"])
def test_signatures_cover_the_bucket_in_the_host(server, files, signature):
    user, key = add_user(files, write=[""])
    config = Config(signature_version=signature, s3={"addressing_style": "virtual"}, proxies={})
    keys = {"aws_access_key_id": user, "aws_secret_access_key": key}

    def send_to_loopback(request, **_):
        url = urlsplit(request.url)
        request.headers["Host"] = url.netloc
        request.url = url._replace(netloc=str(server.address(1, "s3"))).geturl()

    with closing(boto3.client("s3", "us-east-1", endpoint_url="http://example.com", config=config, **keys)) as s3:
        s3.meta.events.register("before-send.s3", send_to_loopback)
        s3.create_bucket(Bucket="photos")
        s3.put_object(Bucket="photos", Key="a b", Body=b"cat")
        s3.copy_object(Bucket="photos", Key="copy", CopySource="b/k")
        assert [each["Key"] for each in s3.list_objects(Bucket="photos")["Contents"]] == ["a b", "copy"]
        upload = {"Bucket": "photos", "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
        done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert done["Location"] == "http://photos.example.com/parts"
        url = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "a b"}))
    assert url.netloc == "photos.example.com"
    assert raw(server, "GET", f"{url.path}?{url.query}", {"Host": url.netloc})[2] == b"cat"
    assert raw(server, "GET", f"{url.path}?{url.query}", {"Host": "b.example.com"})[0] == 403


# Checksums


def crc32(content):
    return b64encode(zlib.crc32(content).to_bytes(4)).decode()


def md5(content):
    return b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()


def put_in_chunks(server, content, header, trailer):
    with begin(server, "PUT /b/k", "Transfer-Encoding: chunked", header) as connection:
        connection.sendall(b"%x\r\n%b\r\n0\r\n%b\r\n\r\n" % (len(content), content, trailer.encode()))
        with HTTPResponse(connection) as response:
            response.begin()
            return response.status


@pytest.mark.parametrize("size", [5, 2 * MIB])
@pytest.mark.parametrize("header", ["x-amz-trailer", "Trailer"])
def test_a_checksum_in_a_plain_trailer_is_verified(server, files, size, header):
    content, header = b"x" * size, f"{header}: x-amz-checksum-crc32"
    assert put_in_chunks(server, content, header, f"x-amz-checksum-crc32: {crc32(b'other')}") == 400
    assert files.read("b/k").content == b"old"
    assert put_in_chunks(server, content, header, f"X-Amz-Checksum-CRC32: {crc32(content)}\r\nTook: 1") == 200
    assert files.info("b/k").attributes["checksum-crc32"] == crc32(content)


@pytest.mark.parametrize(
    ("header", "trailer"),
    [
        ("Accept: */*", f"x-amz-checksum-crc32: {crc32(b'other')}"),
        ("Trailer: Content-MD5", f"Content-MD5: {md5(b'other')}"),
        ("Accept: */*", 'If-Match: "other"'),
        ("x-amz-decoded-content-length: 4", "Took: 1"),
    ],
)
def test_nothing_else_about_a_chunked_body_is_ignored(server, files, header, trailer):
    assert put_in_chunks(server, b"new", header, trailer) == 400
    assert files.read("b/k").content == b"old"


@pytest.mark.parametrize(
    ("query", "headers", "status"),
    [
        ("?Content-Md5=" + "A" * 22 + "==", {}, 400),
        ("?content-range=bytes%200-0/3", {}, 501),
        ("", {"Content-Digest": "sha-256=:AAAA:"}, 501),
        ("", {"x-amz-copy-source": "b/source", "Content-MD5": md5(b"other")}, 501),
    ],
)
def test_checksums_and_ranges_in_other_places(server, files, query, headers, status):
    files.write("b/source", b"new")
    assert raw(server, "PUT", f"/b/k{query}", headers, b"")[0] == status
    assert files.read("b/k").content == b"old"


def test_a_put_gets_the_checksum_that_it_asks_for(server, files):
    headers = raw(server, "PUT", "/b/k", {"x-amz-checksum-algorithm": "CRC32"}, b"new")[1]
    assert headers["x-amz-checksum-crc32"] == files.info("b/k").attributes["checksum-crc32"] == crc32(b"new")


@pytest.mark.usefixtures("files")
def test_an_upload_cannot_begin_with_the_md5_of_its_content(server):
    statuses = [raw(server, "POST", "/b/k?uploads", {"Content-MD5": md5(each)})[0] for each in (b"new", b"")]
    assert statuses == [400, 200]


def presigned(server, credentials, path, query, headers=None, method="PUT"):
    """Return a target that is signed together with a query, as Amazon's SDK for JavaScript makes it."""
    request = AWSRequest(method, f"http://{server.address(1, 's3')}{path}", headers, params=query)
    S3SigV4QueryAuth(Credentials(*credentials), "s3", "us-east-1").add_auth(request)
    return f"{path}?{urlsplit(request.url).query}"


def test_only_a_presigned_checksum_of_empty_content_is_ignored(server, files, s3):
    part = {"partNumber": "1", "uploadId": s3.create_multipart_upload(Bucket="b", Key="k")["UploadId"]}
    anna = add_user(files, write=["b/"])
    empty_sha256 = b64encode(hashlib.sha256().digest()).decode()
    for algorithm, value, status in (
        ("CRC32", crc32(b""), 200),
        ("SHA256", empty_sha256, 200),
        ("CRC32", crc32(b"x"), 400),
    ):
        query = {f"x-amz-checksum-{algorithm.lower()}": value, "x-amz-sdk-checksum-algorithm": algorithm}
        for more in ({"x-id": "PutObject"}, part):
            assert raw(server, "PUT", presigned(server, anna, "/b/k", query | more), body=b"new")[0] == status
    assert files.read("b/k").content == b"new"
    files.users.remove_all()
    assert raw(server, "PUT", "/b/k", {"x-amz-checksum-crc32": crc32(b"")}, b"newer")[0] == 400


def test_content_headers_in_a_presigned_url_are_stored(server, files):
    query = {"Content-Type": "image/png", "Cache-Control": "max-age=60"}
    assert raw(server, "PUT", presigned(server, add_user(files, write=["b/"]), "/b/k", query), body=b"new")[0] == 200
    assert files.info("b/k").attributes.items() >= {(name.lower(), value) for name, value in query.items()}


@pytest.mark.parametrize("has_users", [True, False])
@pytest.mark.parametrize("is_listed", [True, False], ids=["as signed headers", "only in the query"])
def test_conditions_and_checksums_in_a_presigned_url_count(server, files, has_users, is_listed):
    anna = add_user(files, write=["b/"]) if has_users else ("any", "key")

    def send(method, path, query, body=None, headers=()):
        target = presigned(server, anna, path, query, query if is_listed else None, method)
        return raw(server, method, target, headers, body)[0]

    assert [send("PUT", "/b/new", {"If-None-Match": "*"}, b"1") for _ in range(2)] == [200, 412]
    assert send("PUT", "/b/new", {"If-None-Match": "*"}, b"2", {"If-None-Match": '"other"'}) == 403
    assert send("PUT", "/b/new", {"Content-MD5": md5(b"3")}, b"2") == 400
    assert send("PUT", "/b/new", {"X-Amz-Content-Sha256": "0" * 64}, b"2") >= 400
    assert send("PUT", "/b/new", {"x-amz-server-side-encryption": "aws:kms"}, b"2") == 501
    assert send("DELETE", "/b/new", {"If-Match": '"other"'}) == 412
    assert send("GET", "/b/new", {"If-None-Match": "*"}) == 304
    assert files.read("b/new").content == b"1"


def test_a_condition_that_no_signature_covers_is_refused(server, files):
    assert raw(server, "PUT", "/b/k?If-None-Match=*", body=b"new")[0] == 501
    assert files.read("b/k").content == b"old"


@pytest.mark.parametrize("has_users", [True, False])
def test_an_upload_cannot_omit_a_signed_condition(server, files, has_users):
    anna = add_user(files, write=["b/"]) if has_users else ("any", "key")
    condition = {"If-None-Match": "*"}
    target = presigned(server, anna, "/b/new", {}, condition)
    assert raw(server, "PUT", target, condition, b"1")[0] == 200
    status, _, error = raw(server, "PUT", target, body=b"2")
    assert (status, b"if-none-match" in error) == (403, True)
    assert files.read("b/new").content == b"1"


def test_a_change_ignores_the_parameters_for_responses(server, files):
    anna = add_user(files, write=["b/"])
    query = {"response-content-type": "text/html", "response-content-disposition": "inline"}
    assert raw(server, "PUT", presigned(server, anna, "/b/k", query), body=b"new")[0] == 200
    assert files.info("b/k").attributes.keys().isdisjoint(("content-type", "content-disposition"))
    assert raw(server, "DELETE", presigned(server, anna, "/b/k", query, method="DELETE"))[0] == 204


@pytest.mark.parametrize("value", ["voilà", "Å"])
def test_a_signature_of_version_2_covers_every_letter(server, files, value):
    (user, key), date = add_user(files, write=["b/"]), formatdate(usegmt=True)
    signature = b64encode(hmac.digest(key.encode(), f"PUT\n\n\n{date}\nx-amz-meta-a:{value}\n/b/k".encode(), "sha1"))
    headers = {"Date": date, "x-amz-meta-a": value.encode(), "Authorization": f"AWS {user}:{signature.decode()}"}
    assert raw(server, "PUT", "/b/k", headers, b"new")[0] == 200
    assert files.info("b/k").attributes["a"] == value


def test_the_host_in_an_absolute_target_overrides_the_header(server, files):
    files.write("one/b/k", b"other")
    assert raw(server, "DELETE", "http://one.localhost/b/k", {"Host": "127.0.0.1"})[0] == 204
    assert (files.list("one/b/"), files.read("b/k").content) == ((), b"old")


@pytest.mark.parametrize("more", ["<Etag>other</Etag>", "<Size>3</Size><Size>4</Size>"])
def test_no_element_of_a_deletion_is_ignored(server, files, more):
    body = f"<Delete><Object><Key>k</Key>{more}</Object></Delete>"
    assert raw(server, "POST", "/b?delete", body=body)[0] == 400
    assert names(files) == ["b/k"]


def test_a_copy_with_a_body_is_refused(server, files, s3):
    files.write("b/source", b"new")
    source, upload = {"x-amz-copy-source": "b/source"}, s3.create_multipart_upload(Bucket="b", Key="k")["UploadId"]
    for path in "/b/k", f"/b/k?partNumber=1&uploadId={upload}":
        assert [raw(server, "PUT", path, source, body)[0] for body in (b"body", iter([b"body"]))] == [400, 400]
    assert files.read("b/k").content == b"old"
    assert raw(server, "PUT", "/b/k", source, iter([]))[0] == 200
    s3.abort_multipart_upload(Bucket="b", Key="k", UploadId=upload)


# Permissions and limits


@pytest.mark.parametrize("expect", ["Expect: 100-continue", "Accept: */*"])
def test_no_body_is_awaited_from_those_who_may_only_read(server, files, s3, expect):
    upload = s3.create_multipart_upload(Bucket="b", Key="k")["UploadId"]
    files.users.add("root", admin=[""])
    files.users.change("anyone", read=[""])
    lines = ["PUT /b/k", "PUT /new", "PUT /b/k?acl", "POST /b?delete"]
    for line in (*lines, f"PUT /b/k?partNumber=1&uploadId={upload}", f"POST /b/k?uploadId={upload}"):
        with begin(server, line, "Content-Length: 1000000", expect) as connection:
            assert first_status(connection) == 403, line


def test_settings_need_permissions_although_none_is_set(server, files):
    files.write("other/k", b"")
    with closing(s3_client(server, *add_user(files, read=["b/"]))) as s3:
        assert error_of(s3.get_bucket_policy, Bucket="b") == "NoSuchBucketPolicy"
        assert error_of(s3.get_bucket_policy, Bucket="other") == "AccessDenied"
        assert error_of(s3.delete_bucket_policy, Bucket="b") == "AccessDenied"
        assert error_of(s3.put_object_acl, Bucket="b", Key="k", ACL="private") == "AccessDenied"


@pytest.mark.full
@pytest.mark.linux("prlimit")
def test_strangers_cannot_use_up_the_memory_for_uploads():
    with server_without_raft() as server, Client(server.servers, auth=server.operator) as files, ExitStack() as stack:
        resource.prlimit(server.pid, resource.RLIMIT_DATA, (1024 * MIB, 1024 * MIB))  # The gateway starts later.
        files.write("b/k", b"")
        files.users.add("anna", admin=[""])
        files.users.change("anyone", write=["b/inbox/"])
        s3 = stack.enter_context(closing(s3_client(server, "anna", files.users.new_key("anna"))))
        for _ in range(150):
            stranger = begin(server, "PUT /b/inbox/a", f"Content-Length: {2 * MIB}", "Expect: 100-continue")
            assert first_status(stack.enter_context(stranger)) == 100
            stranger.sendall(b"the beginning")
        s3.put_object(Bucket="b", Key="k", Body=bytes(2 * MIB))

        def metrics():
            with urlopen(f"{server.url()}/metrics", timeout=60) as response:
                return response.read().decode()

        # With 1 GiB, a user runs 42 large uploads.
        until(lambda: "quintet_web_transfers_delayed_total 108\n" in metrics())


def test_without_users_nobody_is_a_stranger(server, files):
    with ExitStack() as stack:
        for _ in range(20):
            client = begin(server, "PUT /b/a", f"Content-Length: {2 * MIB}", "Expect: 100-continue")
            assert first_status(stack.enter_context(client)) == 100


# Buckets


def delete_all(s3, keys):
    answer = s3.delete_objects(Bucket="b", Delete={"Objects": [{"Key": key} for key in keys]})
    assert len(answer["Deleted"]) == len(keys)


def test_a_bucket_outlasts_its_last_object(files, s3):
    files.write("b/other", b"")
    s3.delete_object(Bucket="b", Key="other")
    s3.delete_object(Bucket="b", Key="missing")
    assert names(files) == ["b/k"]
    s3.delete_object(Bucket="b", Key="k", IfMatch=s3.head_object(Bucket="b", Key="k")["ETag"])
    assert names(files) == ["b/"]
    s3.delete_bucket(Bucket="b")
    assert error_of(s3.delete_object, Bucket="b", Key="k") == "NoSuchBucket"
    assert names(files) == []


@pytest.mark.parametrize("count", [2, 998, 999, 1000])
def test_a_bucket_outlasts_the_deletion_of_many_objects(files, s3, count):
    delete_all(s3, ["k", *map(str, range(1, count))])
    assert names(files) == ["b/"]


@pytest.mark.parametrize("is_through_s3", [True, False])
def test_a_new_bucket_has_no_uploads_of_a_deleted_one(files, s3, is_through_s3):
    def upload_ids(bucket):
        return [each["UploadId"] for each in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", ())]

    for bucket in ("again", "again2"):
        s3.create_bucket(Bucket=bucket)
        upload_id = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    if is_through_s3:
        s3.delete_bucket(Bucket="again")
        files.write("again/other", b"")
    else:
        files.delete_all("again/")
        s3.create_bucket(Bucket="again")
    s3.create_bucket(Bucket="again2")
    assert (upload_ids("again"), upload_ids("again2")) == ([], [upload_id])


def test_a_full_quota_has_room_for_the_marker(files, s3):
    files.write("full/k", b"")
    files.users.set_quota("full/", files_max=1)
    s3.delete_object(Bucket="full", Key="k")
    assert names(files) == ["b/k", "full/"]


def test_a_user_with_a_part_of_a_bucket_can_delete_its_last_object(server, files):
    with closing(s3_client(server, *add_user(files, write=["b/k*"]))) as s3:
        s3.delete_object(Bucket="b", Key="k")
    assert names(files) == []


def test_a_bucket_without_a_marker_has_the_date_of_its_first_file(files, s3):
    files.write("deep/a/b/c", b"")
    dates = [each["CreationDate"] for each in s3.list_buckets()["Buckets"]]
    assert dates == [files.info(name).modified.replace(microsecond=0) for name in ("b/k", "deep/a/b/c")]


# Browsers


@pytest.mark.parametrize(
    ("stored", "query", "is_sandboxed"),
    [
        ("video/mp4", "", False),
        ("Audio/Ogg; codecs=opus", "", False),
        ("text/html", "?response-content-type=application/pdf", False),
        ("video/mp4", "?response-content-type=text/html", True),
        ("video/mp4, text/html", "", True),
        ("video/a+xml", "", True),
    ],
)
def test_only_what_needs_a_viewer_leaves_the_sandbox(server, files, stored, query, is_sandboxed):
    files.write("b/k", b"<script>", attributes={"content-type": stored})
    policy = raw(server, "GET", f"/b/k{query}")[1]["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert ("sandbox" in policy, "media-src" not in policy) == (is_sandboxed, is_sandboxed)


# Modes, and the same questions for the HTTP port


def test_a_copy_with_new_metadata_keeps_the_mode(files, s3):
    files.write("b/k", b"secret", attributes={"mode": "0100600", "colour": "red"})
    for metadata, expected in (({}, {"mode": "0100600"}), ({"mode": "0100640"}, {"mode": "0100640"})):
        s3.copy_object(Bucket="b", Key="k", CopySource="b/k", MetadataDirective="REPLACE", Metadata=metadata)
        assert files.info("b/k").attributes == expected


def http(server, method, path, headers=(), body=None):
    with closing(HTTPConnection(str(server.address(1, "http")), timeout=60)) as connection:
        connection.request(method, path, body, dict(headers))
        return connection.getresponse().status


@pytest.mark.parametrize(
    ("mode", "headers", "expected"),
    [
        ("0100600", {}, {"mode": "0100600"}),
        ("33152", {"Content-Type": "a/b"}, {"mode": "33152", "content-type": "a/b"}),
        ("0120777", {}, {}),
        ("010644", {}, {}),
        ("0100600", {"File-Mode": "0640"}, {"mode": "0100640"}),
        ("0100600", {"Keep-Attributes": "true"}, {"mode": "0100600", "content-type": "text/css"}),
    ],
)
def test_a_put_over_http_keeps_the_mode(server, files, mode, headers, expected):
    old = {"mode": mode, "content-type": "text/css", "mtime": "1", "checksum-crc32": crc32(b"old")}
    files.write("b/k", b"old", attributes=old)
    assert http(server, "PUT", "/files/b/k", headers, b"new") == 200
    assert files.info("b/k").attributes == expected


def test_a_put_over_http_keeps_the_owner(server, files):
    old = {"mode": "0100600", "uid": "1234", "gid": "5678"}
    files.write("b/k", b"old", attributes=old)
    assert http(server, "PUT", "/files/b/k", {}, b"new") == 200
    assert files.info("b/k").attributes == old


def test_the_address_bar_keeps_modes_and_conditions(server, files):
    version = files.write("b/k", b"old", attributes={"mode": "0100600"})
    for path in ("/set?key=b/k&val=new", "/delete?key=b/k"):
        assert http(server, "GET", path, {"If-Match": f'"{version - 1}"'}) == 412
    assert http(server, "GET", "/set?key=b/k&val=new", {"If-Match": f'"{version}"'}) == 200
    assert files.info("b/k").attributes == {"mode": "0100600"}


@pytest.mark.parametrize("size", [0, 5, 2 * MIB])
@pytest.mark.parametrize("is_chunked", [False, True])
def test_the_http_port_verifies_checksums(server, files, size, is_chunked):
    content = b"x" * size

    def put(headers):
        return http(server, "PUT", "/files/b/k", headers, iter([content]) if is_chunked else content)

    sha256 = b64encode(hashlib.sha256(content).digest()).decode()
    assert put({"Content-MD5": md5(b"other")}) == 400
    assert put({"Content-Digest": f"sha-512=:{sha256}:"}) == 400
    assert put({"Digest": f"md5={md5(b'other')}"}) == 400
    assert put({"Repr-Digest": "unknown=:AAAA:"}) == 400
    assert files.read("b/k").content == b"old"
    assert put({"Digest": f"SHA-256={sha256},MD5={md5(content)}"}) == 200
    assert put({"Content-MD5": md5(content), "Content-Digest": f"unknown=:AAAA:, sha-256=:{sha256}:"}) == 200
    assert files.read("b/k").content == content


@pytest.mark.usefixtures("files")
def test_an_endless_document_is_refused_before_its_end(server):
    with begin(server, "POST /b?delete", "Transfer-Encoding: chunked") as connection:
        connection.sendall(b"%x\r\n%b\r\n" % (MIB, bytes(MIB)) * 10)
        assert first_status(connection) == 400


def test_setting_attributes_leaves_an_object_as_it_is_and_copies_are_new_files(server, files, s3):
    etag = s3.put_object(Bucket="b", Key="k", Body=b"x", Metadata={"a": "b"}, Tagging="c=d")["ETag"]
    version = files.set_attributes("b/k", {"mode": "0600"})
    attributes = files.info("b/k").attributes
    s3.copy_object(Bucket="b", Key="copy", CopySource="b/k")
    s3.copy_object(Bucket="b", Key="retagged", CopySource="b/k", TaggingDirective="REPLACE", Tagging="c=d")
    for key in ("k", "copy", "retagged"):
        head, info = s3.head_object(Bucket="b", Key=key), files.info(f"b/{key}")
        assert (head["ETag"], head["Metadata"]["a"], info.attributes) == (etag, "b", attributes)
        assert "" not in head["Metadata"]
        assert s3.get_object_tagging(Bucket="b", Key=key)["TagSet"] == [{"Key": "c", "Value": "d"}]
        assert info.identity == (version - 1 if key == "k" else info.version)
    with closing(HTTPConnection(str(server.address(1, "http")), timeout=60)) as web:
        web.request("PUT", "/files/b/k", b"new", {"Keep-Attributes": "true"})
        assert web.getresponse().status == 200
    info = files.info("b/k")
    assert (info.identity, info.attributes["mode"]) == (info.version, "0600")
