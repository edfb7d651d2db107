"""Large content is staged and sealed while it arrives, in bounded memory."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.commands import (
    DECLARATIONS,
    Copy,
    Delete,
    DropStaging,
    SetQuota,
    StageBlob,
    Write,
)
from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, pieces_of
from fileserver.model.errors import (
    DENIED,
    OVER_QUOTA,
    STAGING_LOST,
    Busy,
    Error,
    Invalid,
    NotApplied,
    OutcomeUnknown,
    Reason,
)
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.protocol.replies import encode_error
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.service.uploads import staging
from fileserver.server.service.uploads.staging import (
    PIECES_IN_FLIGHT_MAX,
    PIECES_QUEUED_MAX,
    RECHECKED_BLOBS,
    UNCHECKED_BYTES_MAX,
)
from fileserver.server.service.uploads.staging_memory import MEMORY_FULL, STAGING_MEMORY_BYTES
from fileserver.store.formats.batches import blobs_in
from fileserver.store.tables.staging_table import IDLE_SECONDS
from tests.support.fake_backend import SESSION, Client, Server

pytestmark = [pytest.mark.full, pytest.mark.covered]

BLOB_BYTES = 4 * PIECE_BYTES
MAX_FILE_BYTES = 16 << 30
CONTENT = Random(0).randbytes(9 * PIECE_BYTES + 7)
HUGE = bytes(2 * UNCHECKED_BYTES_MAX)
OK = b"OK\r\n"
QUEUED = b"QUEUED\r\n"


@pytest.fixture
def server() -> Iterator[Server]:
    """A server that must have released everything at the end of the test."""
    server = Server(blob_bytes=BLOB_BYTES)
    yield server
    server.complete_all()
    assert server.service.stagings.memory.used_bytes == 0
    assert server.backend.store.stagings.staged() == []
    assert not server.service.stagings.unfinished
    assert server.service.stagings.travelling_bytes == 0


@pytest.fixture
def client(server: Server) -> Client:
    return Client(server, max_file_bytes=MAX_FILE_BYTES)


@pytest.fixture
def memcached(server: Server) -> Client:
    return Client(server, MemcachedConversation, MAX_FILE_BYTES)


def request(line: bytes, content: bytes = CONTENT, end: bytes = b"") -> bytes:
    return b"%b %d%b\r\n%b\r\n" % (line, len(content), end, content)


def streamed(client: Client, data: bytes) -> bytes:
    client.streams(data)
    return client.takes_all()


def stored(server: Server, name: bytes = b"x") -> bytes | None:
    file = server.backend.store.lookup(name)
    return None if file is None else bytes_of(file.content)


def gathered_bytes(server: Server) -> int:
    """Return how much waits in this server for the next blob."""
    server.complete_all()
    stagings = server.service.stagings
    return stagings.memory.streamed_bytes - stagings.travelling_bytes


def staged_bytes(server: Server) -> int:
    return gathered_bytes(server) + sum(each.size for each in server.backend.store.stagings.staged())


def loose_bytes(server: Server) -> int:
    gathered, uploads = gathered_bytes(server), server.backend.store.stagings.staged()
    return gathered + sum(len(piece) for each in uploads for piece in each.pieces if isinstance(piece, bytes))


def blob_sizes(server: Server, name: bytes = b"x") -> list[int | None]:
    """Return the size of the blob of each of a file's pieces; None if it is loose."""
    content = server.backend.store.lookup(name).content
    return [piece.blob.id.size if isinstance(piece, Extent) else None for piece in pieces_of(content)]


# While content arrives


@pytest.mark.parametrize("line", [b"write x", b"cas x 0", b"append x", b"once anna 1 write x"])
def test_content_is_staged_before_its_end_and_appears_at_once(server: Server, client: Client, line: bytes) -> None:
    client.streams(request(line)[:-1])
    assert staged_bytes(server) == 9 * PIECE_BYTES
    assert stored(server) is None
    assert streamed(client, b"\nstat x\r\n") == b"OK 1\r\nSTAT 1 %d 0\r\n" % len(CONTENT)
    assert stored(server) == CONTENT


