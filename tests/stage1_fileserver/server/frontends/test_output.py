"""Replies whose content is on disk come in order, and no faster than the client reads."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest

from fileserver.model.commands import Append, Write
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BLOCK_BYTES
from fileserver.model.content.contents import as_content, extents_of
from fileserver.server.frontends.line import LineConversation
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from tests.support.fake_backend import Client

pytestmark = pytest.mark.covered

DATA = Random(0).randbytes(BLOB_BYTES_MAX + 3 * BLOCK_BYTES)
CONTENTS = b"CONTENTS 2 %d 0\r\n%b\r\n" % (len(DATA), DATA)


class DiskClient(Client):
    """A client of a server that has the file `large` only on disk, except for its last bytes."""

    def __init__(self, protocol=LineConversation) -> None:
        super().__init__(protocol=protocol)
        self.backend.apply(Write(b"large", as_content(DATA[:-5])), Append(b"large", DATA[-5:], 1 << 30))
        self.disk = {}
        for extent in extents_of(self.backend.store.lookup(b"large").content):
            self.disk[extent.blob.id], extent.blob.blocks = extent.blob.blocks, {}

    def loads(self) -> int:
        """Complete what the server has asked of its disk, and return the size of that."""
        loads, self.backend.loads = self.backend.loads, []
        for extent, done in loads:
            done(extent.from_blocks(self.disk[extent.blob.id]))
        return sum(len(extent) for extent, _ in loads)

    def reads(self, requests: bytes) -> bytes:
        replies = self.asks(requests)
        while self.loads():
            replies += self.takes_all()
        return replies


def test_later_replies_wait_their_turn() -> None:
    client = DiskClient()
    assert client.reads(b"read large\r\nwrite x 0\r\n\r\nread large\r\n") == CONTENTS + b"OK 3\r\n" + CONTENTS
    assert client.conversation.is_idle


def test_a_range_loads_only_itself() -> None:
    client = DiskClient()
    assert client.asks(b"range large 200000 3\r\nstat x\r\n") == b""
    assert not client.conversation.is_idle
    assert client.loads() == 3
    assert client.takes().endswith(b"\r\n%b\r\nERR_FILE_NOT_FOUND\r\n" % DATA[200_000:200_003])


def test_little_is_loaded_for_a_client_that_does_not_read() -> None:
    client = DiskClient()
    client.asks(b"read large\r\n")
    assert 0 < sum(client.loads() for _ in range(9)) <= 2 * OUTPUT_BYTES_MAX


def test_content_on_disk_takes_nothing_from_the_budget() -> None:
    first = DiskClient()
    clients = [Client(first.server) for _ in range(300)]
    for client in clients:
        client.sends(b"read large\r\n")
        first.server.complete_all()
        first.loads()
        client.conversation.output.sent(0)
    first.service.tick()
    first.service.tick()
    assert not any(client.conversation.output.is_lost for client in clients)


def test_a_client_that_has_stopped_sending_gets_everything() -> None:
    client = DiskClient()
    client.sends(b"range large 0 3\r\nquit\r\n")
    client.server.complete_all()
    assert client.conversation.output.is_closed
    client.loads()
    assert client.takes().endswith(DATA[:3] + b"\r\nOK\r\n")


def test_memcached_and_dumps() -> None:
    client = DiskClient(partial(MemcachedConversation, allow_flush=False))
    value = b"VALUE large 0 %d\r\n%b\r\n" % (len(DATA), DATA)
    assert client.reads(b"get large large\r\n") == 2 * value + b"END\r\n"
    assert DiskClient().reads(b"dump\r\n").endswith(DATA + b"\r\nEND\r\n")


def test_content_that_nobody_has_is_an_error() -> None:
    client = DiskClient()
    assert client.asks(b"stat x\r\nread large\r\nstat x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    client.backend.loads.pop()[1](None)
    reply = client.takes()
    assert reply.startswith(b"ERR_INTERNAL not applied: the content is damaged")
    assert (reply.count(b"\n"), client.conversation.output.is_closed, client.conversation.output.unsent_bytes) == (
        1,
        True,
        0,
    )


def test_a_failure_in_the_middle_adds_nothing_to_the_content() -> None:
    client = DiskClient()
    client.asks(b"read large\r\n")
    client.loads()
    received = client.takes()
    client.backend.loads.pop()[1](None)
    assert CONTENTS[:-9].startswith(received + client.takes_all())
    assert (client.conversation.output.is_closed, client.conversation.output.unsent_bytes) == (True, 0)


def test_a_lost_connection_loads_no_more() -> None:
    client = DiskClient()
    client.asks(b"read large\r\n")
    client.conversation.lose()
    client.loads()
    client.conversation.output.lose()  # Closing a connection that is lost does so again.
    assert (client.backend.loads, client.takes(), client.conversation.output.unsent_bytes) == ([], b"", 0)


def test_a_reply_that_the_socket_takes_in_part_goes_on_where_it_stopped() -> None:
    client = Client()
    output = client.conversation.output
    client.conversation.receive(b"help\r\n")
    reply = b"".join(output.buffers)
    output.sent(3)
    assert b"".join(output.buffers) == reply[3:] != b""
