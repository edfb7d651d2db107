"""S3's multipart uploads, with boto3 and two real servers."""

import hashlib
import io
import itertools
import random
import socket
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import anycrc
import pytest
from boto3.s3.transfer import TransferConfig

from fileserver import testing
from fileserver.client import Client
from tests.support.s3.buckets import Bucket, error_of, s3_client
from tests.support.s3.raw_requests import raw

FILE_BYTES_MAX = 12 << 20
LARGE = random.Random(1).randbytes(5 << 20)
BUCKETS = (f"bucket-{number}" for number in itertools.count())


def md5(content):
    return hashlib.md5(content, usedforsecurity=False)


def etag_for(*parts):
    return f'"{md5(b"".join(md5(each).digest() for each in parts)).hexdigest()}-{len(parts)}"'


def digest(algorithm, content):
    if algorithm.startswith("SHA"):
        return hashlib.new(algorithm, content).digest()
    model = anycrc.Model({"CRC32C": "CRC32-ISCSI", "CRC64NVME": "CRC64-NVME"}.get(algorithm, algorithm))
    return model.calc(content).to_bytes(8 if "64" in algorithm else 4, "big")


def checksum(algorithm, content):
    return b64encode(digest(algorithm, content)).decode()


class Upload:
    """An upload, whose methods return parts as they are listed to complete it."""

    def __init__(self, bucket, key="key", **more):
        self.bucket = bucket
        self.ids = {"Key": key, "UploadId": bucket.create_multipart_upload(Key=key, **more)["UploadId"]}

    def put(self, number, body=b"x", **more):
        return self._listed(number, self.bucket.upload_part(PartNumber=number, Body=body, **self.ids, **more))

    def copy(self, number, source="source", **more):
        more["CopySource"] = {"Bucket": self.bucket.name, "Key": source}
        return self._listed(
            number, self.bucket.upload_part_copy(PartNumber=number, **self.ids, **more)["CopyPartResult"]
        )

    @staticmethod
    def _listed(number, answer):
        return {"PartNumber": number} | {key: answer[key] for key in answer if key.startswith(("ETag", "Checksum"))}

    def complete(self, *parts, **more):
        return self.bucket.complete_multipart_upload(MultipartUpload={"Parts": parts}, **self.ids, **more)

    def abort(self):
        self.bucket.abort_multipart_upload(**self.ids)

    def parts(self, **more):
        return self.bucket.list_parts(**self.ids, **more)


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster(2, max_file_bytes=FILE_BYTES_MAX) as running:
        yield running


@pytest.fixture(scope="module")
def s3(cluster):
    with closing(s3_client(cluster)) as client:
        client.create_bucket(Bucket="shared")
        client.put_object(Bucket="shared", Key="large", Body=LARGE)
        yield client


@pytest.fixture
def bucket(s3):
    """A bucket whose object ``source`` is large enough for a first part."""
    created = Bucket(s3, next(BUCKETS))
    created.create_bucket()
    created.copy_object(Key="source", CopySource="shared/large")
    return created


@pytest.fixture
def files(cluster):
    with Client(cluster.servers) as client:
        yield client


def send(cluster, requests):
    """Make changes through the line protocol, which is faster for thousands."""
    address = cluster.address(1, "client")
    with socket.create_connection((address.host, address.port), 60) as connection:
        connection.sendall(b"".join(requests) + b"quit\r\n")
        with connection.makefile("rb") as replies:
            assert {line.split()[0] for line in replies} == {b"OK"}


