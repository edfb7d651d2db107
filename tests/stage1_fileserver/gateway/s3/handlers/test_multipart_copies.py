"""CopyObject keeps the ETag, the checksum and the parts of a multipart object, and reads none of its content."""

from contextlib import closing

import pytest

from fileserver.client import Client
from fileserver.gateway.s3.api import metadata
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.files import ATTRIBUTES_BYTES_MAX
from fileserver.model.multipart import PART_BYTES_MIN
from tests.support.s3.buckets import error_of, s3_client
from tests.support.s3.versioning import BUCKETS, Versioned
from tests.support.without_raft import server_without_raft

PARTS = (bytes(PART_BYTES_MIN), b"end")


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def s3(server):
    with closing(s3_client(server)) as client:
        yield client


@pytest.fixture
def bucket(s3):
    created = Versioned(s3, next(BUCKETS))
    created.create_bucket()
    return created


def upload(bucket, parts=PARTS, **options):
    """Upload the object ``source``, and return the response to the completion."""
    begun = bucket.create_multipart_upload(Key="source", ChecksumAlgorithm="CRC32", **options)
    where = {"Key": "source", "UploadId": begun["UploadId"]}
    chosen = []
    for number, content in enumerate(parts, 1):
        part = bucket.upload_part(**where, PartNumber=number, Body=content, ChecksumAlgorithm="CRC32")
        chosen.append({"PartNumber": number, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]})
    return bucket.complete_multipart_upload(**where, MultipartUpload={"Parts": chosen})


def copy(bucket, key="copy", version=None, **options):
    source = {"Bucket": bucket.name, "Key": "source"} | ({"VersionId": version} if version else {})
    return bucket.copy_object(Key=key, CopySource=source, **options)["CopyObjectResult"]


def described(bucket, key):
    names = ["ETag", "Checksum", "ObjectParts"]
    answer = bucket.get_object_attributes(Key=key, ObjectAttributes=names)
    return {name: answer.get(name) for name in names}


def test_a_copy_has_the_etag_the_checksum_and_the_parts_of_its_source(bucket):
    source = upload(bucket)
    result = copy(bucket, CopySourceIfMatch=source["ETag"])
    assert source["ETag"].endswith('-2"')
    assert (result["ETag"], result["ChecksumCRC32"]) == (source["ETag"], source["ChecksumCRC32"])
    assert described(bucket, "copy") == described(bucket, "source")
    assert [each["ETag"] for each in bucket.list_objects_v2()["Contents"]] == [source["ETag"]] * 2
    bucket.delete_object(Key="source")
    assert bucket.get("copy", IfMatch=source["ETag"], ChecksumMode="ENABLED") == b"".join(PARTS)
    last = bucket.get_object(Key="copy", PartNumber=2, ChecksumMode="ENABLED")
    assert (last["Body"].read(), last["PartsCount"]) == (b"end", 2)
    assert error_of(bucket.get, "copy", PartNumber=3) == "InvalidPartNumber"


def test_replacing_the_metadata_in_place_keeps_the_etag_and_the_parts(bucket):
    """This is how rclone sets a modification time."""
    source = upload(bucket, Metadata={"mtime": "1", "md5chksum": "A" * 22 + "=="})
    replacement = {"mtime": "2", "md5chksum": "A" * 22 + "=="}
    before = described(bucket, "source")
    copy(bucket, "source", MetadataDirective="REPLACE", Metadata=replacement)
    assert described(bucket, "source") == before
    last = bucket.get_object(Key="source", PartNumber=2, ChecksumMode="ENABLED")
    assert (last["ETag"], last["Metadata"], last["Body"].read()) == (source["ETag"], replacement, b"end")


@pytest.mark.parametrize("key", ["source", "copy"])
def test_a_copy_of_an_older_version_has_the_etag_of_that_version(bucket, key):
    bucket.set_status("Enabled")
    old = upload(bucket)
    before = described(bucket, "source")
    bucket.put("source", b"newer")
    assert copy(bucket, key, old["VersionId"])["ETag"] == old["ETag"]
    assert described(bucket, key) == before
    assert bucket.get(key, PartNumber=2) == b"end"


def test_a_full_object_checksum_that_the_source_has_is_not_computed_again(bucket):
    source = upload(bucket, [b"only"], ChecksumType="FULL_OBJECT")
    result = copy(bucket, ChecksumAlgorithm="CRC32")
    assert (result["ETag"], result["ChecksumCRC32"]) == (source["ETag"], source["ChecksumCRC32"])


def test_appending_to_a_copy_removes_the_etag_of_its_source(server, bucket):
    upload(bucket, [b"only"])
    copy(bucket)
    with Client(server.servers) as files:
        version = files.append(f"{bucket.name}/copy", b" more")
    assert described(bucket, "copy") == {"ETag": f"v{version}-1", "Checksum": None, "ObjectParts": None}


def test_the_copy_of_a_file_without_an_etag_reports_the_one_that_reads_return(server, bucket):
    with Client(server.servers) as files:
        files.write(f"{bucket.name}/source", b"content")
    assert bucket.get("copy", IfMatch=copy(bucket)["ETag"]) == b"content"


@pytest.mark.parametrize(
    ("free_bytes", "kept"),
    [(3000, ["checksum-parts", "checksum-parts-crc32"]), (1500, ["checksum-parts"]), (20, [])],
)
def test_the_details_of_parts_give_way_to_metadata(free_bytes, kept):
    details = {"checksum-parts": "1" * 1000, "checksum-parts-crc32": "A" * 1000}
    attributes = metadata.fitting(details | {"note": "x" * (ATTRIBUTES_BYTES_MAX - free_bytes)})
    assert [key for key, _ in attributes] == [*kept, "note"]


def test_metadata_that_does_not_fit_by_itself_is_refused():
    with pytest.raises(S3Error, match="too large"):
        metadata.fitting({"note": "x" * ATTRIBUTES_BYTES_MAX})
