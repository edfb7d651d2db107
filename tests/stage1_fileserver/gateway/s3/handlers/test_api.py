"""S3's objects, buckets and listings, with boto3 and an in-memory server."""

import hashlib
import http.client
import itertools
import random
import re
import urllib.request
import zlib
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from functools import partial

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.s3.buckets import Bucket, error_of, s3_client
from tests.support.s3.raw_requests import raw
from tests.support.without_raft import server_without_raft

FILE_BYTES_MAX = 24 << 20
BUCKETS = (f"bucket-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def server():
    with server_without_raft(max_file_bytes=FILE_BYTES_MAX, history_bytes=1024) as running:
        yield running


@pytest.fixture(scope="module")
def s3(server):
    with closing(s3_client(server)) as client:
        yield client


@pytest.fixture
def bucket(s3):
    created = Bucket(s3, next(BUCKETS))
    created.create_bucket()
    return created


@pytest.fixture
def files(server):
    with Client(server.servers) as client:
        yield client


# Objects


@pytest.mark.full
def test_an_object_keeps_its_content_and_headers(bucket, files):
    headers = {"ContentType": "text/x-a", "CacheControl": "no-store", "ContentEncoding": "br", "ContentLanguage": "de"}
    metadata = {"colour": "red", "mtime": "12.5", "content-type": "other", "checksum-etag": "0" * 32}
    etag = bucket.put("a b/ü+%20", b"hello", Metadata=metadata, **headers)
    assert etag == f'"{hashlib.md5(b"hello", usedforsecurity=False).hexdigest()}"'
    for answer in (bucket.head_object(Key="a b/ü+%20"), bucket.get_object(Key="a b/ü+%20", VersionId="null")):
        assert answer.items() >= {**headers, "Metadata": metadata, "ETag": etag, "ContentLength": 5}.items()
    name = f"{bucket.name}/a%20b/ü+%2520".encode()
    assert files.read(name).content == b"hello"
    assert files.info(name).attributes.items() >= {"mtime": "12.5", "content-type": "text/x-a"}.items()
    overridden = bucket.get_object(Key="a b/ü+%20", ResponseContentType="a/b", ResponseContentDisposition="x\r\ny: z")
    assert overridden["ContentType"] == "a/b"
    assert "y" not in overridden["ResponseMetadata"]["HTTPHeaders"]


def test_appending_drops_the_md5_and_the_checksum(bucket, files):
    bucket.put("log", b"one", Metadata={"md5chksum": "old", "kept": "yes"})
    assert bucket.head_object(Key="log", ChecksumMode="ENABLED")["ChecksumCRC32"]
    files.append(f"{bucket.name}/log", b"two")
    head = bucket.head_object(Key="log", ChecksumMode="ENABLED")
    assert "-" in head["ETag"]
    assert "ChecksumCRC32" not in head
    assert head["Metadata"] == {"kept": "yes"}
    assert bucket.get("log", IfMatch=head["ETag"]) == b"onetwo"


def test_attributes_that_no_header_can_carry_do_no_harm(bucket, files):
    odd = {"a b": "c", "line": "1\n2", "checksum-etag": "x\r\n", "checksum-crc32": "\n", "checksum-parts": "1*99999"}
    files.write(f"{bucket.name}/odd", b"x", attributes=odd)
    answer = bucket.get_object(Key="odd", ChecksumMode="ENABLED", PartNumber=1)
    assert (answer["Body"].read(), answer["Metadata"]) == (b"x", {"line": "=?UTF-8?B?MQoy?="})


def test_browsers_cannot_run_an_uploaded_page(server, bucket):
    bucket.put("page.html", b"<script>alert(1)</script>", ContentType="text/html")
    _, headers, _ = raw(server, "GET", f"/{bucket.name}/page.html")
    with urllib.request.urlopen(f"{server.url()}/files/{bucket.name}/page.html") as response:
        assert response.headers["Content-Type"].startswith("text/plain")
        for each in (headers, response.headers):
            assert each["Content-Security-Policy"].startswith("sandbox;")
            assert each["X-Content-Type-Options"] == "nosniff"


def test_ranges(bucket):
    content = random.Random(1).randbytes(2_000_000)
    bucket.put("k", content)
    parts = {"0-0": slice(1), "5-": slice(5, None), "-7": slice(-7, None), "-9999999": slice(None)}
    parts |= {"7-600000": slice(7, 600_001), "1999999-3000000": slice(-1, None), "-900000": slice(-900_000, None)}
    parts |= {"7-1500000": slice(7, 1_500_001), "1999999-9000000": slice(-1, None)}
    for text, part in (parts | dict.fromkeys(("9-1", "0-1,3-4", "x"), slice(None))).items():
        assert bucket.get("k", Range=f"bytes={text}") == content[part], text
    assert bucket.head_object(Key="k", Range="bytes=2-4")["ContentRange"] == "bytes 2-4/2000000"
    for text in ("2000000-", "2000000-9000000", "-0", f"{10**25}-"):
        assert error_of(bucket.get, "k", Range=f"bytes={text}") == "InvalidRange"


@pytest.mark.full
def test_a_download_outlasts_the_replacement_of_its_object(bucket):
    content = random.Random(2).randbytes(FILE_BYTES_MAX)
    bucket.put("k", content)
    body = bucket.get_object(Key="k")["Body"]
    for _ in range(3):
        bucket.put("k", bytes(2000))
    assert body.read() == content


def test_parts_and_attributes(bucket, files):
    # Only a copy from another cluster may bring an ETag that the server can't verify.
    attributes = {"checksum-parts": "2*2,1", "checksum-etag": "a" * 32 + "-3", "quintet-source": "1"}
    files.write(f"{bucket.name}/k", b"aabbc", attributes=attributes)
    assert [bucket.get("k", PartNumber=each) for each in (1, 2, 3)] == [b"aa", b"bb", b"c"]
    assert bucket.head_object(Key="k", PartNumber=1)["PartsCount"] == 3
    assert error_of(bucket.get, "k", PartNumber=4) == "InvalidPartNumber"
    wanted = ["ETag", "ObjectSize", "ObjectParts"]
    answer = bucket.get_object_attributes(Key="k", ObjectAttributes=wanted, MaxParts=1, PartNumberMarker=1)
    assert (answer["ETag"], answer["ObjectSize"]) == ("a" * 32 + "-3", 5)
    assert answer["ObjectParts"].items() >= {"Parts": [{"PartNumber": 2, "Size": 2}], "IsTruncated": True}.items()
    assert bucket.get_object_tagging(Key="k")["TagSet"] == []


def test_errors_have_amazons_fields(server, bucket):
    with pytest.raises(ClientError) as caught:
        bucket.get("<missing>")
    response = caught.value.response
    assert response["Error"].items() >= {"Code": "NoSuchKey", "Key": "<missing>"}.items()
    assert response["ResponseMetadata"]["RequestId"]
    assert error_of(bucket.put, "k" * 1024) == "KeyTooLongError"
    assert error_of(bucket.put, "k", Metadata={"a": "x" * 2048}) == "MetadataTooLarge"
    assert error_of(bucket.get, "k", VersionId="3") == "InvalidArgument"
    assert raw(server, "GET", f"/{bucket.name}/%ff")[0] == 400
    assert raw(server, "PATCH", f"/{bucket.name}/k")[0] == 405
    assert raw(server, "POST", f"/{bucket.name}?delete", body=b"<Delete>")[0] == 400


def test_an_upload_that_would_be_misunderstood_changes_nothing(server, bucket):
    bucket.put("key", b"whole")
    path = f"/{bucket.name}/key"
    with closing(http.client.HTTPConnection(str(server.address(1, "s3")), timeout=60)) as connection:
        connection.putrequest("PUT", path)
        connection.endheaders()
        assert connection.getresponse().status == 411
    assert raw(server, "PUT", path, {"Content-Range": "bytes 4-4/5"}, b"e")[0] == 501
    assert raw(server, "PUT", f"{path}?content-md5={'A' * 22}%3D%3D", body=b"other")[0] == 400
    bucket.put("source", b"other")
    ranged = {"x-amz-copy-source": f"{bucket.name}/source", "x-amz-copy-source-range": "bytes=0-1"}
    assert raw(server, "PUT", path, ranged)[0] == 501
    assert bucket.get("key") == b"whole"


def test_what_is_not_supported_is_refused(server, bucket):
    bucket.put("k", b"kept", ACL="private", StorageClass="STANDARD")
    for more in (
        {"ACL": "public-read"},
        {"ServerSideEncryption": "AES256"},
        {"StorageClass": "GLACIER"},
        {"WriteOffsetBytes": 4},
        {"ExpectedBucketOwner": "1"},
    ):
        assert error_of(bucket.put, "k", **more) == "NotImplemented", more
    with_mfa = {"Status": "Enabled", "MFADelete": "Enabled"}
    assert error_of(bucket.put_bucket_versioning, VersioningConfiguration=with_mfa) == "NotImplemented"
    for method, more in (
        (bucket.put_bucket_request_payment, {"RequestPaymentConfiguration": {"Payer": "Requester"}}),
        (bucket.put_bucket_notification_configuration, {"NotificationConfiguration": {"EventBridgeConfiguration": {}}}),
        (bucket.get_object_torrent, {"Key": "k"}),
    ):
        assert error_of(method, **more) == "NotImplemented", more
    assert raw(server, "PUT", f"/{bucket.name}/k?invented", body=b"x")[0] == 501
    assert raw(server, "PUT", f"/{bucket.name}/k", {"Expires-In": "60"}, body=b"x")[0] == 501
    assert raw(server, "PUT", f"/{bucket.name}/k?expires_in=60", body=b"x")[0] == 501
    assert raw(server, "DELETE", f"/{bucket.name}", {"If-Match": "*"})[0] == 501
    assert raw(server, "GET", f"/{bucket.name}/k?x-id=GetObject&nocache=1")[2] == b"kept"
    policy = bucket.get_object_acl(Key="k")
    bucket.put_object_acl(Key="k", AccessControlPolicy={"Owner": policy["Owner"], "Grants": policy["Grants"]})


def test_asking_for_what_happens_anyway_succeeds(server, bucket):
    owner = bucket.get_bucket_acl()["Owner"]["ID"]
    bucket.create_bucket(ObjectOwnership="BucketOwnerPreferred", ObjectLockEnabledForBucket=False)
    for more in (
        {"ACL": "bucket-owner-full-control"},
        {"ACL": "bucket-owner-read"},
        {"GrantFullControl": f'id="{owner}"'},
        {"ExpectedBucketOwner": owner},
        {"ObjectLockLegalHoldStatus": "OFF", "Tagging": "", "RequestPayer": "requester"},
    ):
        bucket.put("k", b"kept", **more)
    bucket.put_object_acl(Key="k", ACL="bucket-owner-full-control")
    bucket.put_object_tagging(Key="k", Tagging={"TagSet": []})
    bucket.put_bucket_logging(BucketLoggingStatus={})
    bucket.put_bucket_notification_configuration(NotificationConfiguration={})
    bucket.put_bucket_request_payment(RequestPaymentConfiguration={"Payer": "BucketOwner"})
    for_uploads = {"x-amz-acl": "public-read", "x-amz-storage-class": "GLACIER"}
    assert raw(server, "GET", f"/{bucket.name}/k?id=7", for_uploads)[2] == b"kept"
    assert raw(server, "DELETE", f"/{bucket.name}/k?id=7")[0] == 501
    assert raw(server, "DELETE", f"/{bucket.name}/k", for_uploads)[0] == 204


@pytest.mark.parametrize(("path", "allowed"), [("/", "GET"), ("/b/k", "GET, HEAD, PUT, DELETE")])
def test_a_wrong_method_is_told_the_right_ones(server, path, allowed):
    status, headers, _ = raw(server, "PATCH", path)
    assert (status, headers["Allow"]) == (405, allowed)


# Settings


def test_no_setting_is_set(bucket):
    bucket.put("k")
    for method, code in (
        (bucket.get_bucket_cors, "NoSuchCORSConfiguration"),
        (bucket.get_bucket_encryption, "ServerSideEncryptionConfigurationNotFoundError"),
        (bucket.get_bucket_lifecycle_configuration, "NoSuchLifecycleConfiguration"),
        (bucket.get_bucket_policy, "NoSuchBucketPolicy"),
        (bucket.get_bucket_replication, "ReplicationConfigurationNotFoundError"),
        (bucket.get_bucket_tagging, "NoSuchTagSet"),
        (bucket.get_bucket_website, "NoSuchWebsiteConfiguration"),
        (bucket.get_object_lock_configuration, "ObjectLockConfigurationNotFoundError"),
        (partial(bucket.get_bucket_metrics_configuration, Id="a"), "NoSuchConfiguration"),
        (partial(bucket.get_object_retention, Key="k"), "InvalidRequest"),
    ):
        assert error_of(method) == code
    assert bucket.get_bucket_request_payment()["Payer"] == "BucketOwner"
    assert bucket.list_bucket_metrics_configurations()["IsTruncated"] is False
    assert bucket.get_object_tagging(Key="k")["TagSet"] == []
    assert bucket.get_bucket_logging().keys() == {"ResponseMetadata"}


@pytest.mark.full
def test_every_setting_in_amazons_model_can_be_read_and_deleted(s3, bucket):
    bucket.put("k", b"kept")
    model, tried = s3.meta.service_model, 0
    for method, name in s3.meta.method_to_api_mapping.items():
        operation = model.operation_model(name)
        if not re.match("(Get|List|Delete)(Bucket|Object|Public)", name) or "?" not in operation.http["requestUri"]:
            continue
        if name in ("DeleteObjects", "GetObjectAttributes", "GetObjectTorrent"):
            continue
        arguments = dict.fromkeys(operation.input_shape.required_members, "k")
        code = error_of(getattr(s3, method), **arguments | {"Bucket": bucket.name})
        assert code is None or (name.startswith("Get") and re.search("NoSuch|NotFound|InvalidRequest", code)), name
        assert code not in ("NoSuchBucket", "NoSuchKey"), name
        assert error_of(getattr(s3, method), **arguments | {"Bucket": "missing"}) == "NoSuchBucket", name
        tried += 1
    assert tried > 45
    assert bucket.get("k") == b"kept"


# Conditions


def test_conditional_reads(bucket):
    etag = bucket.put("k", b"x")
    date = bucket.head_object(Key="k")["LastModified"]
    earlier = date - timedelta(seconds=1)
    assert bucket.list_objects_v2()["Contents"][0]["LastModified"] == date
    for conditions, expected in (
        ({"IfMatch": f'"other", {etag}', "IfUnmodifiedSince": earlier}, None),
        ({"IfMatch": '"other"'}, "PreconditionFailed"),
        ({"IfUnmodifiedSince": earlier}, "PreconditionFailed"),
        ({"IfUnmodifiedSince": date, "IfModifiedSince": earlier}, None),
        ({"IfNoneMatch": etag, "IfModifiedSince": earlier}, "304"),
        ({"IfNoneMatch": '"other"', "IfModifiedSince": date}, None),
        ({"IfModifiedSince": date}, "304"),
        ({"IfModifiedSince": date + timedelta(days=1)}, None),
        ({"IfMatch": f"W/{etag}"}, "PreconditionFailed"),
        ({"IfNoneMatch": f"W/{etag}"}, "304"),
    ):
        assert error_of(bucket.get, "k", **conditions) == expected, conditions
        on_source = {f"CopySource{name}": value for name, value in conditions.items()}
        copied = error_of(bucket.copy_object, Key="copy", CopySource=f"{bucket.name}/k", **on_source)
        assert copied == (expected and "PreconditionFailed"), conditions


def test_conditional_changes(bucket):
    assert error_of(bucket.put, "k", IfMatch="*") == "NoSuchKey"
    etag = bucket.put("k", b"1", IfNoneMatch="*")
    copy = partial(bucket.copy_object, CopySource=f"{bucket.name}/other")
    bucket.put("other", b"2")
    for change in (bucket.put_object, copy):
        assert error_of(change, Key="k", IfNoneMatch="*") == "PreconditionFailed"
        assert error_of(change, Key="k", IfMatch='"other"') == "PreconditionFailed"
        assert error_of(change, Key="k", IfMatch=f"W/{etag}") == "PreconditionFailed"
    for condition in ({"IfMatch": '"other"'}, {"IfMatchSize": 2}, {"IfMatchLastModifiedTime": "2020-01-01"}):
        assert error_of(bucket.delete_object, Key="k", **condition) == "PreconditionFailed"
    assert bucket.get("k") == b"1"
    etag = copy(Key="k", IfMatch=etag.strip('"'))["CopyObjectResult"]["ETag"]
    bucket.delete_object(Key="k", IfMatch=etag, IfMatchSize=1)
    assert error_of(bucket.delete_object, Key="k", IfMatch=etag) == "NoSuchKey"
    assert error_of(bucket.delete_object, Key="k") is None


def test_one_of_many_conditional_changes_wins(bucket):
    with ThreadPoolExecutor(8) as pool:

        def winners(change, **condition):
            return [*pool.map(lambda i: error_of(change, i, **condition), range(8))].count(None)

        assert winners(lambda i, **more: bucket.put("k", b"a%d" % i, **more), IfNoneMatch="*") == 1
        etag = bucket.head_object(Key="k")["ETag"]
        assert winners(lambda i, **more: bucket.put("k", b"b%d" % i, **more), IfMatch=etag) == 1
        etag = bucket.put("k", b"same")
        # The version moves, but the condition holds every time.
        assert winners(lambda _, **more: bucket.put("k", b"same", **more), IfMatch=etag) == 8
        assert winners(lambda _, **more: bucket.delete_object(Key="k", **more), IfMatch=etag) == 1


def test_a_document_with_too_many_elements_is_refused(server, bucket):
    bucket.put("key")
    document = b"<Delete><Object><Key>key</Key></Object>%b</Delete>" % (b"<a/>" * 300_000)
    status, _, body = raw(server, "POST", f"/{bucket.name}?delete", body=document)
    assert (status, b"MalformedXML" in body, bucket.keys()) == (400, True, ["key"])


def test_deleting_many(bucket):
    etags = {key: bucket.put(key, b"x") for key in ("a", "b", " c&", "d")}
    objects = [{"Key": "a", "ETag": etags["a"]}, {"Key": "b", "ETag": '"other"'}, {"Key": " c&", "VersionId": "null"}]
    objects += [{"Key": "missing"}, {"Key": "d", "VersionId": "7"}, {"Key": " c&"}]
    answer = bucket.delete_objects(Delete={"Objects": objects})
    assert [each["Key"] for each in answer["Deleted"]] == ["a", " c&", "missing", " c&"]
    assert {each["Key"]: each["Code"] for each in answer["Errors"]} == {
        "b": "PreconditionFailed",
        "d": "InvalidArgument",
    }
    many = [{"Key": key} for key in ("b", *map(str, range(999)))]
    assert error_of(bucket.delete_objects, Delete={"Objects": [*many, {"Key": "d"}]}) == "MalformedXML"
    assert "Deleted" not in bucket.delete_objects(Delete={"Objects": many, "Quiet": True})
    assert bucket.keys() == ["d"]


def test_a_plus_in_the_source_of_a_copy_is_a_space(server, bucket):
    bucket.put("a b+c", b"content")
    assert raw(server, "PUT", f"/{bucket.name}/copy", {"x-amz-copy-source": f"{bucket.name}/a+b%2Bc"})[0] == 200
    assert bucket.get("copy") == b"content"


def test_copies(bucket):
    content = bytes(700_000)
    etag = bucket.put("a ü?", content, ContentType="a/b", Metadata={"old": "1"}, ChecksumAlgorithm="SHA1")
    copy = partial(bucket.copy_object, CopySource={"Bucket": bucket.name, "Key": "a ü?", "VersionId": "null"})
    result = copy(Key="copy", Metadata={"ignored": "1"}, ChecksumAlgorithm="CRC32")["CopyObjectResult"]
    assert result["ChecksumCRC32"] == b64encode(zlib.crc32(content).to_bytes(4)).decode()
    expected = {"ETag": etag, "ContentType": "a/b", "Metadata": {"old": "1"}, "LastModified": result["LastModified"]}
    assert bucket.head_object(Key="copy").items() >= expected.items()
    assert error_of(copy, Key="a ü?") == "InvalidRequest"
    copy(Key="a ü?", MetadataDirective="REPLACE", Metadata={"new": "2"})
    answer = bucket.get_object(Key="a ü?", ChecksumMode="ENABLED")
    assert (answer["ETag"], answer["Metadata"], answer["Body"].read()) == (etag, {"new": "2"}, content)
    assert answer["ChecksumSHA1"]
    assert error_of(bucket.copy_object, Key="k", CopySource=f"{bucket.name}/missing") == "NoSuchKey"
    assert error_of(copy, Bucket="missing", Key="k") == "NoSuchBucket"


@pytest.mark.parametrize("content", [b"", b"hello"])
def test_a_copy_is_in_one_piece_if_it_needs_a_new_checksum(bucket, content):
    upload = {
        "Key": "parts",
        "UploadId": bucket.create_multipart_upload(Key="parts", ChecksumAlgorithm="CRC32")["UploadId"],
    }
    part = bucket.upload_part(**upload, PartNumber=1, Body=content)
    parts = [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}]
    composite = bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["ChecksumCRC32"]

    def described(key):
        answer = bucket.get_object_attributes(Key=key, ObjectAttributes=["ETag", "Checksum", "ObjectParts"])
        return f'"{answer["ETag"]}"', answer.get("Checksum"), "ObjectParts" in answer

    assert composite.endswith("-1")
    assert described("parts")[1:] == ({"ChecksumCRC32": composite[:-2], "ChecksumType": "COMPOSITE"}, True)
    whole = {"ChecksumCRC32": part["ChecksumCRC32"], "ChecksumType": "FULL_OBJECT"}
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/parts", ChecksumAlgorithm="CRC32")
    assert described("copy") == (part["ETag"], whole, False)


