"""Uses the AssumeRoleProvider of MinIO's SDK for Python."""

from io import BytesIO
from os import environ

import urllib3
from minio import Minio, S3Error
from minio.credentials import AssumeRoleProvider

provider = AssumeRoleProvider(
    sts_endpoint=environ["AWS_ENDPOINT_URL_STS"],
    access_key=environ["AWS_ACCESS_KEY_ID"],
    secret_key=environ["AWS_SECRET_ACCESS_KEY"],
    policy=environ["POLICY"],
)
s3 = Minio(environ["AWS_ENDPOINT_URL_S3"].removeprefix("https://"), credentials=provider)
s3.put_object("data", "job/small", BytesIO(b"small"), 5)
s3.put_object("data", "job/large", BytesIO(bytes(6 << 20)), 6 << 20, part_size=5 << 20)
assert s3.get_object("data", "job/small").read() == b"small"
assert urllib3.request("GET", s3.presigned_get_object("data", "job/small")).data == b"small"
assert [each.object_name for each in s3.list_objects("data", "job/")] == ["job/large", "job/small"]
try:
    s3.put_object("data", "other", BytesIO(), 0)
except S3Error as error:
    print(error.code)  # noqa: T201
