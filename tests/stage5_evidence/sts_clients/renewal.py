"""Keeps using one client of boto3, whose profile assumes a role, until its first key has expired."""

import time

import boto3
from botocore.exceptions import ClientError

session = boto3.Session(profile_name="job")
s3 = session.client("s3")
s3.put_object(Bucket="data", Key="job/before", Body=b"before")
with_first_key = boto3.Session(*session.get_credentials().get_frozen_credentials()[:3]).client("s3")
try:
    while True:
        with_first_key.get_object(Bucket="data", Key="job/before")["Body"].read()
        time.sleep(0.5)
except ClientError as error:
    print(error.response["Error"]["Code"])  # noqa: T201
s3.put_object(Bucket="data", Key="job/after", Body=b"after")
