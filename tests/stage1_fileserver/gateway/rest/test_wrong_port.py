"""An S3 program that was given the address of the web page learns the right port."""

from contextlib import closing
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.support.gateway import Web
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
OBJECT = {"Bucket": "photos", "Key": "a.jpg"}
SIGNED = {"Authorization": "AWS4-HMAC-SHA256 Credential=proxy/20270101/us-east-1/execute-api/aws4_request"}


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_the_error_names_the_s3_port(server, version, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    address = server.address(port="http")
    advice = f"S3 port, {server.address(port='s3').port}"
    config = Config(signature_version=version, retries={"total_max_attempts": 1}, proxies={})
    keys = {"aws_access_key_id": "anna", "aws_secret_access_key": "secret"}
    with closing(boto3.client("s3", "us-east-1", endpoint_url=f"http://{address}", config=config, **keys)) as s3:
        with pytest.raises(ClientError, match=advice):
            s3.list_buckets()
        with pytest.raises(ClientError, match=advice):
            s3.list_objects_v2(Bucket="photos")
        with pytest.raises(ClientError, match=advice):
            s3.put_object(**OBJECT, Body=b"picture")
        link = urlsplit(s3.generate_presigned_url("get_object", OBJECT))
    web = Web(address.port, server.address().port)
    for host, status in (("localhost", 400), ("photos.localhost", 403)):
        answer = web("GET", f"{link.path}?{link.query}", Host=host)
        assert (answer.status, advice in answer.body.decode()) == (status, True)


def test_a_server_without_an_s3_port_says_so(web: Web) -> None:
    assert b"has no S3 port" in web("GET", "/", **SIGNED).body


def test_routes_and_other_credentials_are_unaffected(web: Web, path: str) -> None:
    assert web("PUT", path, b"1", **SIGNED).status == 201
    assert web("GET", "/", Authorization="Bearer token-of-a-proxy").status == 200
    assert web("GET", "/photos?a=1", Authorization="Bearer token-of-a-proxy").json["status"] == 404