def test_an_upload_continues_on_another_server(cluster, bucket, files):
    before = files.write("before", b"")
    upload = Upload(bucket, "a b/ü", ContentType="text/plain", Metadata={"colour": "red"})
    upload.put(7, b"replaced")
    upload.put(9, b"unused")
    first = upload.put(2, LARGE)
    assert bucket.keys() == ["source"]
    with closing(s3_client(cluster, server_id=2)) as other:
        upload.bucket = Bucket(other, bucket.name)
        parts = first, upload.put(7, b"end")
        for _ in range(2):
            assert upload.complete(*parts)["ETag"] == etag_for(LARGE, b"end")
    file = files.read(f"{bucket.name}/a b/ü")
    assert (file.content, file.version) == (LARGE + b"end", before + 1)
    last = bucket.get_object(Key="a b/ü", PartNumber=2)
    assert (last["Body"].read(), last["PartsCount"], last["ETag"]) == (b"end", 2, etag_for(LARGE, b"end"))
    assert (last["ContentType"], last["Metadata"]) == ("text/plain", {"colour": "red"})
    upload.bucket = bucket
    assert {error_of(upload.complete, first), error_of(upload.parts), error_of(upload.abort)} == {"NoSuchUpload"}


def test_boto3_uploads_and_copies_large_files_in_parts(s3, bucket):
    config = TransferConfig(multipart_threshold=len(LARGE), multipart_chunksize=len(LARGE))
    s3.upload_fileobj(io.BytesIO(LARGE + b"end"), bucket.name, "one", Config=config)
    s3.copy({"Bucket": bucket.name, "Key": "one"}, bucket.name, "two", Config=config)
    answer = bucket.get_object(Key="two")
    assert (answer["Body"].read(), answer["ETag"]) == (LARGE + b"end", etag_for(LARGE, b"end"))
    assert bucket.get("one") == LARGE + b"end"


def test_a_refused_completion_leaves_the_upload(bucket):
    upload = Upload(bucket)
    small, last = upload.put(1), upload.put(9)
    large = [upload.copy(number) for number in (2, 3, 4)]
    assert error_of(upload.complete) == "MalformedXML"
    assert error_of(upload.complete, last, small) == error_of(upload.complete, last, last) == "InvalidPartOrder"
    assert error_of(upload.complete, small, last) == "EntityTooSmall"
    assert error_of(upload.complete, *large) == "EntityTooLarge"
    for wrong in ({"PartNumber": 8}, {"ETag": large[0]["ETag"]}, {"ChecksumCRC32": "AAAAAA=="}):
        assert error_of(upload.complete, last | wrong) == "InvalidPart"
    assert error_of(upload.complete, last, MpuObjectSize=2) == "InvalidRequest"
    assert error_of(upload.complete, last, ChecksumCRC32="AAAAAA==") == "BadDigest"
    assert error_of(upload.put, 10_001) == "InvalidArgument"
    upload.copy(5)
    assert error_of(upload.copy, 6) == "EntityTooLarge"
    assert bucket.keys() == ["source"]
    upload.complete(last, MpuObjectSize=1, ChecksumCRC32=checksum("CRC32", b"x"))
    assert bucket.get("key") == b"x"


def test_missing_uploads_and_buckets(cluster, s3, bucket):
    upload = Upload(bucket)
    part = upload.put(1)
    upload.abort()
    for upload_id in (upload.ids["UploadId"], "not an id"):
        upload.ids["UploadId"] = upload_id
        calls = (upload.put, 1), (upload.copy, 1), (upload.complete, part), (upload.parts,), (upload.abort,)
        assert {error_of(*call) for call in calls} == {"NoSuchUpload"}
    missing = Bucket(s3, "missing")
    assert error_of(Upload, missing) == error_of(missing.list_multipart_uploads) == "NoSuchBucket"
    upload = Upload(bucket)
    part = upload.put(1)
    assert raw(cluster, "POST", f"/{bucket.name}/key?uploadId={upload.ids['UploadId']}", body=b"<")[0] == 400
    bucket.delete_object(Key="source")
    bucket.delete_bucket()
    assert error_of(upload.complete, part) == "NoSuchBucket"