def test_parts_and_imported_files_are_streamed(server: Server, client: Client) -> None:
    client.streams(b"import backup 5\r\n" + request(b"import-file y 3")[:-1])
    assert client.takes_all().startswith(b"OK ")
    assert staged_bytes(server) > BLOB_BYTES > loose_bytes(server)
    assert streamed(client, b"\nimport-end backup 0\r\n\r\nupload-begin x id\r\n") == b"OK 3\r\n" + OK + OK
    client.streams(request(b"upload-part x id 1")[:-1])
    assert staged_bytes(server) > BLOB_BYTES > loose_bytes(server)
    assert streamed(client, b"\nupload-complete x id 1 1\r\n1\r\n").startswith(b"OK 1\r\nOK ")
    assert stored(server) == stored(server, b"y") == CONTENT


def test_a_whole_piece_is_not_copied_into_its_blob(server: Server, client: Client) -> None:
    piece = CONTENT[:PIECE_BYTES]
    for data in (b"write x %d\r\n" % (PIECE_BYTES + 1), piece, b"x\r\n"):
        client.sends(data)
    assert client.takes_all() == b"OK 1\r\n"
    assert server.backend.store.lookup(b"x").content[0].blob.blocks[0] is piece


def test_a_client_waits_while_the_cluster_is_behind(server: Server, client: Client) -> None:
    server.service.stagings.blob_bytes = PIECE_BYTES
    client.sends(b"write x %d\r\n" % MAX_FILE_BYTES)
    for _ in range(3):
        pieces = 0
        while not client.conversation.input.is_full:
            client.is_notified = False
            client.sends(bytes(PIECE_BYTES))
            server.settle()
            pieces += 1
            assert pieces <= PIECES_IN_FLIGHT_MAX + PIECES_QUEUED_MAX + 1
        assert client.is_notified
        assert not client.conversation.awaits_input, "the client isn't to blame"
        client.is_notified = False
        server.complete_all()
        assert client.is_notified
        assert client.conversation.awaits_input
        assert server.service.stagings.memory.used_bytes < BLOB_BYTES
    client.conversation.lose()


def test_earlier_requests_are_answered_first(server: Server, client: Client) -> None:
    client.sends(b"write x 1\r\n1\r\nread x\r\n" + request(b"append x")[:100])
    client.sends(request(b"append x")[100:-1])
    server.settle()
    assert not client.backend.bulk
    assert client.conversation.input.is_full
    assert streamed(client, b"\n") == b"OK 1\r\nCONTENTS 1 1 0\r\n1\r\nOK 2\r\n"
    assert stored(server) == b"1" + CONTENT


def test_many_uploads_seal_earlier_even_if_their_clients_pause() -> None:
    limit_bytes = 32 * PIECE_BYTES
    server = Server(staging_memory_bytes=limit_bytes)
    clients = [Client(server, max_file_bytes=MAX_FILE_BYTES) for _ in range(8)]
    for each in clients:
        each.streams(request(b"write x")[:-1])
    server.service.tick()
    assert staged_bytes(server) > 2 * limit_bytes
    assert loose_bytes(server) == server.service.stagings.memory.used_bytes <= limit_bytes // 2
    for version, each in enumerate(clients, 1):
        assert streamed(each, b"\n") == b"OK %d\r\n" % version
        assert stored(server) == CONTENT


# Blobs beside the log


def replicate(server: Server, error: Error | None = None) -> list[int]:
    """Complete the oldest request to replicate blobs, and return their numbers."""
    ids, done = server.backend.replicating.pop(0)
    done(error)
    server.complete_all()
    return [blob_id.number for blob_id in ids]


