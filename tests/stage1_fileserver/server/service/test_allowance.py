"""On full disks, the changes that enlarge the store without adding content share one allowance."""

from __future__ import annotations

import pytest

from fileserver.model.errors import NotApplied, Reason
from fileserver.protocol.replies import RELEASED_SENTENCES
from fileserver.server.service.new_clients import BURST
from tests.support.fake_backend import OPERATOR_TOKEN, Client

REFUSAL = b"ERR_INTERNAL not applied: " + RELEASED_SENTENCES[Reason.ALLOWANCE_USED_UP].encode() + b"\r\n"


@pytest.fixture
def client() -> Client:
    client = Client()
    client.conversation.is_relayed = True  # Only a gateway can send idempotency keys.
    assert client.asks(b"act-as - 0\r\n") == b"OK\r\n"
    client.asks(b"keep 1 0 0 kept/\r\n")
    for name in (b"plain/a", b"plain/b", b"session", *(b"kept/%d" % number for number in range(10))):
        assert client.asks(b"write %b 1000\r\n%b\r\n" % (name, bytes(1000))).startswith(b"OK")
    client.asks(b"once holder 1 touch session 60\r\n")
    client.asks(b"keyed old-key a touch session 60\r\n")
    client.backend.refused = NotApplied(Reason.DISK_FULL)
    client.backend.allowance_bytes = 0
    return client


@pytest.mark.parametrize(
    "change",
    [b"delete kept/1", b"delete-all kept/", b"delete-all k", b"once new 1 delete kept/1", b"keyed k a touch session 9"],
)
def test_growth_is_refused_until_there_is_room_again(client: Client, change: bytes) -> None:
    assert client.asks(change + b"\r\n") == REFUSAL
    assert client.backend.store.files == 13
    client.backend.allowance_bytes = 100_000
    assert client.asks(change + b"\r\n").startswith((b"OK", b"RECEIPT"))


@pytest.mark.parametrize(
    "change",
    [
        b"delete plain/a",
        b"once new 1 delete plain/a",
        b"keyed k a delete plain/a",
        b"once new 1 delete-all plain/",
        b"once holder 2 touch session 60",
        b"once new 1 touch session 60",
        b"keyed old-key b touch session 60",
        b"once new 1 purge * 1 kept/",
        b"once new 1 keep 1 0 0 other/",
    ],
)
def test_the_way_out_needs_no_allowance(client: Client, change: bytes) -> None:
    assert client.asks(change + b"\r\n").startswith((b"OK", b"RECEIPT"))


def test_a_delete_has_to_fit_into_what_is_left(client: Client) -> None:
    client.backend.allowance_bytes = 5000
    assert client.asks(b"delete-all kept/\r\n") == REFUSAL
    deletes = b"".join(b"delete kept/%d\r\n" % number for number in range(10))
    assert client.asks(b"begin\r\n%bcommit\r\n" % deletes).endswith(REFUSAL)
    assert client.asks(b"delete kept/0\r\n") == b"OK\r\n"


def test_a_folder_has_to_fit_even_before_the_disk_counts_as_full(client: Client) -> None:
    client.backend.refused = None
    client.backend.allowance_bytes = 5000
    assert client.asks(b"delete-all kept/\r\n") == REFUSAL
    assert client.asks(b"delete-all plain/\r\n") == b"OK 2\r\n"


@pytest.mark.parametrize("change", [b"delete kept/1", b"delete-all kept/"])
def test_a_refusal_reveals_nothing_to_a_user_who_may_not_delete(client: Client, change: bytes) -> None:
    operator = Client(client.server)
    operator.asks(b"auth operator %b\r\n" % OPERATOR_TOKEN)
    operator.asks(b"add-user root 6\r\nadmin \r\n")
    assert operator.asks(b"change-user anyone 12\r\nwrite plain/\r\n").startswith(b"OK")
    assert Client(client.server).asks(change + b"\r\n").startswith(b"ERR_DENIED")


def test_files_can_be_deleted_once_their_rule_has_ended(client: Client) -> None:
    assert client.asks(b"keep 0 0 0 kept/\r\n").startswith(b"OK")
    assert client.asks(b"delete-all kept/\r\n") == b"OK 10\r\n"


def test_a_lock_under_a_rule_can_be_released(client: Client) -> None:
    refusal, client.backend.refused = client.backend.refused, None
    attributes = b'{"quintet-lock": "1"}'
    client.asks(b"attributes %d\r\n%b\r\nwrite kept/lock 0 60\r\n\r\n" % (len(attributes), attributes))
    client.backend.refused = refusal
    version = client.backend.store.lookup(b"kept/lock").version
    assert client.asks(b"delete kept/lock %d\r\n" % version) == b"OK\r\n"


def test_a_flood_of_new_clients_is_refused_but_keeps_nobody_from_cleaning_up(client: Client) -> None:
    for first in range(0, 2 * BURST, 100):
        client.streams(b"".join(b"once %060d 1 delete missing\r\n" % each for each in range(first, first + 100)))
        replies = client.takes_all()
    assert replies == REFUSAL * 100
    assert len(client.backend.store.clients) == BURST + 2
    for change in (b"holder 2 touch session 60", b"cleaner 1 delete plain/a", b"admin 1 purge * 1 kept/"):
        assert client.asks(b"once %b\r\n" % change).startswith(b"OK")
