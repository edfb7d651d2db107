"""`read_all` returns one instant, survives a lost connection, and has limits."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from fileserver.client import BadRequestError, NamedFile
from fileserver.client.streaming import read_all
from tests.support.relay import Relay
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as server:
        yield server


@pytest.fixture
def client(server, make_client):
    with make_client(server.servers) as client:
        yield client
        for file in client.list():
            client.delete(file.name)


@pytest.mark.parametrize("cut_bytes", [100_000, 2_000_000])
def test_a_lost_connection_neither_drops_nor_repeats_files(client, server, make_client, cut_bytes):
    contents = {b"f/a%20b": b"small", b"f/empty": b"", b"f/large": b"123" * 1_000_000, b"f/z": b"last"}
    expected = [NamedFile(name, client.write(name, data), len(data), 0, data) for name, data in contents.items()]
    client.write("other", "")
    with closing(Relay(server.address())) as relay, make_client(relay.address) as distant:
        relay.cut(cut_bytes)
        assert distant.read_all("f/") == expected
        assert relay.sent.count(b"dump") == 2
        assert distant.read_all("missing/") == []


def test_transactions_are_never_seen_in_part(client):
    def move():
        with client.transaction() as changes:
            changes.increment("f/a", -1)
            changes.increment("f/b")
        return sum(int(file.text) for file in client.read_all("f/"))

    with ThreadPoolExecutor(8) as pool:
        totals = [pool.submit(move) for _ in range(50)]
    assert {total.result() for total in totals} == {0}


@pytest.mark.parametrize(("limit", "value"), [("FILES_MAX", 1), ("BYTES_MAX", 2 << 20)])
def test_too_much_is_refused(client, monkeypatch, limit, value):
    monkeypatch.setattr(read_all, limit, value)
    client.write("f/a", "1")
    client.write("f/b", bytes(2 << 20))
    with pytest.raises(BadRequestError, match=r"at most .* dump"):
        client.read_all("f/")
    assert len(client.read_all("f/b")) == 1