def test_one_conditional_completion_wins(bucket):
    uploads = [Upload(bucket) for _ in range(4)]
    parts = [upload.put(1, b"%d" % at) for at, upload in enumerate(uploads)]
    assert error_of(uploads[0].complete, parts[0], IfMatch='"0"') == "NoSuchKey"
    with ThreadPoolExecutor(8) as pool:  # Each request is sent twice.
        errors = [*pool.map(lambda at: error_of(uploads[at].complete, parts[at], IfNoneMatch="*"), [0, 1, 2, 3] * 2)]
    winner = int(bucket.get("key"))
    assert errors == [None if at == winner else "PreconditionFailed" for at in range(4)] * 2
    loser, part = uploads[winner - 1], parts[winner - 1]
    assert error_of(loser.complete, part, IfMatch=part["ETag"]) == "PreconditionFailed"
    loser.complete(part, IfMatch=etag_for(b"%d" % winner))
    assert bucket.get("key") == b"%d" % ((winner - 1) % 4)


def test_a_part_is_copied_from_a_range(bucket):
    etag, upload = bucket.put("small", b"0123456789"), Upload(bucket)
    assert error_of(upload.copy, 1, "missing") == "NoSuchKey"
    assert error_of(upload.copy, 1, "small", CopySourceRange="bytes=0-10") == "InvalidArgument"
    for malformed in ("0-2", "bytes=2", "bytes=2-", "bytes=2-1", "bytes=0-1,3-4"):
        assert error_of(upload.copy, 1, "small", CopySourceRange=malformed) == "InvalidArgument"
    assert error_of(upload.copy, 1, "small", CopySourceIfNoneMatch=etag) == "PreconditionFailed"
    assert error_of(upload.copy, 1, CopySourceIfMatch=etag) == "PreconditionFailed"
    part = upload.copy(1, "small", CopySourceRange="bytes=2-4", CopySourceIfMatch=etag)
    bucket.put("small")
    assert upload.copy(2, "small")["ETag"] == f'"{md5(b"").hexdigest()}"'
    assert upload.complete(part)["ETag"] == etag_for(b"234")
    assert bucket.get("key") == b"234"


@pytest.mark.parametrize(
    ("algorithm", "kind"),
    [("SHA256", "COMPOSITE"), ("CRC32", "COMPOSITE"), ("CRC32", "FULL_OBJECT"), ("CRC64NVME", "FULL_OBJECT")],
)
def test_the_checksum_of_the_object_follows_from_its_parts(bucket, algorithm, kind):
    field, upload = f"Checksum{algorithm}", Upload(bucket, ChecksumAlgorithm=algorithm, ChecksumType=kind)
    assert error_of(upload.put, 2, ChecksumAlgorithm="SHA1") == "InvalidRequest"
    parts = upload.copy(1), upload.put(2, b"end", **{field: checksum(algorithm, b"end")})
    listed = upload.parts()
    assert (listed["ChecksumAlgorithm"], listed["ChecksumType"]) == (algorithm, kind)
    assert [each[field] for each in listed["Parts"]] == [checksum(algorithm, LARGE), checksum(algorithm, b"end")]
    bare = [{"PartNumber": each["PartNumber"], "ETag": each["ETag"]} for each in parts]
    if kind == "COMPOSITE":
        expected = checksum(algorithm, digest(algorithm, LARGE) + digest(algorithm, b"end")) + "-2"
        assert error_of(upload.complete, *bare) == "InvalidRequest"
    else:
        expected, parts = checksum(algorithm, LARGE + b"end"), bare
    assert error_of(upload.complete, *parts, **{field: checksum(algorithm, b"")}) == "BadDigest"
    completed = upload.complete(*parts, ChecksumType=kind, **{field: expected})
    for answer in (completed, bucket.head_object(Key="key", ChecksumMode="ENABLED")):
        assert (answer[field], answer["ChecksumType"]) == (expected, kind)


