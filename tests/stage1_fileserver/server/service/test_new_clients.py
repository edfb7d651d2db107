"""Deletions are accepted while memory is short, but their request numbers mustn't use up the rest."""

from __future__ import annotations

from fileserver.model.errors import NotApplied, Reason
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
