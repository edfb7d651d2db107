"""The changes of clients that may write nothing are denied after a read barrier, and never reach the log."""

from __future__ import annotations

from random import Random

import pytest

from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import OutcomeUnknown, Reason
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.service import screening, service
from fileserver.store.tables.clients import REMEMBERED_US
from tests.support.fake_backend import Client
from tests.support.protocol.samples import FILE_CHANGES, FOR_MOUNTS, REQUESTS, WITH_RULES, WITH_UPLOAD
from tests.support.protocol.sessions import DENIED, OK, SIGN_IN_FIRST, ask, signed_in, user
from tests.support.protocol.sessions import events as events  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import root as root  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.covered

LARGE = bytes(3 * PIECE_BYTES)
SMALL_WRITE = b"write conf/a 1\r\ny\r\n"
LARGE_WRITE = b"write conf/a %d\r\n%b\r\n" % (len(LARGE), LARGE)
LONG_TRANSACTION = b"begin\r\n%bcommit\r\n" % (b"write conf/a 50000\r\n%b\r\n" % bytes(50_000) * 8)
CHANGES = {
    "small": SMALL_WRITE,
    "pipelined": SMALL_WRITE * 3,
    "large": LARGE_WRITE,
    "transaction": b"begin\r\ncheck conf/a 2\r\n%bcommit\r\n" % SMALL_WRITE,
    "large transaction": b"begin\r\n%bcommit\r\n" % LARGE_WRITE,
    "long transaction": LONG_TRANSACTION,
    "continued": b"begin\r\n%b%bcommit\r\n" % (SMALL_WRITE, b"more 50000\r\n%b\r\n" % bytes(50_000) * 8),
}


@pytest.fixture
def reader(root: Client) -> Client:
    assert ask(root, user(b"add-user", b"reader", b"read conf/")) == OK
    return signed_in(root.server, b"reader")


@pytest.fixture(params=["stranger", "reader"])
def sender(request: pytest.FixtureRequest, reader: Client) -> Client:
    return reader if request.param == "reader" else Client(reader.server)


def send_without_log(client: Client, data: bytes) -> bytes:
    """Send data as a socket does, and return the replies. Nothing may be proposed, and little may be held."""
    backend = client.backend
    for start in range(0, len(data), 50_000):
        client.sends(data[start : start + 50_000])
        client.server.settle()
        while backend.reads:
            assert client.conversation.input_bytes < PIECE_BYTES + 51_000
            backend.complete_reads()
            client.server.settle()
        assert client.conversation.input_bytes < PIECE_BYTES + 51_000
        assert not backend.batches
        assert not backend.bulk
    return client.takes()


def allow(client: Client, name: bytes, *, exists: bool) -> None:
    """Let a user write what begins with ``conf/``."""
    admin = signed_in(client.server, b"root")
    assert ask(admin, b"%b %b 11\r\nwrite conf/\r\n" % (b"change-user" if exists else b"add-user", name)) == OK


def change_reader(level: bytes) -> bytes:
    """Return the request that replaces the reader's permission."""
    settings = b"%b conf/" % level
    return b"change-user reader %d\r\n%b\r\n" % (len(settings), settings)


@pytest.mark.parametrize("change", CHANGES)
def test_changes_are_denied_without_the_log(sender: Client, change: str) -> None:
    assert send_without_log(sender, CHANGES[change]).splitlines()[-1].startswith(b"ERR_DENIED")


@pytest.mark.parametrize("change", CHANGES)
def test_a_reader_keeps_its_connection(reader: Client, change: str, events: list) -> None:
    replies = send_without_log(reader, CHANGES[change] + b"read conf/a\r\n")
    assert replies.endswith(b"CONTENTS 2 1 0\r\nx\r\n")
    assert replies.count(b"ERR") == (3 if change == "pipelined" else 1)
    event, details = events[-1]
    assert (event, details["user"], details["name"]) == ("denied", "reader", "conf/a")


def test_large_content_is_denied_before_it_arrives(reader: Client) -> None:
    line = b"write conf/a 1000000\r\n"
    assert send_without_log(reader, line) == DENIED
    assert send_without_log(Client(reader.server), line) == SIGN_IN_FIRST


@pytest.mark.parametrize("size", [1, len(LARGE)])
@pytest.mark.parametrize("line", [b"set conf/a 0 0 %d", b"append conf/a 0 0 %d", b"ms conf/a %d"])
def test_memcached_changes_are_denied_without_the_log(reader: Client, line: bytes, size: int) -> None:
    client = Client(reader.server, MemcachedConversation)
    assert client.asks(b"set x 0 0 22\r\nreader token-of-reader\r\n") == b"STORED\r\n"
    replies = send_without_log(client, b"%b\r\n%b\r\nget conf/a\r\n" % (line % size, bytes(size)))
    denial, _, rest = replies.partition(b"\r\n")
    assert b"permission" in denial
    assert rest == b"VALUE conf/a 0 1\r\nx\r\nEND\r\n"


