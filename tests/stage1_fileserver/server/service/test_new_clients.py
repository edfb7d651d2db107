"""Deletions are accepted while memory or disk space is short, but their request numbers mustn't use up the rest."""

from __future__ import annotations

from fileserver.model.errors import NotApplied, Reason
from fileserver.server.backend.snapshot_sizes import NEW_CLIENTS_BYTES
from fileserver.server.service.new_clients import BURST, PER_SECOND
from tests.support.fake_backend import OPERATOR_TOKEN, Client


def test_deletions_of_new_clients_are_slowed_down_while_memory_is_short() -> None:
    client = Client()
    store, admin = client.backend.store, Client(client.server)

    def flood(prefix: bytes, count: int) -> list[bytes]:
        client.streams(b"".join(b"once %b%d 1 delete missing\r\n" % (prefix, each) for each in range(count)))
        return [line.split()[0] for line in client.takes_all().splitlines()]

    client.backend.refused = NotApplied(Reason.MEMORY_FULL)
    assert flood(b"a", BURST + 50) == [b"ERR_FILE_NOT_FOUND"] * BURST + [b"ERR_BUSY"] * 50
    client.service.tick()
    flood(b"b", 50)
    assert len(store.clients) == BURST + PER_SECOND
    assert client.asks(b"once a0 2 delete missing\r\ndelete missing\r\n") == b"ERR_FILE_NOT_FOUND\r\n" * 2
    assert admin.asks(b"auth operator %b\r\nonce c 1 delete missing\r\n" % OPERATOR_TOKEN).endswith(b"NOT_FOUND\r\n")
    client.backend.refused = None
    assert flood(b"d", 50) == [b"ERR_FILE_NOT_FOUND"] * 50


def test_new_clients_are_rationed_once_they_have_used_their_share_of_a_full_disk() -> None:
    client = Client()
    client.asks(b"write a 1\r\nx\r\nwrite lock 1\r\nx\r\nonce holder 1 touch lock 60\r\n")
    client.backend.refused = NotApplied(Reason.DISK_FULL)
    for first in range(0, 2000, 100):
        client.streams(b"".join(b"once %060d 1 delete a 99\r\n" % each for each in range(first, first + 100)))
        replies = client.takes_all().splitlines()
    assert {line.split()[0] for line in replies} == {b"ERR_BUSY"}
    assert NEW_CLIENTS_BYTES < client.backend.store.clients.size_bytes < NEW_CLIENTS_BYTES + 20_000
    for request in (b"holder 2 touch lock 60", b"cleaner 1 delete a", b"admin 1 keep 1 0 0 kept/"):
        assert client.asks(b"once %b\r\n" % request).startswith(b"OK")
    assert client.asks(b"once late 1 touch lock 60\r\n").startswith(b"ERR_BUSY")
    for _ in range(4):
        client.service.tick()
    assert client.asks(b"once late 1 touch lock 60\r\n").startswith(b"OK")
