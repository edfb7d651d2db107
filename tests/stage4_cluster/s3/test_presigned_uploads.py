"""Uploads that the real SDKs have presigned store what they ask for, as in a real MinIO."""

import json
import os
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from tests.support import ports
from tests.support.markers import needs
from tests.support.processes import Process
from tests.support.without_raft import server_without_raft

pytestmark = [pytest.mark.slow, needs("minio")]

SECRET = "7c1e94b0d3a85f26e07b49c2"
SCRIPT = Path(__file__).with_name("applications") / "presign.cjs"
OFFLINE = {"AWS_EC2_METADATA_DISABLED": "true", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "DO_NOT_TRACK": "1"}
CONTENT_TYPE = {"Content-Type": "image/png"}
DESCRIBED = {"type": "image/png", "metadata": {"owner": "anna b"}, "tags": {"kind": "avatar", "size": "2"}}
REFUSED_BY_MINIO = ("2-v2", "boto3-s3", "2-body", "2-hold")
"""MinIO takes no header from a URL of version 2, and none from a parameter with capitals, such as ``Content-MD5``."""


def connect(endpoint, signature_version="s3v4"):
    retries = {"max_attempts": 10}  # MinIO may still be starting.
    config = Config(signature_version=signature_version, proxies={}, retries=retries)
    keys = {"aws_access_key_id": "root", "aws_secret_access_key": SECRET}
    return closing(boto3.client("s3", "us-east-1", endpoint_url=endpoint, config=config, **keys))


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    """S3 clients of Quintet and MinIO, which both have the user root and the bucket ``uploads``."""
    home = tmp_path_factory.mktemp("minio")
    with ExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("AWS_EC2_METADATA_DISABLED", "true")
        reserved = ports.reserve()
        stack.callback(reserved.release)
        address = f"127.0.0.1:{reserved.first}"
        environment = OFFLINE | {"PATH": os.environ["PATH"], "HOME": str(home), "MINIO_CI_CD": "1"}
        environment |= {"MINIO_ROOT_USER": "root", "MINIO_ROOT_PASSWORD": SECRET}
        command = ["minio", "server", "--quiet", "--address", address, str(home / "data")]
        stack.callback(stack.enter_context(Process(command, env=environment)).kill)
        server = stack.enter_context(server_without_raft())
        with Client(server.servers, auth=server.operator) as operator:
            operator.users.add("root", admin=[""])
            operator.users.new_key("root", key=SECRET)
            operator.users.remove("anyone")
        clients = [stack.enter_context(connect(f"http://{each}")) for each in (server.address(port="s3"), address)]
        for s3 in clients:
            s3.create_bucket(Bucket="uploads", ObjectLockEnabledForBucket=True)
        yield clients


def put(url, headers):
    """Return the status and the body of the response to an upload."""
    parts = urlsplit(url)
    with closing(HTTPConnection(parts.netloc, timeout=60)) as connection:
        connection.request("PUT", f"{parts.path}?{parts.query}", b"picture", headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def upload(s3, key, url, headers):
    """Return what an upload has stored; nothing if it was refused."""
    if put(url, headers)[0] != 200:
        return {}
    stored = s3.get_object(Bucket="uploads", Key=key)
    assert stored["Body"].read() == b"picture"
    tags = s3.get_object_tagging(Bucket="uploads", Key=key)["TagSet"]
    found = {
        "type": stored["ContentType"],
        "metadata": stored["Metadata"],
        "tags": {each["Key"]: each["Value"] for each in tags},
        "hold": stored.get("ObjectLockLegalHoldStatus"),
    }
    return {name: value for name, value in found.items() if value}


def compare(stores, key, urls, headers, wanted):
    ours, theirs = (upload(s3, key, url, headers) for s3, url in zip(stores, urls, strict=True))
    assert ours == wanted, put(urls[0], headers)
    assert theirs == ({} if key in REFUSED_BY_MINIO else wanted)


def presigned_by(program, sdk, stores):
    """Return the URLs of both stores for each key."""
    command = [program, SCRIPT, sdk, "root", SECRET, *(s3.meta.endpoint_url for s3 in stores)]
    done = subprocess.run(command, env=os.environ | OFFLINE, capture_output=True, text=True, check=False, timeout=100)
    if "MODULE_NOT_FOUND" in done.stderr:
        pytest.skip(f"not in NODE_PATH: {sdk}")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@needs("node")
@pytest.mark.parametrize("sdk", ["aws-sdk", "@aws-sdk/s3-request-presigner", "minio"])
def test_the_sdks_for_javascript(stores, sdk):
    for key, urls in presigned_by("node", sdk, stores).items():
        wanted = DESCRIBED | {"hold": "ON"} if key.endswith("hold") else DESCRIBED
        compare(stores, key, urls, CONTENT_TYPE, wanted)


@needs("bun")
def test_bun(stores):
    """Bun can presign neither metadata nor tags, and turns the type into ``response-content-type``."""
    compare(stores, "bun", presigned_by("bun", "bun", stores)["bun"], CONTENT_TYPE, {"type": "image/png"})


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_boto3(stores, version):
    key = f"boto3-{version}"
    arguments = {"ContentType": "image/png", "Metadata": {"owner": "anna b"}, "Tagging": "kind=avatar&size=2"}
    arguments |= {"ACL": "private", "Bucket": "uploads", "Key": key}
    urls = []
    for s3 in stores:
        with connect(s3.meta.endpoint_url, version) as signer:
            urls.append(signer.generate_presigned_url("put_object", arguments))
    headers = CONTENT_TYPE
    if version == "s3v4":  # The values aren't in the URL, so the uploader has to send them.
        status, error = put(urls[0], headers)
        assert (status, "x-amz-acl, x-amz-meta-owner, x-amz-tagging" in error) == (403, True)
        assert put(urls[1], headers)[0] >= 400
        headers = headers | {
            "x-amz-acl": "private",
            "x-amz-meta-owner": "anna b",
            "x-amz-tagging": "kind=avatar&size=2",
        }
    compare(stores, key, urls, headers, DESCRIBED)
