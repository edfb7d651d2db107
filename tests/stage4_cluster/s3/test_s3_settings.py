"""Settings whose effect on S3 shows only after a restart, or with several servers."""

import json
from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from fileserver import testing
from fileserver.client import Client
from tests.support.s3.buckets import Bucket, error_of, s3_client


def test_a_copy_obeys_a_limit_that_was_lowered():
    with testing.cluster(max_file_bytes=2048) as running:
        with Client(running.servers) as files:
            files.write("old/large", bytes(1025))
            files.write("old/small", bytes(1024))
        config = running.directory / "cluster.json"
        config.write_text(json.dumps(json.loads(config.read_text()) | {"max_file_bytes": 1024}))
        running.restart()
        with closing(s3_client(running)) as client:
            old = Bucket(client, "old")
            assert error_of(old.copy_object, Key="copy", CopySource="old/large") == "EntityTooLarge"
            old.copy_object(Key="fits", CopySource="old/small")
            old.copy_object(Key="large", CopySource="old/large", MetadataDirective="REPLACE")  # Nothing grows.
            assert old.keys() == ["fits", "large", "small"]


def test_a_server_that_does_not_forward_redirects_to_the_leader():
    with testing.cluster(2, forward=False, election_timeout_ms=[2500, 3000]) as cluster:
        follower, leader = sorted((1, 2), key=cluster.leader().__eq__)
        with closing(s3_client(cluster, server_id=follower)) as s3, pytest.raises(ClientError) as refusal:
            s3.get_object(Bucket="bucket", Key="a b")
        assert refusal.value.response["Error"]["Code"] == "TemporaryRedirect"
        headers = refusal.value.response["ResponseMetadata"]["HTTPHeaders"]
        assert headers["location"] == f"http://{cluster.address(leader, 's3')}/bucket/a%20b"
