"""A blocking client of memcached's text protocol that returns replies as they are."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from fileserver.client import Client
from tests.support.clusters import MakeCluster, ProcessCluster
from tests.support.line_client import ANSWER_SECONDS


class TextClient:
    """One connection."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self.replies = connection.makefile("rb")

    def ask(self, requests: bytes) -> bytes:
        """Return the replies to these requests. An `mn` after them shows where the replies end."""
        self.socket.sendall(requests + b"mn\r\n")
        return b"".join(iter(self._line, b"MN\r\n"))

    def _line(self) -> bytes:
        line = self.replies.readline()
        assert line, "the server has closed the connection"
        return line


def memcached_port(cluster: ProcessCluster, server_id: int = 1) -> int:
    return cluster.port(server_id) + 200


@contextmanager
def text_client(port: int) -> Iterator[TextClient]:
    with socket.create_connection(("127.0.0.1", port), ANSWER_SECONDS) as connection:
        client = TextClient(connection)
        with client.replies:
            yield client


def started(make_cluster: MakeCluster, nodes: int = 1, **settings: object) -> ProcessCluster:
    cluster = make_cluster(nodes, **settings)
    trio.run(cluster.start)
    return cluster


def operator_token(cluster: ProcessCluster, server_id: int = 1) -> bytes:
    return (cluster.place(server_id) / "operator-token").read_bytes().strip()


def operator(cluster: ProcessCluster, server_id: int = 1) -> Client:
    auth = "operator", operator_token(cluster, server_id).decode()
    return Client(f"127.0.0.1:{cluster.port(server_id)}", auth=auth)


def set_request(key: bytes, value: bytes, options: bytes = b"") -> bytes:
    return b"set %b 0 0 %d%b\r\n%b\r\n" % (key, len(value), options, value)


def get_reply(key: bytes, value: bytes) -> bytes:
    return b"VALUE %b 0 %d\r\n%b\r\nEND\r\n" % (key, len(value), value)