@pytest.mark.parametrize("change", CHANGES)
def test_a_permission_that_this_server_has_yet_to_apply_counts(sender: Client, change: str) -> None:
    data = CHANGES[change]
    sent = 0
    while not sender.backend.reads:
        sender.sends(data[sent : sent + 50_000])
        sender.server.settle()
        sent += 50_000
    held, sender.backend.reads = sender.backend.reads, []
    allow(sender, b"anyone", exists=False)
    sender.backend.reads = held
    sender.streams(data[sent:])
    replies = sender.takes_all()
    assert b"ERR" not in replies
    sizes = {"large": len(LARGE), "large transaction": len(LARGE), "long transaction": 50_000, "continued": 400_001}
    file = sender.backend.store.lookup(b"conf/a")
    assert file.version > 2
    assert file.size == sizes.get(change, 1)


@pytest.mark.parametrize("data", [SMALL_WRITE, LARGE_WRITE[:100]], ids=["small", "large"])
def test_a_server_without_a_majority_denies_nothing(sender: Client, data: bytes) -> None:
    sender.sends(data)
    sender.backend.reads.pop().failed(OutcomeUnknown(Reason.STOPPING))
    assert sender.takes_all().startswith(b"ERR_INTERNAL not applied")


@pytest.mark.parametrize("change", [SMALL_WRITE, LARGE_WRITE], ids=["small", "large"])
def test_a_repetition_gets_its_result_after_the_permission_has_gone(
    reader: Client, root: Client, change: bytes
) -> None:
    allow(reader, b"reader", exists=True)
    reader.streams(b"once c 1 " + change)
    assert reader.takes_all() == b"OK 6\r\n"
    assert ask(root, b"change-user reader 10\r\nread conf/\r\n") == OK
    assert send_without_log(reader, b"once c 1 " + change) == b"OK 6\r\n"
    assert send_without_log(reader, b"once c 2 " + change) == DENIED


@pytest.mark.parametrize("change", [SMALL_WRITE, LARGE_WRITE], ids=["small", "large"])
@pytest.mark.parametrize("number", [1, 3])
def test_a_client_keeps_its_numbering_after_denials(sender: Client, change: bytes, number: int) -> None:
    for denied in range(1, max(number, 2)):
        assert send_without_log(sender, b"once c %d %b" % (denied, SMALL_WRITE)) == DENIED
    allow(sender, b"anyone", exists=False)
    for _ in range(2):
        sender.streams(b"once c %d %b" % (number, change))
        assert sender.takes_all() == b"OK 6\r\n"


@pytest.mark.parametrize("seed", range(5))
def test_a_client_keeps_its_numbering_while_permissions_come_and_go(reader: Client, root: Client, seed: int) -> None:
    """Three denials in a row take longer than the store remembers the client."""
    random = Random(seed)
    appended = 0
    for number in range(1, 30):
        may_write = random.random() < 0.4
        level = b"write" if may_write else b"read"
        reader.backend.now_us += random.choice((0, REMEMBERED_US // 3))
        assert ask(root, change_reader(level)) == OK
        request = b"once c %d append conf/a 1\r\ny\r\n" % number
        reply = ask(reader, request)
        assert reply.startswith(b"OK " if may_write else DENIED)
        if may_write:
            appended += 1
            assert ask(root, change_reader(random.choice((b"read", b"write")))) == OK
        assert ask(reader, request) == reply
    assert reader.backend.store.lookup(b"conf/a").size == 1 + appended


def test_a_connection_remembers_its_most_recently_denied_clients(reader: Client, monkeypatch) -> None:
    monkeypatch.setattr(screening, "DENIED_CLIENTS_MAX", 2)
    for request_id in (b"a 1", b"b 1", b"a 2", b"c 1", b"c 2", b"a 3"):
        assert send_without_log(reader, b"once %b %b" % (request_id, SMALL_WRITE)) == DENIED
    assert send_without_log(reader, b"once b 2 " + SMALL_WRITE).startswith(b"ERR_INTERNAL outcome unknown")


def test_a_reader_can_still_check_and_lease_between_denials(reader: Client) -> None:
    requests = b"once c 1 delete conf/a\r\nonce c 2 lease word 10 1 conf/\r\ndelete conf/a\r\nlease word 10 0 conf/\r\n"
    assert ask(reader, requests) == (DENIED + b"OK 5\r\n") * 2
    assert ask(reader, b"begin\r\ncheck conf/a 2\r\ncommit") == b"OK\r\nQUEUED\r\nOK 5\r\n"


def test_the_store_would_have_given_the_same_replies(sender: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store still decides whenever a permission is revoked while a change is in flight."""
    requests = [
        *(REQUESTS | FILE_CHANGES | WITH_UPLOAD | WITH_RULES | FOR_MOUNTS).values(),
        b"put-object conf/x 0\r\n\r\n",
        b"keep-receipt",
        b"begin\r\ncommit",
        b"begin\r\ncheck other 5\r\ndelete conf/a\r\ncommit",
        CHANGES["transaction"],
    ]
    screened = {each: ask(sender, each) for each in requests if not each.startswith(b"replicate")}
    monkeypatch.setattr(service, "is_hopeless", lambda *_: False)
    assert {each: ask(sender, each) for each in screened} == screened