# Buckets and listings


def test_the_life_of_a_bucket(s3, bucket, files):
    assert bucket.keys() == []
    assert bucket.get_bucket_location()["LocationConstraint"] is None
    assert "Status" not in bucket.get_bucket_versioning()
    bucket.put("k")
    bucket.create_bucket()
    in_region = {"LocationConstraint": "eu-west-1"}
    assert error_of(bucket.create_bucket, CreateBucketConfiguration=in_region) == "BucketAlreadyOwnedByYou"
    assert error_of(bucket.delete_bucket) == "BucketNotEmpty"
    bucket.delete_object(Key="k")
    bucket.delete_bucket()
    for method in (bucket.put_object, bucket.get_object, bucket.delete_object):
        assert error_of(method, Key="k") == "NoSuchBucket"
    assert error_of(bucket.keys) == error_of(bucket.delete_bucket) == "NoSuchBucket"
    assert error_of(bucket.head_bucket) == "404"
    files.write(f"{bucket.name}/made/elsewhere", b"")
    bucket.put("k")
    assert error_of(bucket.delete_bucket) == "BucketNotEmpty"
    for name in ("ab", "Upper", "a..b", "10.0.0.1", "-ab"):
        assert error_of(s3.create_bucket, Bucket=name) == "InvalidBucketName"


