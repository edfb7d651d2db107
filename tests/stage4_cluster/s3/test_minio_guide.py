"""S3 behind the proxies of deploy/proxy, where they are installed. Only the addresses are replaced."""

import gzip
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client, name_of
from fileserver.testing import cluster
from tests.support import ports
from tests.support.clusters import noise
from tests.support.proxies import configuration_of, running_proxy


@pytest.fixture(scope="module")
def site():
    """Yield the S3 address of a server that only a user can use, that user's client, and its key."""
    with cluster() as servers, Client(servers.servers, auth=servers.operator) as operator:
        token = operator.users.add("root", admin=[""])
        operator.users.remove("anyone")
        with Client(servers.servers, auth=("root", token)) as root:
            root.write("b/", "")
            yield str(servers.address(1, "s3")), root, root.users.new_key("root")


@pytest.fixture(params=["haproxy", "nginx", "caddy"])
def endpoint(request, site, tmp_path):
    """Yield the URL of a proxy, whose first server is down."""
    with ExitStack() as stack:
        reserved = ports.reserve()
        stack.callback(reserved.release)
        name, port = request.param, reserved.first
        text = configuration_of(name, "s3").replace("10.0.0.1:8380", f"127.0.0.1:{port + 1}")
        text = text.replace("10.0.0.2:8380", site[0]).replace("10.0.0.3:8380", site[0])
        text = text.replace(
            " 9000" if name == "nginx" else ":9000", f" {'' if name == 'caddy' else '127.0.0.1'}:{port}"
        )
        with running_proxy(name, text, port, tmp_path):
            yield f"http://127.0.0.1:{port}"


def fetch(url):
    parts = urlsplit(url)
    with closing(HTTPConnection(parts.netloc)) as http:
        http.request("GET", url.removeprefix(f"http://{parts.netloc}"), headers={"Accept-Encoding": ""})
        with http.getresponse() as response:
            return response.status, response.read()


def test_signatures_and_content_survive_the_proxy(site, endpoint, monkeypatch):
    _, root, secret = site
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, proxies={})
    keys = {"aws_access_key_id": "root", "aws_secret_access_key": secret}
    content = gzip.compress(noise(0, 2 << 20), 1)
    with closing(boto3.client("s3", "us-east-1", endpoint_url=endpoint, config=config, **keys)) as s3:
        for key in ("ä +%?&", "a//b/../c"):
            s3.put_object(Bucket="b", Key=key, Body=content, ContentEncoding="gzip", Metadata={"snake_case": "1"})
            stored = s3.get_object(Bucket="b", Key=key)
            assert stored["Body"].read() == content
            assert [name.lower() for name in stored["Metadata"]] == ["snake_case"]
            assert fetch(root.share(name_of(f"b/{key}"), endpoint=endpoint)) == (200, content)
        disposition = f"attachment; filename*=UTF-8''{'%E6%96%87' * 250}"
        s3.put_object(Bucket="b", Key="long", ContentDisposition=disposition, Metadata={"note": "x" * 2000})
        assert s3.head_object(Bucket="b", Key="long")["ContentDisposition"] == disposition
    assert fetch(f"{endpoint}/minio/health/ready")[0] == 200
