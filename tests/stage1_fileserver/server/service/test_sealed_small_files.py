"""What the service does for small files that are leaving the memory, or have left it."""

from __future__ import annotations

import pytest

from fileserver.model.commands import ANY_VERSION, Seal, Write
from fileserver.model.errors import NotApplied, Reason
from fileserver.protocol.replies import RELEASED_SENTENCES
from fileserver.server.frontends.memcached.replies import with_value
from fileserver.server.service.queries.streams import DUMPS_MAX
from tests.support.fake_backend import Client

CONTENT = b"x" * 2000
SECOND_US = 1_000_000


def writes(count: int) -> bytes:
    return b"".join(b"write new/%d %d\r\n%b\r\n" % (number, len(CONTENT), CONTENT) for number in range(count))


@pytest.fixture
def client() -> Client:
    client = Client()
    client.asks(b"keep 1 0 0 kept/\r\n")
    for name in b"kept/sealed", b"plain/sealed":
        client.backend.apply(Write(name, CONTENT))
        client.backend.apply(Seal(name, ANY_VERSION))
    client.backend.apply(Write(b"kept/loose", CONTENT))
    return client


def pace(client: Client, *, seconds: int = 0, blobs: int = 0, is_active: bool = True) -> int:
    """Tell the pacer how many blobs there are by now, and return how many new files have been written."""
    client.backend.pacer.update(seconds * SECOND_US, blobs, 1, is_active=is_active)
    client.server.complete_all()
    return client.backend.store.count(b"new/")


@pytest.mark.parametrize("release", [{"blobs": 2}, {"seconds": 7}, {"is_active": False}], ids=str)
@pytest.mark.parametrize("request_", [writes(1), b"begin\r\n%bcommit\r\n" % writes(100)], ids=["write", "transaction"])
def test_small_files_wait_for_sealing_and_other_changes_pass(client: Client, request_: bytes, release: dict) -> None:
    pace(client)
    client.sends(request_)
    assert Client(client.server).asks(b"write lock 1 30\r\nx\r\n").startswith(b"OK")
    assert pace(client) == 0
    assert pace(client, **release) == request_.count(b"write")


def test_clients_write_fewer_small_files_than_are_sealed(client: Client) -> None:
    pace(client)
    for number in range(20):
        Client(client.server).sends(b"write new/%d %d\r\n%b\r\n" % (number, len(CONTENT), CONTENT))
    assert [pace(client, blobs=blobs) for blobs in (0, 10, 10, 30)] == [0, 5, 5, 15]


def test_a_write_that_waited_while_the_server_was_suspended_is_not_applied(client: Client) -> None:
    pace(client)
    client.sends(writes(1))
    client.backend.refused = NotApplied(Reason.SUSPENDED)
    assert pace(client, seconds=60) == 0
    assert client.takes_all().startswith(b"ERR_INTERNAL not applied")


@pytest.mark.parametrize(
    ("change", "is_refused"),
    [
        (b"delete kept/sealed", True),
        (b"delete-all kept/", True),
        (b"delete kept/loose", False),
        (b"delete plain/sealed", False),
        (b"purge * 0 kept/", False),
    ],
)
@pytest.mark.parametrize("refusal", [None, NotApplied(Reason.MEMORY_FULL)], ids=["writable", "full"])
def test_deletes_stop_before_their_kept_versions_take_the_last_memory(
    client: Client, change: bytes, is_refused: bool, refusal: NotApplied | None
) -> None:
    client.backend.apply(Write(b"kept/first", CONTENT), Seal(b"kept/first", ANY_VERSION))
    client.asks(b"delete kept/first\r\n")
    client.backend.refused = refusal
    client.backend.takes_kept_deletes = False
    reply = client.asks(change + b"\r\n")
    if is_refused:
        assert RELEASED_SENTENCES[Reason.KEPT_MEMORY_FULL].encode() in reply
        client.backend.takes_kept_deletes = True
        reply = client.asks(change + b"\r\n")
    assert reply.startswith(b"OK")


def test_writes_and_repeated_deletes_pass_while_deletes_are_stopped(client: Client) -> None:
    client.conversation.is_relayed = True  # Only a gateway can send idempotency keys.
    client.asks(b"act-as - 0\r\n")
    delete = b"keyed key a delete kept/sealed\r\n"
    assert client.asks(delete).startswith(b"OK")
    assert client.asks(writes(1).replace(b"new/0", b"kept/sealed")).startswith(b"OK")
    client.backend.apply(Seal(b"kept/sealed", ANY_VERSION))
    client.backend.takes_kept_deletes = False
    assert client.asks(delete).startswith(b"RECEIPT")
    assert client.asks(writes(1)).startswith(b"OK")


def test_a_dump_of_sealed_settings_does_not_wait_for_slow_dumps(client: Client) -> None:
    for number in range(40):
        client.backend.apply(Write(b"big/%d" % number, bytes(100_000)))
    for _ in range(DUMPS_MAX):
        Client(client.server).sends(b"dump\r\n")
    client.server.complete_all()
    client.sends(b"dump plain/\r\n")
    assert client.takes_all().endswith(CONTENT + b"\r\nEND\r\n")
    client.sends(b"dump\r\n")
    assert client.takes_all().startswith(b"ERR_BUSY")


def test_memcached_sends_a_cached_sealed_file_as_plain_bytes(client: Client) -> None:
    file = client.backend.store.lookup(b"plain/sealed")
    assert type(file.content) is tuple
    assert [*with_value(b"VALUE", file)] == [b"VALUE\r\n", CONTENT, b"\r\n"]
