"""`read_all` returns one instant, survives a lost connection, and has limits."""

import random
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import PurePosixPath

import pytest
import trio

from fileserver.client import AsyncClient, BadRequestError, Client, NamedFile
from fileserver.client.core.pipelining import CONNECTIONS
from fileserver.client.streaming import read_all
from fileserver.server.service.queries.streams import DUMPS_MAX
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


def test_random_paths_are_sorted_as_in_a_listing(client):
    rng = random.Random(0)
    with client.transaction() as changes:
        for _ in range(30):
            changes.write(PurePosixPath("".join(rng.choices([" ", "!", "%20", "a", "\xa0"], k=3))), "")
    assert [file.name for file in client.read_all("")] == [file.name for file in client.list()]


def test_it_waits_for_other_dumps_within_a_short_timeout(server):
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        relay = stack.enter_context(closing(Relay(server.address())))
        client = stack.enter_context(Client(relay.address, timeout_seconds=9))
        client.write("f/0", bytes(1 << 20))
        stack.callback(client.delete_all, "f/")
        for number in range(1, 40):
            client.copy("f/0", f"f/{number}")
        with ExitStack() as stalled:
            for _ in range(DUMPS_MAX):
                reader = stalled.enter_context(socket.create_connection(("127.0.0.1", server.address().port)))
                reader.sendall(b"dump\n")
                reader.recv(1)
            reading = pool.submit(client.read_all, "f/0")
            while relay.sent.count(b"dump") < 2 and not reading.done():
                time.sleep(0.01)
        assert len(reading.result()) == 1


async def test_many_tasks_share_a_few_connections(server):
    unused = iter([server.address()] * 100)
    with closing(Relay(unused)) as relay:
        async with AsyncClient(relay.address) as client, trio.open_nursery() as tasks:
            for _ in range(50):
                tasks.start_soon(client.read_all, "f/")
        assert relay.sent.count(b"dump") == 50
        assert 100 - len([*unused]) <= CONNECTIONS
