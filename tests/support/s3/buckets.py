"""Calls the S3 API of a test server through boto3."""

from functools import partial

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError


def s3_client(server, user="any", secret="any", server_id=1):
    config = Config(retries={"total_max_attempts": 1}, max_pool_connections=16, proxies={})
    url = f"http://{server.address(server_id, 's3')}"
    keys = {"aws_access_key_id": user, "aws_secret_access_key": secret}
    return boto3.client("s3", "us-east-1", endpoint_url=url, config=config, **keys)


class Bucket:
    """Calls boto3's methods with the name of a bucket."""

    def __init__(self, s3, name):
        self.s3, self.name = s3, name

    def __getattr__(self, method):
        return partial(getattr(self.s3, method), Bucket=self.name)

    def put(self, key, body=b"", **more):
        return self.put_object(Key=key, Body=body, **more)["ETag"]

    def get(self, key, **more):
        return self.get_object(Key=key, **more)["Body"].read()

    def keys(self):
        return [each["Key"] for each in self.list_objects_v2().get("Contents", ())]


def error_of(method, *arguments, **keywords):
    """Return the code of the error that a call raises; None if it succeeds."""
    try:
        method(*arguments, **keywords)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None
