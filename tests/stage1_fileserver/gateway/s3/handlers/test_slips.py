"""Conditions that a proxy or an unset variable has changed."""

import pytest
from botocore.exceptions import ClientError

from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
OBJECT = {"Bucket": "slips", "Key": "a"}


def test_a_changed_condition_is_honoured_or_refused():
    with server_without_raft() as server, s3_client(server.address(port="s3").port, "anna", "secret") as s3:
        s3.create_bucket(Bucket="slips")
        marked = s3.put_object(**OBJECT, Body=b"1")["ETag"].removesuffix('"') + '-gzip"'
        with pytest.raises(ClientError, match="InvalidArgument"):
            s3.put_object(**OBJECT, Body=b"2", IfNoneMatch="")
        s3.put_object(**OBJECT, Body=b"3", IfMatch=marked)
        with pytest.raises(ClientError, match="PreconditionFailed"):
            s3.put_object(**OBJECT, Body=b"4", IfMatch=marked)
