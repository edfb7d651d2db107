"""Reads against the store, and files that are about to expire."""

from __future__ import annotations

import json

import pytest

from fileserver.model.commands import Write
from fileserver.model.errors import NotApplied, Reason
from fileserver.protocol.replies import encode_error
from fileserver.server.service.batches import Barrier
from tests.support.fake_backend import SECOND_US, Client, Server

NO_LEADER = NotApplied(Reason.OTHER, ("no leader",))


@pytest.fixture
def client() -> Client:
    return Client()


def test_remaining_time_follows_the_extrapolated_clock(client: Client) -> None:
    client.backend.apply(Write(b"x", b"abc", 10))
    client.backend.now_us = 3 * SECOND_US + 1
    client.sends(b"read x\r\nstat x\r\n")
    assert client.takes_all() == b"CONTENTS 1 3 7\r\nabc\r\nSTAT 1 3 7\r\n"


def test_a_due_file_is_gone_only_once_the_store_says_so(client: Client) -> None:
    client.backend.apply(Write(b"x", b"abc", 10))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"read x\r\nstat x\r\nread y\r\n")
    assert client.takes_all() == b""
    assert [deadline_us for deadline_us, _ in client.backend.waiting] == [10 * SECOND_US]
    client.backend.tick()
    assert client.takes_all() == b"ERR_FILE_NOT_FOUND\r\n" * 3


def test_a_due_file_may_be_written_again_in_the_meantime(client: Client) -> None:
    client.backend.apply(Write(b"x", b"abc", 10))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"read x\r\n")
    client.backend.complete_reads()
    client.backend.apply(Write(b"x", b"new"))
    client.backend.tick()
    assert client.takes() == b"CONTENTS 2 3 0\r\nnew\r\n"


def test_waiting_for_the_clock_may_fail(client: Client) -> None:
    """The reads behind it fail too, since each of them might wait as long."""
    client.backend.apply(Write(b"x", b"abc", 10))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"read x\r\nread y\r\nlist\r\n")
    assert client.takes_all() == b""
    client.backend.tick(NO_LEADER)
    assert client.takes_all() == encode_error(NO_LEADER) * 3
    assert client.asks(b"read y\r\nlist\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    client.backend.tick(NO_LEADER)
    assert client.takes_all() == encode_error(NO_LEADER)


def test_status_is_json(client: Client) -> None:
    client.sends(b"status\r\n")
    head, text, _ = client.takes_all().split(b"\r\n")
    assert head == b"STATUS %d" % len(text)
    assert json.loads(text) == client.backend.status()


def test_all_who_ask_for_the_status_at_once_get_the_same() -> None:
    server = Server()
    clients = [Client(server) for _ in range(10)]
    server.service.begin_pass()
    for client in clients:
        client.conversation.receive(b"status\r\n")
    server.service.end_pass()
    (batch,) = server.backend.reads
    assert batch.barrier is Barrier.STATUS
    batch.ready()
    assert [client.takes() for client in clients] == [b'STATUS 9\r\n{"id": 1}\r\n'] * 10
    assert server.backend.status_calls == 1
