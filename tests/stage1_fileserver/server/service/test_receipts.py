"""How the protocol and the store carry HTTP's idempotency keys."""

from __future__ import annotations

import tracemalloc
from io import BytesIO

import pytest

from fileserver.model.access.users import ANYONE, WRITE, Author, User
from fileserver.model.commands import (
    NOTE_BYTES_MAX,
    AddToCounter,
    Delete,
    KeepReceipt,
    KeyedId,
    Proposal,
    RequestId,
    SetUser,
    Write,
)
from fileserver.model.errors import DENIED, NOT_FOUND, Busy, NotApplied, Reason
from fileserver.model.queries import ListFiles
from fileserver.model.versions import IDEMPOTENCY_KEYS_SINCE
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import encode_error, encode_results, encode_stream
from fileserver.protocol.reply_parser import Counted, End, Replayed, ReplyParser
from fileserver.server.service.new_clients import BURST
from fileserver.store.formats.batches import BadBatch, decode_batch, encode_batch
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from fileserver.store.store import Store
from tests.support.fake_backend import Client, Server
from tests.support.store.commands import restored

pytestmark = pytest.mark.covered
HOUR_US = 3600 * 10**6
KEY = KeyedId(b"key", 0, b"note")


@pytest.fixture
def store() -> Store:
    store = Store()
    store.upgrade(IDEMPOTENCY_KEYS_SINCE)
    return store


def run(store: Store, command, once=KEY, clock_us: int = 0, author: Author | None = None):
    batch = encode_batch([Proposal((command,), once, author=author)], store.cluster_version)
    (result,) = store.apply(clock_us, 1, BytesIO(batch))
    return result


def parsed(reply: bytes):
    parser = ReplyParser()
    parser.feed(reply)
    return parser.next_item()


@pytest.mark.parametrize(("command", "result"), [(Write(b"a", b"x"), 1), (AddToCounter(b"a", -7), Counted(1, -7))])
def test_the_first_success_is_remembered_for_an_hour(store: Store, command, result) -> None:
    assert run(store, Delete(b"a")) == NOT_FOUND
    run(store, command)
    receipt = run(store, Delete(b"a"), KeyedId(b"key", 0, b"other"), HOUR_US - 1)
    assert parsed(encode_results([receipt], [Proposal((command,))])) == Replayed(b"note", result)
    assert run(store, Write(b"a", b""), clock_us=HOUR_US) == 2


def test_a_run_of_writes_skips_repetitions(store: Store) -> None:
    def write_all(*ids):
        proposals = [Proposal((Write(b"a", b""),), once, author=Author(b"anna", 1)) for once in ids]
        return [*store.apply(0, 1, BytesIO(encode_batch(proposals, store.cluster_version)))]

    second, third = KeyedId(b"2", 0, b"two"), KeyedId(b"3", 0, b"three")
    assert write_all(KEY, None, RequestId(b"key", 1)) == [1, 2, 3]
    assert write_all(second, second) == [4, b"two 4"]
    assert write_all(third, KEY, second) == [5, b"note 1", b"two 4"]


def test_a_run_needs_a_key_for_each_write() -> None:
    batch = encode_batch([Proposal((Write(b"a", b""),), KEY)], IDEMPOTENCY_KEYS_SINCE)
    with pytest.raises(BadBatch, match="2 writes have 1"):
        decode_batch(BytesIO(batch.replace(b"note\0\1", b"note\0\2")), IDEMPOTENCY_KEYS_SINCE)


def test_a_key_is_not_the_name_of_a_client(store: Store) -> None:
    assert run(store, Write(b"a", b"")) == 1
    assert run(store, Write(b"a", b""), RequestId(b"key", 1)) == 2


def test_a_revoked_credential_neither_reads_nor_leaves_a_receipt(store: Store) -> None:
    run(store, SetUser(b"root", b"admin\ntoken a b", exists=False), once=None)
    assert run(store, KeepReceipt(), author=Author(b"root", 1)) == 0
    assert run(store, KeepReceipt(), author=Author(b"root", 99)) == DENIED
    assert run(store, KeepReceipt(), once=None, author=Author(b"root", 99)) == DENIED


def test_long_receipts_fit_into_a_snapshot(store: Store) -> None:
    keys = [KeyedId(b"%d" % number, 0, b"n" * NOTE_BYTES_MAX) for number in range(100)]
    for key in keys:
        run(store, KeepReceipt(), key)
    assert max(map(len, store.snapshot())) <= CHUNK_BYTES_MAX
    copy = restored(store.snapshot())
    copy.upgrade(IDEMPOTENCY_KEYS_SINCE)
    assert {run(copy, KeepReceipt(), key) for key in keys} == {b"n" * NOTE_BYTES_MAX + b" 0"}