def test_the_log_has_only_the_ids_and_the_proposal_waits_for_the_blobs(server: Server, client: Client) -> None:
    backend = server.backend
    backend.replicating = []
    client.streams(request(b"write x"))
    assert sum(len(batch.encode(3)) for batch in backend.bulk) < 200
    server.complete_all()
    assert [replicate(server), replicate(server)] == [[1], [1, 2]]
    assert (client.takes_all(), stored(server)) == (b"", None)
    ids, done = backend.replicating.pop()
    done(None)
    server.settle()
    assert blobs_in(backend.bulk[0].encode(3)) == ids
    assert (client.takes_all(), stored(server)) == (b"OK 1\r\n", CONTENT)


@pytest.mark.parametrize("error", [None, NotApplied(Reason.NO_MAJORITY)])
def test_a_long_upload_makes_sure_that_one_majority_has_all_blobs(server: Server, client: Client, error) -> None:
    """Servers that were restarted in turn each lack some, and all changes would wait for them."""
    count = RECHECKED_BLOBS + 1
    server.backend.replicating = []
    streamed(client, request(b"write x", bytes(count * BLOB_BYTES)))
    assert max(len(replicate(server)) for _ in range(count)) == RECHECKED_BLOBS
    assert client.takes_all() == b""
    assert len(replicate(server, error)) == count
    assert client.takes_all() == (encode_error(error) if error else b"OK 1\r\n")


def test_an_upload_whose_blobs_find_no_majority_is_not_applied(server: Server, client: Client) -> None:
    server.backend.replicating = []
    streamed(client, request(b"write x"))
    replicate(server, NotApplied(Reason.DISK_FULL))
    assert client.takes_all() == encode_error(NotApplied(Reason.DISK_FULL))
    assert server.backend.store.stagings.staged() == []
    while server.backend.replicating:
        replicate(server)
    assert (client.takes_all(), stored(server)) == (b"", None)


def test_uploads_share_a_window_and_take_turns(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staging, "TRAVELLING_BYTES_MAX", 2 * BLOB_BYTES)
    server.backend.replicating = []
    long, short = (Client(server, max_file_bytes=MAX_FILE_BYTES) for _ in range(2))
    long.sends(request(b"write long", bytes(8 * BLOB_BYTES)))
    server.complete_all()
    short.sends(request(b"write short", bytes(BLOB_BYTES)))
    server.complete_all()
    while not short.takes_all():
        assert len(server.backend.replicating) == 2
        replicate(server)
    assert stored(server, b"long") is None
    while server.backend.replicating:
        replicate(server)
    assert long.takes_all() == b"OK 2\r\n"


def test_the_store_sees_the_progress_of_a_very_slow_client(server: Server, client: Client) -> None:
    data = request(b"write x")
    for start in range(0, len(data), PIECE_BYTES):
        client.streams(data[start : start + PIECE_BYTES])
        for _ in range(4):
            server.now_us = server.backend.now_us = server.now_us + IDLE_SECONDS * 1_000_000 // 8
            server.service.tick()
            server.complete_all()
    assert (client.takes_all(), stored(server)) == (b"OK 1\r\n", CONTENT)


# Uploads that fail


@pytest.mark.parametrize("end", ["lost", "end of input", "stall", "wrong numbytes"])
def test_an_unfinished_upload_is_dropped(server: Server, client: Client, end: str) -> None:
    client.streams(request(b"write x")[:-2])
    assert staged_bytes(server)
    if end == "lost":
        client.conversation.lose()
    else:
        if end == "stall":
            client.conversation.end_stalled(60)
        else:
            client.sends(b"x\r\n" if end == "wrong numbytes" else b"")
        assert client.takes_all().startswith(b"ERR_CMD_ERR ")
    assert client.conversation.output.is_closed
    assert stored(server) is None


