"""A connection of the gateway holds the range that it has located."""

import pytest

from fileserver.model.answers import Excerpt
from fileserver.model.files import File
from fileserver.model.queries import Locate, ReadRange
from fileserver.protocol.replies import encode_error
from fileserver.server.frontends.client_loop import STOPPING
from fileserver.server.frontends.located import LocatedRange
from tests.support.fake_backend import Client

LOCATED = LocatedRange(Locate(b"a", 10, 5, 7), Excerpt(File(7, 0, 20, b""), 0, b"12345"))


def test_any_part_of_the_range_can_be_read():
    parts = [LOCATED.part(ReadRange(b"a", start, length, 7)) for start, length in ((10, 5), (11, 2), (14, 1))]
    assert [each.content for each in parts] == [b"12345", b"23", b"5"]


@pytest.mark.parametrize(
    "query", [(b"b", 10, 5, 7), (b"a", 10, 5, 8), (b"a", 10, 5), (b"a", 9, 2, 7), (b"a", 11, 5, 7)]
)
def test_nothing_else_can_be_read(query):
    assert LOCATED.part(ReadRange(*query)) is None


@pytest.fixture
def client():
    client = Client()
    client.conversation.is_relayed = True
    assert client.asks(b"write a 5\r\n12345\r\n") == b"OK 1\r\n"
    client.asks(b"locate a 1 4 1\r\n")
    return client


def test_a_stopping_server_lets_the_download_finish(client):
    client.conversation.end_with(STOPPING)
    assert client.asks(b"range a 2 2 1\r\n") == b"CONTENTS 1 2 0 5\r\n34\r\n"
    assert client.asks(b"locate a 0 0 1\r\n") == b"OK\r\n" + encode_error(STOPPING)
    assert client.conversation.output.is_closed


def test_a_located_range_is_read_and_released_without_a_majority(client):
    client.sends(b"range a 2 2 1\r\nlocate a 0 0 1\r\nrange a 2 2 1\r\n")
    client.server.settle()
    assert client.takes() == b"CONTENTS 1 2 0 5\r\n34\r\nOK\r\n"
    assert client.backend.queries_waiting == 1
