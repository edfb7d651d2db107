"""Server-side encryption on a server that declares its disk encrypted."""

from contextlib import closing
from http.client import HTTPConnection

import pytest
from botocore.exceptions import ClientError

from tests.support.forms import CONTENT_TYPE, form_body
from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
HEADER = "x-amz-server-side-encryption"
AES256 = {"ServerSideEncryption": "AES256"}
OBJECT = {"Bucket": "safe", "Key": "a"}


@pytest.fixture(scope="module")
def port():
    with server_without_raft(encrypted_disks=True) as server:
        yield server.address(port="s3").port


@pytest.fixture(scope="module")
def s3(port):
    with s3_client(port, "anna", "secret") as client:
        client.create_bucket(Bucket="safe")
        client.put_object(**OBJECT, Body=b"1")
        yield client


@pytest.mark.parametrize("options", [AES256, {}])
def test_every_read_and_write_reports_aes256(s3, options):
    begun = s3.create_multipart_upload(**OBJECT, **options)
    upload = {**OBJECT, "UploadId": begun["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=b"2")
    responses = [
        begun,
        part,
        s3.upload_part_copy(**upload, PartNumber=2, CopySource=OBJECT),
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}),
        s3.put_object(**OBJECT, Body=bytes(2 << 20), **options),
        s3.put_object(**OBJECT, Body=b"3", **options),
        s3.copy_object(Bucket="safe", Key="b", CopySource=OBJECT, **options),
        s3.copy_object(**OBJECT, CopySource=OBJECT, **AES256),
        s3.head_object(**OBJECT),
        s3.get_object(**OBJECT),
    ]
    assert responses[-1]["Body"].read() == b"3"
    assert [each.get("ServerSideEncryption") for each in responses] == ["AES256"] * len(responses)


@pytest.mark.usefixtures("s3")
@pytest.mark.parametrize(("algorithm", "expected"), [("AES256", (204, "AES256")), ("aws:kms", (501, None))])
def test_a_form(port, algorithm, expected):
    with closing(HTTPConnection("127.0.0.1", port)) as link:
        link.request("POST", "/safe", form_body({"key": "form", HEADER: algorithm}), {"Content-Type": CONTENT_TYPE})
        with link.getresponse() as response:
            assert (response.status, response.headers[HEADER]) == expected


@pytest.mark.parametrize(
    "options",
    [
        {"ServerSideEncryption": "aws:kms"},
        {"ServerSideEncryption": "aws:kms:dsse"},
        {**AES256, "SSEKMSKeyId": "mine"},
        {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
    ],
)
def test_other_keys_are_refused_before_anything_is_stored(s3, options):
    for request, more in [
        (s3.put_object, {}),
        (s3.create_multipart_upload, {}),
        (s3.copy_object, {"CopySource": OBJECT}),
    ]:
        with pytest.raises(ClientError, match=r"NotImplemented.*KMS and customer keys"):
            request(Bucket="safe", Key="refused", **options, **more)
    assert "Contents" not in s3.list_objects_v2(Bucket="safe", Prefix="refused")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="safe", Prefix="refused")


def test_the_default_of_a_bucket_can_only_be_confirmed(s3):
    def configure(bucket="safe", **default):
        rule = {"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": True}
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})

    configure(SSEAlgorithm="AES256")
    with pytest.raises(ClientError, match="NotImplemented"):
        configure(SSEAlgorithm="aws:kms")
    with pytest.raises(ClientError, match="NotImplemented"):
        configure(SSEAlgorithm="AES256", KMSMasterKeyID="mine")
    with pytest.raises(ClientError, match="NoSuchBucket"):
        configure("missing", SSEAlgorithm="AES256")
    with pytest.raises(ClientError, match="MalformedXML"):
        s3.put_bucket_encryption(Bucket="safe", ServerSideEncryptionConfiguration={"Rules": []})
    s3.delete_bucket_encryption(Bucket="safe")
    (rule,) = s3.get_bucket_encryption(Bucket="safe")["ServerSideEncryptionConfiguration"]["Rules"]
    assert rule["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}


def test_accepted_options_are_read_back(s3):
    plain = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": False}
    with_options = plain | {"BucketKeyEnabled": True, "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}
    for rule in (with_options, plain):
        s3.put_bucket_encryption(Bucket="safe", ServerSideEncryptionConfiguration={"Rules": [rule]})
        assert s3.get_bucket_encryption(Bucket="safe")["ServerSideEncryptionConfiguration"]["Rules"] == [rule]
