"""Transactions stream file objects."""

import gzip
import random
import tracemalloc
from contextlib import closing, suppress
from io import BytesIO, StringIO
from types import SimpleNamespace

import pytest
import trio

from fileserver.client import AsyncClient, BadRequestError, Client, LockLostError, VersionError
from tests.support.protocol.refusals import has_code
from tests.support.relay import Relay
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def server():
    with server_without_raft(max_file_bytes=40 << 20) as server:
        yield server


@pytest.fixture
def client(server, make_client):
    with make_client(server.servers) as client:
        yield client
        for file in client.list():
            client.delete(file.name)


@pytest.fixture
def large(tmp_path):
    path = tmp_path / "large"
    path.write_bytes(random.Random(0).randbytes(9 << 20))
    return path


@pytest.mark.parametrize("size", [0, 10, 1 << 20, 9 << 20])
def test_files_mix_with_other_changes_and_can_be_closed_early(client, tmp_path, size):
    data = random.Random(size).randbytes(size)
    (tmp_path / "source").write_bytes(data)
    with client.transaction() as changes, (tmp_path / "source").open("rb") as file, BytesIO(data) as buffer:
        changes.check("a", 0)
        changes.write("a", file, attributes={"kind": "test"})
        changes.increment("count")
        file.seek(size // 2)
        changes.cas("b", 0, file)
        changes.append("b", buffer)
        changes.write("c", "plain")
        changes.rename("c", "d")
    contents = {file.path: file.content for file in client.read_all("")}
    assert contents == {"a": data, "b": data[size // 2 :] + data, "count": b"1", "d": b"plain"}
    assert client.info("a").attributes == {"kind": "test"}


def test_pipes_and_compressed_files_survive_a_lost_connection(server, client, make_client, large):
    data = large.read_bytes()
    large.write_bytes(gzip.compress(data, 0))
    with closing(Relay(server.address())) as relay, make_client(relay.address) as distant, gzip.open(large) as file:
        relay.cut(3 << 20)
        with distant.transaction() as changes:
            changes.append("a", SimpleNamespace(read=BytesIO(data).read))
            changes.append("a", file)
    assert client.read("a").content == data + data


def test_a_lost_reply_does_not_repeat_the_transaction(server, client):
    class ForgetfulRelay(Relay):
        def __setattr__(self, name, value):
            if name == "received_bytes" and self.sent.endswith(b"commit\r\n") and self.sent.count(b"commit") == 1:
                self.cut(0)
            super().__setattr__(name, value)

    with closing(ForgetfulRelay(server.address())) as relay, Client(relay.address) as distant:
        with distant.transaction() as changes:
            changes.append("a", BytesIO(bytes(2 << 20)))
        assert relay.sent.count(b"commit") >= 2
    assert client.stat("a").size_bytes == 2 << 20


def test_a_failed_condition_or_a_changed_file_stores_nothing(client, large):
    def commit(meanwhile):
        with client.transaction() as changes, large.open("rb") as file:
            changes.write("a", file)
            meanwhile(changes)

    with pytest.raises(VersionError):
        commit(lambda changes: changes.check("a", 0))
    with pytest.raises(TypeError, match="'rb'"):
        commit(lambda changes: changes.write("b", StringIO("text")))
    with pytest.raises(BadRequestError, check=has_code("transaction_too_large")):
        commit(lambda changes: changes.write("endless", SimpleNamespace(read=bytes)))
    with pytest.raises(OSError, match="changed"):
        commit(lambda _: large.write_text("new"))
    assert client.list() == ()


def test_a_fenced_upload_needs_its_lock_and_little_memory(server, large):
    def commit(held):
        with client.transaction(lock=held) as changes:
            for name in "abcd":
                with large.open("rb") as file:
                    changes.write(f"fenced/{name}", file)

    with Client(server.servers) as client, suppress(LockLostError), client.lock("lock", lease_seconds=600) as held:
        tracemalloc.start()
        try:
            commit(held)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak_bytes < 8 << 20
        assert client.delete_all("fenced/") == 4
        client.delete("lock", held.version)
        with pytest.raises(LockLostError):
            commit(held)
    with client:
        assert client.list() == ()


async def test_an_async_file_must_stay_open(server, large):
    async with AsyncClient(server.servers) as client:
        with pytest.raises(ValueError, match="closed before the commit"):
            async with client.transaction() as changes, await trio.open_file(large, "rb") as file:
                changes.write("a", file)
        async with await trio.open_file(large, "rb") as file, client.transaction() as changes:
            changes.cas("a", 0, file)
        assert (await client.read("a")).content == large.read_bytes()
        await client.delete("a")
