"""What S3 says about buckets and objects that other protocols have changed."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest

from fileserver.client import Client
from tests.support.s3.buckets import error_of, s3_client
from tests.support.s3.versioning import BUCKETS, Versioned, wait_until
from tests.support.without_raft import server_without_raft

RULE = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture
def files(server):
    with Client(server.servers) as client:
        yield client


@pytest.fixture(scope="module")
def s3(server):
    with closing(s3_client(server)) as client:
        yield client


@pytest.fixture
def bucket(s3):
    created = Versioned(s3, next(BUCKETS))
    created.create_bucket()
    return created


def wait_for_next_second():
    second = int(time.time())
    wait_until(lambda: int(time.time()) > second)


def test_a_new_bucket_inherits_no_lifecycle_rules(files, bucket):
    bucket.set_rules(RULE)
    bucket.create_bucket()
    assert bucket.get_bucket_lifecycle_configuration()["Rules"]
    files.delete_all(f"{bucket.name}/")
    assert error_of(bucket.create_bucket) == "BucketAlreadyOwnedByYou"
    assert bucket.get_bucket_lifecycle_configuration()["Rules"]
    bucket.delete_bucket()
    bucket.create_bucket()
    assert error_of(bucket.get_bucket_lifecycle_configuration) == "NoSuchLifecycleConfiguration"


def test_lifecycle_rules_that_have_outlasted_their_bucket_can_be_deleted(files, bucket):
    bucket.set_rules(RULE)
    files.delete_all(f"{bucket.name}/")
    bucket.delete_bucket_lifecycle()
    assert error_of(bucket.delete_bucket_lifecycle) == "NoSuchBucket"


def test_a_version_is_dated_when_its_key_got_it(files, bucket):
    bucket.set_status("Enabled")
    bucket.add("draft", b"draft")
    bucket.add("live", b"live")
    wait_for_next_second()
    files.rename(f"{bucket.name}/draft", f"{bucket.name}/live")
    new, old = listed = bucket.list_object_versions(Prefix="live")["Versions"]
    assert new["LastModified"] > old["LastModified"]
    assert bucket.head_object(Key="live", VersionId=new["VersionId"])["LastModified"] == new["LastModified"]
    wait_for_next_second()
    bucket.delete_object(Key="live", VersionId=bucket.add("live", b"mistake"))
    assert bucket.list_object_versions(Prefix="live")["Versions"] == listed


def test_a_bucket_of_versions_keeps_its_creation_date(files, s3, bucket):
    bucket.set_status("Enabled")
    bucket.add("k")
    before = s3.list_buckets(Prefix=bucket.name)["Buckets"]
    wait_for_next_second()
    files.delete_all(f"{bucket.name}/")
    assert s3.list_buckets(Prefix=bucket.name)["Buckets"] == before


@pytest.mark.full
@pytest.mark.parametrize("in_parts", [False, True])
def test_a_copy_onto_itself_does_not_undo_a_racing_touch(files, bucket, in_parts):
    name = f"{bucket.name}/k"
    with ThreadPoolExecutor(1) as pool:
        for _ in range(20):
            files.write(name, b"data")
            copy = partial(bucket.copy_object, Key="k", CopySource=name, MetadataDirective="REPLACE")
            if in_parts:
                upload = {"Key": "k", "UploadId": bucket.create_multipart_upload(Key="k")["UploadId"]}
                etag = bucket.upload_part_copy(**upload, PartNumber=1, CopySource=name)["CopyPartResult"]["ETag"]
                parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
                copy = partial(bucket.complete_multipart_upload, **upload, MultipartUpload=parts)
            copying = pool.submit(copy)
            while not copying.done():
                files.touch(name, 0)
                files.touch(name, 600)
                assert files.stat(name).expires_in_seconds
            copying.result()
    copy()  # As after a lost response.


@pytest.mark.parametrize("days", [1, 40])
def test_no_date_is_announced_for_a_file_that_expires_before_it(files, bucket, days):
    bucket.set_rules(RULE)
    files.write(f"{bucket.name}/k", b"")
    files.touch(f"{bucket.name}/k", days * 86400)
    assert ("Expiration" in bucket.head_object(Key="k")) == (days > 30)