@pytest.mark.no_cover
@pytest.mark.full
def test_a_key_takes_less_than_300_bytes(store: Store) -> None:
    keys = 10_000
    proposals = [Proposal((KeepReceipt(),), KeyedId(b"%022d" % number, 0, b"n" * 28)) for number in range(keys)]
    batch = encode_batch(proposals, store.cluster_version)
    tracemalloc.start()
    try:
        store.apply(0, 1, BytesIO(batch))
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes < 300 * keys


def test_the_log_refuses_what_a_server_could_not_replay(store: Store) -> None:
    with pytest.raises(ValueError, match="request id"):
        run(store, KeepReceipt(), KeyedId(b"key", 0, b"two words"))


def test_a_server_that_has_not_replayed_its_log_can_propose_a_key(store: Store) -> None:
    batch = encode_batch([Proposal((Write(b"a", b""),), KEY)], Store().cluster_version)
    assert [*store.apply(1, 1, BytesIO(batch))] == [1]


def test_only_the_gateway_can_send_a_key() -> None:
    proposal = Proposal((Write(b"a", b"x"),), KEY)
    request = b"".join(encode_request(proposal))
    parser = RequestParser()
    parser.accepts_keys = True
    parser.feed(request)
    assert parser.next_requests(9) == [proposal]
    assert Client(Server()).asks(request).startswith(b"ERR_CMD_ERR unknown command")


def test_a_listing_can_state_its_version() -> None:
    (pieces,) = encode_stream(ListFiles(with_details=True), iter(()), version=7)
    assert parsed(b"".join(pieces)) == End(7)


def gateway_of(server: Server, user: bytes = b"- 0") -> Client:
    gateway = Client(server)
    gateway.conversation.is_relayed = True
    assert gateway.asks(b"act-as %b\r\n" % user) == b"OK\r\n"
    return gateway


def keyed_write(key: int) -> bytes:
    return b"keyed %d note write a 0\r\n\r\n" % key


def test_with_little_memory_a_new_key_is_refused_and_an_old_one_answered() -> None:
    gateway = gateway_of(Server())
    assert gateway.asks(keyed_write(1)) == b"OK 1\r\n"
    gateway.backend.refused = NotApplied(Reason.MEMORY_FULL)
    assert gateway.asks(keyed_write(2)) == encode_error(gateway.backend.refused)
    assert gateway.asks(keyed_write(1)) == b"RECEIPT note 1\r\n"
    gateway.backend.refused = None
    assert gateway.asks(keyed_write(2)) == b"OK 2\r\n"


@pytest.mark.parametrize(("note_bytes", "is_rationed"), [(20, False), (1000, True)])
def test_long_receipts_fill_the_share_of_keys_sooner(note_bytes: int, is_rationed: bool) -> None:
    server = Server(keys_bytes_max=10_000)
    gateway = gateway_of(server)
    for key in range(10):
        gateway.asks(b"keyed %d %b keep-receipt\r\n" % (key, b"n" * note_bytes))
    server.service.tick()
    replies = gateway.asks(b"".join(map(keyed_write, range(10, BURST + 11))))
    assert replies.endswith(encode_error(Busy(Reason.TOO_MANY_KEYS))) == is_rationed


def test_a_flood_of_keys_holds_up_only_the_new_keys_of_its_user() -> None:
    server = Server(keys_bytes_max=1)
    run(server.backend.store, SetUser(b"root", b"admin\ntoken a b", exists=False), once=None)
    server.backend.store.users.put(User(ANYONE, 0, b"", ((WRITE, b""),)))
    flooder = gateway_of(server)
    flooder.asks(keyed_write(0))
    server.service.tick()
    assert b"ERR" not in flooder.asks(b"".join(map(keyed_write, range(1, BURST + 1))))

    refusal = encode_error(Busy(Reason.TOO_MANY_KEYS))
    assert flooder.asks(keyed_write(-1)) == refusal
    assert flooder.asks(b"begin\r\ndelete a\r\nkeyed -1 note commit\r\n").endswith(refusal)
    assert flooder.asks(keyed_write(0)) == b"RECEIPT note 1\r\n"
    assert flooder.asks(b"once new 1 write a 0\r\n\r\n").startswith(b"OK")
    assert gateway_of(server, b"root 1").asks(keyed_write(-1)).startswith(b"OK")

    server.backend.now_us += HOUR_US
    server.service.tick()
    assert b"ERR" not in flooder.asks(b"".join(map(keyed_write, range(-100, 0))))