def test_a_bucket_is_either_deleted_or_written_to(s3):
    with ThreadPoolExecutor(2) as pool:
        for name in itertools.islice(BUCKETS, 15):
            bucket = Bucket(s3, name)
            bucket.create_bucket()
            errors = [*pool.map(error_of, (bucket.delete_bucket, partial(bucket.put, "k")))]
            assert errors in ([None, "NoSuchBucket"], ["BucketNotEmpty", None])


def test_listing_buckets(s3, files):
    for name in ("listed-a/", "listed-b/file", "listed-c", "listed-d/"):
        files.write(name, b"")
    pages = s3.get_paginator("list_buckets").paginate(Prefix="listed-", PaginationConfig={"PageSize": 2})
    assert [[each["Name"] for each in page["Buckets"]] for page in pages] == [["listed-a", "listed-b"], ["listed-d"]]
    files.write(b"listed-%1B[0m/file", b"")
    for region, count in (("us-east-1", 3), ("eu-west-1", 0)):
        assert len(s3.list_buckets(Prefix="listed-", BucketRegion=region)["Buckets"]) == count


@pytest.mark.parametrize(
    "query", ["list-type=2", "delimiter=", "delimiter=%2F", "delimiter=/&prefix=", "encoding-type=url"]
)
def test_a_listing_of_objects_without_a_bucket_never_looks_like_an_empty_bucket(server, query):
    status, _, body = raw(server, "GET", f"/?{query}")
    assert (status, b"names no bucket" in body) == (400, True)
    assert raw(server, "GET", "/?prefix=&max-keys=1&x-id=ListBuckets")[0] == 200