def test_each_part_of_an_object_keeps_its_checksum_even_if_it_is_empty(bucket):
    upload, contents = Upload(bucket, ChecksumAlgorithm="SHA256"), (LARGE, b"")
    upload.complete(*(upload.put(number, each, ChecksumAlgorithm="SHA256") for number, each in enumerate(contents, 1)))
    listed = bucket.get_object_attributes(Key="key", ObjectAttributes=["ObjectParts"])["ObjectParts"]["Parts"]
    for number, content in enumerate(contents, 1):
        part = bucket.get_object(Key="key", PartNumber=number, ChecksumMode="ENABLED")
        assert part["Body"].read() == content
        assert part["ChecksumSHA256"] == listed[number - 1]["ChecksumSHA256"] == checksum("SHA256", content)


def test_a_missing_checksum_of_a_part_is_computed(cluster, bucket):
    assert error_of(Upload, bucket, ChecksumAlgorithm="SHA1", ChecksumType="FULL_OBJECT") == "InvalidRequest"
    assert error_of(Upload, bucket, ChecksumType="COMPOSITE") == "InvalidRequest"
    path = f"/{bucket.name}/key?partNumber=1&uploadId={Upload(bucket, ChecksumAlgorithm='CRC32C').ids['UploadId']}"
    for content in (b"x", LARGE[: 3 << 19]):
        assert raw(cluster, "PUT", path, body=content)[1]["x-amz-checksum-crc32c"] == checksum("CRC32C", content)


def test_parts_count_for_quotas(cluster, bucket):
    send(cluster, [b"set-quota 5 0 %b/key\r\n" % bucket.name.encode()])
    upload = Upload(bucket)
    upload.put(1, b"1234")
    assert error_of(upload.put, 2, b"56") == error_of(bucket.put, "key", b"56") == "QuotaExceeded"
    upload.abort()
    bucket.put("key", b"12345")


def test_parts_are_listed_in_pages(cluster, bucket):
    upload = Upload(bucket)
    place = f"{bucket.name}/key {upload.ids['UploadId']}".encode()
    send(cluster, (b"upload-part %b %d 1\r\nx\r\n" % (place, number) for number in range(1, 1003)))
    first, last = upload.parts(MaxParts=5000), upload.parts(PartNumberMarker=1000, MaxParts=2)
    assert (len(first["Parts"]), first["IsTruncated"], first["NextPartNumberMarker"]) == (1000, True, 1000)
    assert ([each["PartNumber"] for each in last["Parts"]], last["IsTruncated"]) == ([1001, 1002], False)
    upload.complete({"PartNumber": 1002, "ETag": last["Parts"][1]["ETag"]})
    assert bucket.get("key") == b"x"


def test_uploads_are_listed_by_key_and_age(cluster, s3, bucket):
    def listed(page_size=1000, **more):
        paginator = s3.get_paginator("list_multipart_uploads")
        pages = [*paginator.paginate(Bucket=bucket.name, PaginationConfig={"PageSize": page_size}, **more)]
        uploads = [(each["Key"], each["UploadId"]) for page in pages for each in page.get("Uploads", ())]
        return uploads, [each["Prefix"] for page in pages for each in page.get("CommonPrefixes", ())]

    assert listed() == ([], [])
    uploads = [(*Upload(bucket, key).ids.values(),) for key in ("a b", "a%", "a%", "a/1", "a/2", "c/1", "d")]
    assert listed(2) == (uploads, [])
    assert listed(Prefix="a%") == (uploads[1:3], [])
    assert listed(KeyMarker="a%") == (uploads[3:], [])
    send(cluster, (b"upload-begin %b/b/%d id\r\n" % (bucket.name.encode(), number) for number in range(1100)))
    assert listed(Delimiter="/") == listed(1, Delimiter="/") == ([*uploads[:3], uploads[-1]], ["a/", "b/", "c/"])
    assert len(listed(Prefix="b/")[0]) == 1100
    assert bucket.list_multipart_uploads(Prefix="a ", EncodingType="url")["Uploads"][0]["Key"] == "a%20b"
