"""Large requests take a bounded amount of a server's memory, and get one complete reply."""

from __future__ import annotations

from contextlib import ExitStack

from fileserver.client import Client
from tests.stage4_cluster.memcached.text_client import memcached_port, set_request, started, text_client
from tests.support.clusters import MakeCluster, noise

MIB = 1 << 20


def test_unread_replies_take_little_memory(make_cluster: MakeCluster) -> None:
    cluster = started(make_cluster)
    with ExitStack() as stack:
        first, *clients = (stack.enter_context(text_client(memcached_port(cluster))) for _ in range(21))
        first.ask(set_request(b"k", bytes(64 * MIB), b" noreply") + b"get none\r\n")
        before = cluster.memory_bytes(1)
        for client, command in zip(clients, [b"get", b"gat 0"] * 10, strict=True):
            client.socket.sendall(command + b" k" * 1000 + b"\r\n")
            assert client.replies.readline() == b"VALUE k 0 %d\r\n" % (64 * MIB)
        assert cluster.memory_bytes(1) - before < 40 * MIB  # A list of each reply's pieces would take 80 MiB in all.


def test_long_replies_arrive_whole_and_in_order(make_cluster: MakeCluster) -> None:
    values = {b"a": noise(1, 300_000), b"b": b"small", b"c": noise(2, 2000)}
    keys = b"a b none c " * 20
    expected = b"".join(b"VALUE %b 0 %d\r\n%b\r\n" % (key, len(value), value) for key, value in values.items()) * 20
    with text_client(memcached_port(started(make_cluster))) as client:
        client.ask(b"".join(set_request(key, value) for key, value in values.items()))
        said = b"get %b\r\ngat 0 %b\r\ndelete a\r\nget a\r\n" % (keys, keys)
        assert client.ask(said) == (expected + b"END\r\n") * 2 + b"DELETED\r\nEND\r\n"


def test_permissions_and_limits_apply_to_long_lines(make_cluster: MakeCluster) -> None:
    cluster = started(make_cluster)
    with Client(f"127.0.0.1:{cluster.port(1)}") as anyone:
        token = anyone.users.add("root", admin=[""])
    with Client(f"127.0.0.1:{cluster.port(1)}", auth=("root", token)) as admin:
        admin.users.change("anyone", read=["open*"])
        with text_client(memcached_port(cluster)) as client:
            replies = client.ask(b"get secret" + b" open" * 2500 + b"\r\n").splitlines()
            assert [reply.split()[0] for reply in replies] == [b"CLIENT_ERROR"]
        admin.users.change("anyone", requests_per_second=1)
        with text_client(memcached_port(cluster)) as client:
            assert client.ask(b"get" + b" open" * 5000 + b"\r\n") == b"END\r\n"
        admin.users.remove("anyone")
    with text_client(memcached_port(cluster)) as client:
        client.socket.sendall(b"get" + b" key" * 50_000)
        assert client.replies.read().startswith(b"CLIENT_ERROR sign in first: set any key")
