"""Proposals that the log can't hold: they harm nobody but their own client."""

from __future__ import annotations

import pytest

from fileserver.model.access.users import Author
from fileserver.model.commands import DECLARATIONS, Touch
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Invalid, OutcomeUnknown, Reason
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.protocol.replies import encode_error
from tests.support.fake_backend import Client, Server

BUG = encode_error(OutcomeUnknown(Reason.BUG))


def test_a_command_that_needs_a_higher_cluster_version_is_refused_until_the_upgrade(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An old command stands in, because a release may add none."""
    monkeypatch.setitem(DECLARATIONS, Touch, DECLARATIONS[Touch]._replace(since=SUPPORTED_VERSION))
    client = Client(Server(cluster_version=SUPPORTED_VERSION - 1))
    refused = encode_error(Invalid(Reason.UPGRADING, (SUPPORTED_VERSION, SUPPORTED_VERSION - 1)))
    assert client.asks(b"write x 0\r\n\r\ntouch x 9\r\nwrite y 0\r\n\r\n") == b"OK 1\r\n" + refused + b"OK 2\r\n"
    assert client.asks(b"begin\r\ndelete y\r\ntouch x 9\r\ncommit\r\n").endswith(refused)
    client.asks(b"begin\r\ndelete y\r\ntouch x 9\r\n")
    assert client.asks(b"commit\r\n") == refused
    assert client.asks(b"touch x 9\r\n") == refused
    assert client.backend.store.version == 2
    client.backend.store.upgrade(SUPPORTED_VERSION)
    assert client.asks(b"touch x 9\r\n") == b"OK 1\r\n"


@pytest.fixture
def server() -> Server:
    return Server()


def unlucky_client(server: Server) -> Client:
    """Return a client whose name is too long for the log, as if a parser had let it through."""
    client = Client(server)
    client.conversation.author = Author(b"n" * 70_000)
    return client


def test_a_proposal_that_cannot_be_encoded_costs_only_its_connection(
    server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    clients = before, unlucky, after = Client(server), unlucky_client(server), Client(server)
    server.service.begin_pass()
    for number, client in enumerate(clients):
        client.conversation.receive(b"write %d 0\r\n\r\n" % number * 2)
    server.service.end_pass()
    assert len(server.backend.batches) == 1
    assert (before.takes_all(), after.takes_all()) == (b"OK 1\r\nOK 2\r\n", b"OK 3\r\nOK 4\r\n")
    assert unlucky.takes_all() == BUG
    assert [client.conversation.output.is_closed for client in clients] == [False, True, False]
    assert server.backend.store.lookup(b"1") is None
    assert "ValueError" in caplog.text


@pytest.mark.parametrize("size", [0, 3 * PIECE_BYTES])
def test_it_may_be_alone_in_its_batch_and_leaves_nothing_behind(server: Server, size: int) -> None:
    assert unlucky_client(server).asks(b"write x %d\r\n%b\r\n" % (size, bytes(size))) == BUG
    assert server.service.stagings.memory.used_bytes == 0
    assert server.backend.store.stagings.staged() == []
    assert Client(server).asks(b"write x 0\r\n\r\n") == b"OK 1\r\n"
