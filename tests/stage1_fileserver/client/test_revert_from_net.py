"""Without a retention rule, a revert gives the same file whether the safety net or only the history has the version."""

import pytest

from fileserver.client import Client
from tests.support.net import turn_off_net
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


@pytest.fixture(scope="module", params=["net", "history"])
def client(request):
    has_net = request.param == "net"
    with server_without_raft(history_bytes=0 if has_net else 1 << 20) as server, Client(server.servers) as own:
        if not has_net:
            turn_off_net(server.servers[0])
        yield own


def test_a_file_that_had_no_mode_stays_private(client):
    old = client.write("private", "old")
    client.write("private", "new")
    client.set_attributes("private", {"mode": "33152", "uid": "7", "colour": "red"})
    version = client.revert("private", old)
    info = client.info("private")
    assert (info.version, info.attributes) == (version, {"mode": "33152", "uid": "7"})
    assert client.read("private").content == b"old"


def test_an_earlier_mode_comes_back(client):
    client.write("shared", "old")
    old = client.set_attributes("shared", {"mode": "33188"})
    client.set_attributes("shared", {"mode": "33152"})
    client.revert("shared", old)
    assert client.info("shared").attributes == {"mode": "33188"}


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_file_keeps_its_ttl(client, is_deleted):
    name = f"report-{is_deleted}"
    old = client.write(name, "old", expires_in_seconds=9000)
    if is_deleted:
        client.delete(name)
    else:
        client.set_attributes(name, {"mode": "33152"})
    client.revert(name, old)
    assert 8000 < client.stat(name).expires_in_seconds <= 9000
