"""Replacing a file's content doesn't take the file away from its owner."""

from contextlib import closing
from http.client import HTTPConnection

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.forms import CONTENT_TYPE, form_body

ACCESS = {"mode": "0100600", "uid": "1234", "gid": "5678"}
OBJECT = {"Bucket": "b", "Key": "k"}
LARGE = bytes(2 << 20)


@pytest.fixture(scope="module")
def servers():
    with pytest.MonkeyPatch.context() as patch, cluster() as running:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield running


@pytest.fixture(scope="module")
def s3(servers):
    endpoint, config = f"http://{servers.address(1, 's3')}", Config(proxies={})
    with closing(boto3.client("s3", "moon-1", None, False, None, endpoint, "any", "key", config=config)) as client:
        yield client


@pytest.fixture
def files(servers):
    with Client(servers.servers) as client:
        client.write("b/k", b"old", attributes=ACCESS | {"colour": "red"})
        yield client


def survivors(files):
    assert files.read("b/k").content != b"old"
    return {key: text for key, text in files.info("b/k").attributes.items() if key in (*ACCESS, "colour")}


@pytest.mark.full
@pytest.mark.parametrize("content", [b"new", LARGE], ids=["small", "large"])
@pytest.mark.parametrize("options", [{}, {"IfMatch": "*"}, {"Metadata": {"uid": "0"}}])
def test_puts(files, s3, content, options):
    s3.put_object(**OBJECT, Body=content, **options)
    assert survivors(files) == ACCESS | options.get("Metadata", {})


@pytest.mark.parametrize("directive", ["COPY", "REPLACE"])
def test_copies(files, s3, directive):
    files.write("b/source", b"new")
    s3.copy_object(**OBJECT, CopySource="b/source", MetadataDirective=directive)
    assert survivors(files) == ACCESS


def test_a_multipart_upload_keeps_the_owner_at_its_end(files, s3):
    upload = OBJECT | {"UploadId": s3.create_multipart_upload(**OBJECT)["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"new")["ETag"]
    files.set_attributes("b/k", {"uid": "9"})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert survivors(files) == ACCESS | {"uid": "9"}


def test_forms(servers, files):
    with closing(HTTPConnection(str(servers.address(1, "s3")))) as http:
        http.request("POST", "/b", form_body({"key": "k"}, b"new"), {"Content-Type": CONTENT_TYPE})
        assert http.getresponse().status == 204
    assert survivors(files) == ACCESS


def test_a_chmod_during_an_http_upload_lasts(servers, files):
    def body():
        yield LARGE * 4
        files.set_attributes("b/k", {"mode": "0100400"})
        yield b"end"

    with closing(HTTPConnection(str(servers.address(1, "http")))) as http:
        http.request("PUT", "/files/b/k", body())
        assert http.getresponse().status == 200
    assert survivors(files) == ACCESS | {"mode": "0100400"}


def test_put_sets_only_the_mode_and_write_sets_nothing(files, tmp_path):
    (local := tmp_path / "k").write_bytes(b"newer")
    local.chmod(0o640)
    files.put(local, "b/k")
    assert survivors(files) == ACCESS | {"mode": "0100640"}
    files.write("b/k", b"new")
    assert survivors(files) == ACCESS | {"mode": "0100640"}