@pytest.mark.parametrize("cause", ["full disk", "timeout", "lost session"])
def test_after_a_failure_the_rest_is_discarded(server: Server, client: Client, cause: str) -> None:
    data, backend = request(b"write x"), server.backend
    client.streams(data[:600_000])
    error = STAGING_LOST
    if cause == "full disk":
        error = backend.refused = NotApplied(Reason.DISK_FULL)
    elif cause == "timeout":
        backend.bulk.pop(0).failed(OutcomeUnknown(Reason.NO_MAJORITY, waited_seconds=5))
        error = NotApplied(Reason.NO_MAJORITY, waited_seconds=5)
    else:
        server.complete_all()
        backend.store.end_session(SESSION)
        backend.session += 1
    assert streamed(client, data[600_000:1_100_000]) == b""
    backend.refused = None
    assert streamed(client, data[1_100_000:-1]) == b""
    assert staged_bytes(server) == server.service.stagings.memory.used_bytes == 0
    assert streamed(client, b"\n") == encode_error(error)
    assert streamed(client, data) == b"OK 1\r\n"


def test_overload_refuses_an_upload_at_its_beginning_and_not_at_its_end(server: Server, client: Client) -> None:
    overload = server.backend.refused = Busy(Reason.OVERLOADED)
    client.streams(request(b"write x")[:-1])
    assert not server.backend.bulk
    server.backend.refused = None
    assert streamed(client, b"\n" + request(b"write x")[:-1]) == encode_error(overload)
    server.backend.refused = overload
    assert streamed(client, b"\n") == b"OK 1\r\n"


@pytest.mark.parametrize(
    ("before", "line"), [(b"watch\r\n", b"write x"), (b"attributes 1\r\n{\r\n", b"write x"), (b"", b"more")]
)
def test_content_of_an_invalid_request_is_not_staged(
    server: Server, client: Client, before: bytes, line: bytes
) -> None:
    client.streams(before + request(line)[:-1])
    assert staged_bytes(server) == server.service.stagings.memory.used_bytes == 0
    assert streamed(client, b"\n").splitlines()[-1].startswith(b"ERR_CMD_ERR ")


def test_content_that_the_store_reads_is_collected_while_there_is_room(server: Server, client: Client) -> None:
    settings = b"".join(b"quota 1 1 %b%d\n" % (b"p" * 200, number) for number in range(1000))
    data = request(b"import-end backup", settings)
    streamed(client, b"import backup 5\r\n" + data[:-1])
    assert server.service.stagings.memory.used_bytes >= len(settings)
    assert streamed(client, b"\n") == OK
    assert len(server.backend.store.quotas) == 1000
    server.service.stagings.memory.take(STAGING_MEMORY_BYTES)
    assert streamed(client, data) == encode_error(MEMORY_FULL)
    server.service.stagings.memory.take(-STAGING_MEMORY_BYTES)


# Permissions and quotas


def restrict(server: Server) -> None:
    """Let anyone write only below ``open/``, and anna everything."""
    anna = b"admin \ntoken salt " + hash_token(b"salt", b"secret")
    client = Client(server)
    assert client.asks(request(b"add-user anna", anna) + b"auth anna secret\r\n") == OK + OK
    assert client.asks(request(b"change-user anyone", b"write open/")) == OK


def without_staging(client: Client, data: bytes) -> bytes:
    """Send requests with `HUGE` content, which must be discarded soon, and return the replies."""
    client.streams(data[:-100])
    assert staged_bytes(client.server) == 0
    return streamed(client, data[-100:])


def test_content_without_permission_is_discarded(server: Server, client: Client) -> None:
    restrict(server)
    assert without_staging(client, request(b"write x", HUGE)) == encode_error(DENIED)
    assert without_staging(client, request(b"import-file open/x 1", HUGE)) == encode_error(DENIED)
    replies = without_staging(client, b"begin\r\n" + request(b"write x", HUGE) + b"commit\r\n")
    assert replies == OK + QUEUED + encode_error(DENIED)[:-2] + b" x\r\n"
    assert streamed(client, b"auth anna secret\r\n" + request(b"write x", HUGE)) == OK + b"OK 1\r\n"


def test_discarded_content_is_not_written_if_the_permission_comes_meanwhile(server: Server, client: Client) -> None:
    restrict(server)
    client.streams(request(b"write x", HUGE)[:-1])
    assert Client(server).asks(b"auth anna secret\r\n" + request(b"change-user anyone", b"write x")) == OK + OK
    assert streamed(client, b"\n") == encode_error(STAGING_LOST)
    assert stored(server) is None


