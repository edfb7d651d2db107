"""Fixtures for a server that has one object and no users."""

import pytest

from fileserver.client import Client
from tests.support.without_raft import server_without_raft


@pytest.fixture(scope="module")
def server():
    with (
        pytest.MonkeyPatch.context() as patch,
        server_without_raft(http_hosts=["example.com", "S3.example.com"]) as running,
    ):
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield running


@pytest.fixture
def files(server):
    """The operator of a cluster without users, which has the file ``b/k`` and no other."""
    with Client(server.servers, auth=server.operator) as client:
        client.users.remove_all()
        for prefix in {each.path[0] for each in client.list()}:
            client.delete_all(f"{prefix}*")
        client.write("b/k", b"old")
        yield client