def test_a_control_character_in_a_key_spoils_no_document(bucket):
    key = "a\x01"
    assert error_of(bucket.get, key) == "NoSuchKey"
    upload = {"Key": key, "UploadId": bucket.create_multipart_upload(Key=key)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": bucket.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
    assert len(bucket.list_parts(**upload)["Parts"]) == 1
    bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert bucket.keys() == [key]


KEYS = (
    "a",
    "a b",
    "a b/c",
    "a%",
    "a%/x",
    "a%20",
    "a+",
    "a/",
    "a//b",
    "a/b/c",
    "a/c",
    "a0",
    "b\n",
    "é/1",
    "\U0010ffff/1",
)


@pytest.mark.full
@pytest.mark.parametrize(
    ("method", "entries", "marker"),
    [
        ("list_objects", "Contents", "Marker"),
        ("list_objects_v2", "Contents", "StartAfter"),
        ("list_object_versions", "Versions", "KeyMarker"),
    ],
)
def test_listings_agree_with_a_model(s3, bucket, method, entries, marker):
    for key in KEYS:
        bucket.put(key)
    rng = random.Random(method)
    for prefix, delimiter in itertools.product(("", "a", "a ", "a%", "a%2", "a/", "z"), ("", "/", "b", "\U0010ffff")):
        after, size = rng.choice(("", "", "a", "a/", "a/b", "a b/")), rng.choice((1, 3, 1000))
        expected = set()
        for key in (each for each in KEYS if each.startswith(prefix)):
            head, found, _ = key[len(prefix) :].partition(delimiter or "\0")
            expected.add((prefix + head + found, bool(found)))
        arguments = {"Prefix": prefix, "Delimiter": delimiter, marker: after, "PaginationConfig": {"PageSize": size}}
        listed = []
        for page in s3.get_paginator(method).paginate(Bucket=bucket.name, **arguments):
            found = [(each["Key"], False) for each in page.get(entries, ())]
            found += [(each["Prefix"], True) for each in page.get("CommonPrefixes", ())]
            assert len(found) == size if page["IsTruncated"] else len(found) <= size
            listed += sorted(found)
        assert listed == sorted(each for each in expected if each[0] > after), arguments


@pytest.mark.full
def test_listings_at_their_limits(bucket, files):
    for group in range(4):
        with files.transaction() as transaction:
            for number in range(1000):
                transaction.write(f"{bucket.name}/many-{group}{number:03}", b"")
    bucket.put("z")
    page = bucket.list_objects_v2(MaxKeys=5000)
    assert (page["KeyCount"], page["IsTruncated"]) == (1000, True)
    first = bucket.list_objects_v2(Delimiter="-")
    second = bucket.list_objects_v2(Delimiter="-", ContinuationToken=first["NextContinuationToken"])
    assert (first["CommonPrefixes"], second["Contents"][0]["Key"]) == ([{"Prefix": "many-"}], "z")
    assert bucket.list_objects_v2(MaxKeys=0).items() >= {"KeyCount": 0, "IsTruncated": False}.items()
    assert bucket.list_objects_v2(Prefix=" " * 1100)["KeyCount"] == 0
    assert bucket.list_objects_v2(StartAfter="y" + " " * 3000)["KeyCount"] == 1
    assert error_of(bucket.list_objects_v2, ContinuationToken="?") == "InvalidArgument"
    assert error_of(bucket.list_objects, MaxKeys=-1) == "InvalidArgument"


@pytest.mark.full
def test_permissions_and_quotas():
    with server_without_raft() as server, Client(server.servers, auth=server.operator(server.address())) as operator:
        stranger = Bucket(s3_client(server), "shared")
        stranger.create_bucket()
        stranger.put("public/k", b"x")
        operator.users.add("root", admin=[""])
        operator.users.add("anna", write=["shared/anna/"], read=["shared/public/"])
        operator.users.add("bert", write=["shared/bert/"])
        operator.users.remove("anyone")
        operator.users.set_quota("shared/anna/", bytes_max=10)
        anna, bert = (
            Bucket(s3_client(server, each, operator.users.new_key(each)), "shared") for each in ("anna", "bert")
        )
        anna.put("anna/k", b"12345678")  # The gateway still believes that there are no users.
        assert error_of(anna.put, "anna/more", b"123") == "QuotaExceeded"
        assert error_of(anna.put, "public/k") == error_of(bert.get, "anna/k") == "AccessDenied"
        assert error_of(bert.copy_object, Key="bert/k", CopySource="shared/anna/k") == "AccessDenied"
        assert (bert.keys(), error_of(bert.get, "bert/k")) == ([], "NoSuchKey")
        assert [each["Name"] for each in anna.s3.list_buckets()["Buckets"]] == ["shared"]
        answer = anna.delete_objects(Delete={"Objects": [{"Key": key} for key in ("public/k", "anna/k", "bert/k")]})
        assert answer["Deleted"] == [{"Key": "anna/k"}]
        assert [each["Code"] for each in answer["Errors"]] == ["AccessDenied"] * 2
        assert anna.keys() == ["public/k"]