@pytest.mark.parametrize("line", [b"write x", b"append x", b"upload-part x id 1"])
def test_content_that_exceeds_a_quota_is_discarded(server: Server, client: Client, line: bytes) -> None:
    server.backend.apply(SetQuota(b"", len(HUGE), 0), Write(b"other", b"1"))
    client.asks(b"upload-begin x id\r\n")
    assert without_staging(client, request(line, HUGE)) == encode_error(OVER_QUOTA)
    server.backend.apply(Delete(b"other"))
    assert streamed(client, request(line, HUGE)).startswith(b"OK ")
    is_replaced = not line.startswith(b"append")
    assert streamed(client, request(line, HUGE)).startswith(b"OK ") == is_replaced


def stalled(server: Server, line: bytes) -> Client:
    """Return a client that has sent all of a `HUGE` request but its last byte."""
    client = Client(server, max_file_bytes=MAX_FILE_BYTES)
    streamed(client, request(line, HUGE)[:-1])
    return client


@pytest.mark.parametrize("names", [b"abcd", b"aaaa"])
def test_uploads_in_progress_count_for_quotas(server: Server, names: bytes) -> None:
    server.backend.apply(SetQuota(b"", 5 * len(HUGE) // 2, 0))
    clients = [stalled(server, b"write %c" % name) for name in names]
    assert staged_bytes(server) <= 2 * len(HUGE)
    refused = encode_error(OVER_QUOTA)
    assert [streamed(each, b"\n") for each in clients] == [b"OK 1\r\n", b"OK 2\r\n", refused, refused]


def test_transactions_in_progress_count_for_quotas(server: Server) -> None:
    server.backend.apply(SetQuota(b"", 3 * len(HUGE) // 2, 0))
    clients = [stalled(server, b"begin\r\nwrite " + name) for name in (b"a", b"b")]
    assert staged_bytes(server) <= len(HUGE)
    assert [streamed(each, b"\ncommit\r\n") for each in clients] == [
        QUEUED + b"OK 1\r\n",
        QUEUED + encode_error(OVER_QUOTA),
    ]


def test_many_small_transactions_in_progress_count_for_quotas(server: Server) -> None:
    server.backend.apply(SetQuota(b"", UNCHECKED_BYTES_MAX, 0))
    clients = [Client(server, max_file_bytes=MAX_FILE_BYTES) for _ in range(12)]
    for number, each in enumerate(clients):
        streamed(each, b"begin\r\n" + request(b"write %d" % number) + b"write small 1\r\nx\r\n")
    assert staged_bytes(server) < 2 * UNCHECKED_BYTES_MAX
    for each in clients:
        each.conversation.lose()


def test_an_upload_that_can_never_fit_refuses_no_other(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", len(HUGE), 0))
    hopeless = Client(server, max_file_bytes=MAX_FILE_BYTES)
    hopeless.streams(request(b"write y", HUGE * 2)[: 2 * BLOB_BYTES])
    client.streams(request(b"write x", HUGE)[: 2 * BLOB_BYTES])
    assert streamed(client, request(b"write x", HUGE)[2 * BLOB_BYTES :]) == b"OK 1\r\n"
    hopeless.conversation.lose()


def test_files_that_fill_their_quota_can_be_replaced_at_once(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", 2 * len(HUGE), 0))
    assert streamed(client, request(b"write a", HUGE) + request(b"write b", HUGE)) == b"OK 1\r\nOK 2\r\n"
    clients = [stalled(server, b"write " + name) for name in (b"a", b"b")]
    assert [streamed(each, b"\n") for each in clients] == [b"OK 3\r\n", b"OK 4\r\n"]


def test_an_upload_can_be_repeated_although_its_first_server_has_died(server: Server, client: Client) -> None:
    backend = server.backend
    backend.apply(SetQuota(b"", len(HUGE), 0), StageBlob(1, BLOB_BYTES, 0, b"x", len(HUGE)))
    assert streamed(client, request(b"write y", HUGE)) == encode_error(OVER_QUOTA)
    assert streamed(client, request(b"write x", HUGE)) == b"OK 1\r\n"
    backend.apply(DropStaging(1))


def test_a_client_without_permission_reserves_nothing(server: Server, client: Client) -> None:
    restrict(server)
    streamed(client, b"begin\r\n" + request(b"write x"))
    assert [*server.backend.store.stagings.reservations.values()] == [{b"x": 0}]
    client.conversation.lose()


def test_quotas_do_not_apply_to_imports(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", 1, 0))
    assert streamed(client, b"import backup 5\r\n" + request(b"import-file x 3", HUGE)).endswith(b"OK 3\r\n")


def test_a_quota_is_judged_only_after_earlier_changes_have_reached_this_server(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", 1, 0))
    client.streams(request(b"write x", HUGE)[: len(CONTENT)])
    server.backend.apply(SetQuota(b"", 0, 0))
    assert streamed(client, request(b"write x", HUGE)[len(CONTENT) :]) == b"OK 1\r\n"


def test_a_repeated_request_gets_its_first_result(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", len(HUGE), 0))
    first, second = (request(b"once anna %d append x" % number, HUGE) for number in (1, 2))
    assert streamed(client, first) == without_staging(client, first) == b"OK 1\r\n"
    assert without_staging(client, second) == encode_error(OVER_QUOTA)
    server.backend.apply(Delete(b"x"))
    assert streamed(client, second) == encode_error(OVER_QUOTA)


def test_a_transaction_can_make_room_after_its_content(server: Server, client: Client) -> None:
    server.backend.apply(SetQuota(b"", len(HUGE), 0), Write(b"old", b"1"))
    data = b"begin\r\n" + request(b"write x", HUGE) + b"delete old\r\ncommit\r\n"
    assert streamed(client, data) == OK + QUEUED * 2 + b"OK 3\r\n"
    data = b"begin\r\n" + request(b"write x", b"1") + request(b"more", HUGE) + b"commit\r\n"
    assert without_staging(client, data) == OK + QUEUED * 2 + encode_error(OVER_QUOTA)


# Transactions


def test_a_transaction_seals_only_its_large_content(server: Server, client: Client) -> None:
    files = {b"a": b"a", b"b": CONTENT, b"c": CONTENT[:PIECE_BYTES], b"d": b"", b"e": CONTENT[:BLOB_BYTES], b"f": b"f"}
    client.streams(b"begin\r\n" + b"".join(request(b"write " + name, each) for name, each in files.items()))
    assert staged_bytes(server) >= len(CONTENT) + BLOB_BYTES
    assert streamed(client, b"check g 0\r\ncommit\r\n") == OK + QUEUED * 7 + b"OK 6\r\n"
    assert {name: stored(server, name) for name in files} == files
    blobs = [[None], [BLOB_BYTES, BLOB_BYTES, PIECE_BYTES + 7], [None], [None], [BLOB_BYTES], [None]]
    assert [blob_sizes(server, name) for name in files] == blobs


@pytest.mark.parametrize("size", [30_000, PIECE_BYTES, 400_000])
def test_content_of_unknown_size_is_streamed_into_whole_blobs(server: Server, client: Client, size: int) -> None:
    more = b"".join(request(b"more", CONTENT[start : start + size]) for start in range(0, len(CONTENT), size))
    client.streams(b"begin\r\nwrite x 0\r\n\r\n" + more)
    assert loose_bytes(server) == server.service.stagings.memory.used_bytes == PIECE_BYTES
    assert streamed(client, request(b"trailer", b'{"a":"b"}') + b"commit\r\n").endswith(b"QUEUED\r\nOK 1\r\n")
    assert stored(server) == CONTENT
    assert blob_sizes(server) == [BLOB_BYTES, BLOB_BYTES, PIECE_BYTES + 7]
    assert server.backend.store.lookup(b"x").attributes == (("a", "b"),)


@pytest.mark.parametrize("end", [b"abort\r\n", b"quit\r\n", b"trailer 1\r\n{\r\n", b"more 1\r\nxy\r\n"])
def test_a_transaction_that_cannot_be_committed_drops_its_upload(server: Server, client: Client, end: bytes) -> None:
    client.streams(b"begin\r\n" + request(b"write x"))
    assert staged_bytes(server)
    streamed(client, end)
    assert staged_bytes(server) == 0
    assert not streamed(client, request(b"more") + b"commit\r\n").endswith(b"OK 1\r\n")
    assert stored(server) is None


def test_all_content_of_a_transaction_counts_against_its_limit(server: Server) -> None:
    client = Client(server, max_file_bytes=len(CONTENT) + 1)
    client.streams(b"begin\r\n" + request(b"write x") + request(b"more")[:-1])
    assert staged_bytes(server) == 0
    *_, refused, commit = streamed(client, b"\ncommit\r\n").splitlines()
    assert refused.startswith(b"ERR_CMD_ERR content is larger than %d bytes" % (len(CONTENT) + 1))
    assert commit.startswith(b"ERR_CMD_ERR nothing was changed")


def test_a_transaction_may_need_a_higher_version_after_its_content(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(DECLARATIONS, Copy, DECLARATIONS[Copy]._replace(since=SUPPORTED_VERSION))
    client = Client(Server(cluster_version=PREVIOUS_VERSION), max_file_bytes=MAX_FILE_BYTES)
    replies = streamed(client, b"begin\r\n" + request(b"write x") + b"copy x y\r\ncommit\r\n")
    assert replies == OK + QUEUED * 2 + encode_error(Invalid(Reason.UPGRADING, (SUPPORTED_VERSION, PREVIOUS_VERSION)))


# memcached


def test_memcached_streams_its_values(server: Server, memcached: Client) -> None:
    memcached.streams(request(b"set x 5 0")[:-1])
    assert staged_bytes(server) == 9 * PIECE_BYTES
    rest = request(b"add x 0 0") + request(b"prepend x 0 0", CONTENT[1:], b" noreply") + request(b"append x 0 0")
    assert streamed(memcached, b"\n" + rest + b"mg x f\r\n") == b"STORED\r\nNOT_STORED\r\nSTORED\r\nHD f5\r\n"
    assert stored(server) == CONTENT[1:] + CONTENT + CONTENT
    assert streamed(memcached, request(b"set x 0 -1")) == b"STORED\r\n"
    assert stored(server) is None


@pytest.mark.parametrize("exptime", [b"0", b"-1"])
def test_a_meta_command_can_use_its_value_in_a_later_step(server: Server, memcached: Client, exptime: bytes) -> None:
    server.backend.apply(Write(b"x", b"1"), Write(b"x", b"2"))
    assert streamed(memcached, request(b"ms x", CONTENT, b" I C1 T" + exptime) + b"mn\r\n") == b"HD\r\nMN\r\n"
    assert stored(server) == CONTENT


def test_a_meta_command_retries_with_its_value(server: Server, memcached: Client) -> None:
    other = Client(server, MemcachedConversation, MAX_FILE_BYTES)
    data = request(b"ms x", CONTENT, b" MA N0")
    for each in (memcached, other):
        streamed(each, data[:-1])
    assert loose_bytes(server) <= 2 * BLOB_BYTES
    for each in (memcached, other):  # Both find no file, and only one can create it.
        each.sends(b"\n")
    assert memcached.takes_all() == other.takes_all() == b"HD\r\n"
    assert stored(server) == CONTENT * 2


def test_a_kept_upload_is_dropped_if_its_client_is_lost_between_steps(server: Server, memcached: Client) -> None:
    memcached.streams(request(b"ms x", CONTENT, b" MA N0"))
    server.backend.complete_changes()
    server.settle()
    memcached.conversation.lose()
    assert staged_bytes(server) == 0
