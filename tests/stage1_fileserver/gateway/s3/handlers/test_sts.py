"""STS on the S3 port, with boto3."""

from contextlib import closing
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.s3.buckets import error_of, s3_client
from tests.support.s3.raw_requests import raw
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def connect(server, user, secret, service="sts"):
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    url = f"http://{server.address(1, 's3')}"
    keys = {"aws_access_key_id": user, "aws_secret_access_key": secret}
    return closing(boto3.client(service, "us-east-1", endpoint_url=url, config=config, **keys))


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def users(server):
    with Client(server.servers, auth=server.operator) as admin:
        admin.users.add("root", admin=[""])
        admin.users.add("anna", read=["annas/"])
        admin.users.remove("anyone")
        yield admin.users


def test_a_key_names_its_user_until_it_is_replaced(server, users):
    with connect(server, "anna", users.new_key("anna")) as sts:
        identity = sts.get_caller_identity()
        assert identity["Arn"] == f"arn:aws:iam::{identity['Account']}:user/anna"
        url = urlsplit(sts.generate_presigned_url("get_caller_identity", HttpMethod="GET"))
        assert b":user/anna<" in raw(server, "GET", f"/?{url.query}")[2]
        users.new_key("anna")
        assert error_of(sts.get_caller_identity) == "SignatureDoesNotMatch"


def test_strangers_have_no_identity(server, users):
    with connect(server, "nobody", "secret") as sts:
        assert error_of(sts.get_caller_identity) == "InvalidAccessKeyId"
    assert raw(server, "POST", "/", FORM, "Action=GetCallerIdentity")[0] == 403


def test_without_users_any_key_belongs_to_the_account_that_owns_the_buckets():
    with server_without_raft() as server, connect(server, "a", "b") as sts, closing(s3_client(server)) as s3:
        s3.create_bucket(Bucket="owned")
        s3.head_bucket(Bucket="owned", ExpectedBucketOwner=sts.get_caller_identity()["Account"])
        assert raw(server, "POST", "/", FORM | {"Origin": "http://a.example"}, "Action=GetCallerIdentity")[0] == 403


@pytest.mark.parametrize(("service", "action"), [("sts", "get_access_key_info"), ("iam", "get_user")])
def test_clients_can_show_why_another_action_is_refused(server, service, action):
    with connect(server, "a", "b", service) as client, pytest.raises(ClientError, match=r"NotImplemented.*users key"):
        getattr(client, action)(**({"AccessKeyId": "A" * 20} if service == "sts" else {}))


def test_the_body_is_limited(server):
    status, _, body = raw(server, "POST", "/", FORM, "Action=GetCallerIdentity&" + "x" * 65536)
    assert status == 400
    assert b"<ErrorResponse" in body
