"""Large content travels through the log in pieces. Whatever happens on the way, nothing is left behind."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from fileserver.model.commands import DropStaging, StageBlob
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Busy, Error, NotApplied, OutcomeUnknown, Reason
from fileserver.protocol.replies import encode_error
from fileserver.server.service.uploads.staging import PIECES_IN_FLIGHT_MAX
from tests.support.fake_backend import SESSION, Client, Server

CONTENT = Random(0).randbytes(5 * PIECE_BYTES + 7)
WRITE = b"write x %d\r\n%b\r\n" % (len(CONTENT), CONTENT)
NOT_FOUND = b"ERR_FILE_NOT_FOUND\r\n"
TIMEOUT = OutcomeUnknown(Reason.NO_MAJORITY, waited_seconds=5)


@pytest.fixture
def client() -> Iterator[Client]:
    """A client of a server that must have released everything at the end of the test."""
    client = Client(Server(blob_bytes=PIECE_BYTES))
    yield client
    client.server.complete_all()
    assert client.service.stagings.memory.used_bytes == 0
    assert client.backend.store.stagings.staged() == []


def in_flight(client: Client) -> list[type]:
    """Return the type of the first command of each batch in the backend's queue for uploads."""
    return [type(batch.proposals[0].commands[0]) for batch in client.backend.bulk]


def begin(client: Client, request: bytes = WRITE) -> None:
    """Send a large request, and let its first piece be applied."""
    client.sends(request)
    client.server.settle()
    client.backend.complete(client.backend.bulk.pop(0))


def stage_all(client: Client) -> None:
    """Apply the remaining pieces, so that only the proposal itself is in flight."""
    client.backend.complete_changes()
    client.server.settle()
    assert len(client.backend.bulk) == 1


def test_the_file_appears_at_once_after_all_pieces(client: Client) -> None:
    begin(client)
    assert in_flight(client) == [StageBlob] * 5
    stage_all(client)
    assert client.backend.store.lookup(b"x") is None
    assert client.takes_all() == b"OK 1\r\n"
    assert client.asks(b"read x\r\n") == b"CONTENTS 1 %d 0\r\n%b\r\n" % (len(CONTENT), CONTENT)


def test_other_clients_overtake_an_upload_but_its_own_client_waits(client: Client) -> None:
    begin(client, WRITE + b"write own 0\r\n\r\n")
    other = Client(client.server)
    other.sends(b"write other 0\r\n\r\n")
    client.server.settle()
    client.backend.complete(client.backend.batches.pop())
    assert other.takes() == b"OK 1\r\n"
    assert client.takes_all() == b"OK 2\r\nOK 3\r\n"


def test_few_pieces_are_in_flight_but_every_upload_advances(client: Client) -> None:
    clients = [Client(client.server) for _ in range(10)]
    for each in clients:
        each.sends(WRITE)
    client.server.settle()
    pieces = [batch.proposals[0].commands[0] for batch in client.backend.bulk]
    assert PIECES_IN_FLIGHT_MAX <= len(pieces) < PIECES_IN_FLIGHT_MAX + len(clients)
    assert len({piece.staging for piece in pieces if isinstance(piece, StageBlob)}) == len(clients)
    assert {each.takes_all() for each in clients} == {b"OK %d\r\n" % (number + 1) for number in range(10)}


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (NotApplied(Reason.NO_LEADER), NotApplied(Reason.NO_LEADER)),
        (TIMEOUT, NotApplied(Reason.NO_MAJORITY, waited_seconds=5)),
    ],
)
@pytest.mark.parametrize("failing", [1, 5])
def test_after_a_piece_fails_the_file_is_known_not_to_be_written(
    client: Client, error: Error, told: Error, failing: int
) -> None:
    begin(client)
    for _ in range(failing):
        client.backend.bulk.pop(0).failed(error)
    assert in_flight(client) == [StageBlob] * (5 - failing) + [DropStaging]
    assert not client.backend.bulk[-1].is_awaited, "the pieces have to be removed however long that takes"
    assert client.takes_all() == encode_error(told)
    assert client.asks(b"stat x\r\n") == NOT_FOUND
    assert client.asks(WRITE) == b"OK 1\r\n"


def test_requests_behind_a_piece_that_timed_out_do_not_wait_again(client: Client) -> None:
    begin(client, WRITE + b"write y 0\r\n\r\n")
    client.backend.bulk.pop(0).failed(TIMEOUT)
    assert client.takes_all().endswith(encode_error(NotApplied(Reason.EARLIER_TIMEOUT)))
    assert client.backend.store.version == 0


def test_the_outcome_is_unknown_if_the_proposal_itself_times_out(client: Client) -> None:
    begin(client)
    stage_all(client)
    client.backend.bulk.pop().failed(TIMEOUT)
    assert client.takes_all() == encode_error(TIMEOUT)


@pytest.mark.parametrize("reason", [Reason.SUSPENDED, Reason.MEMORY_FULL, Reason.DISK_FULL])
def test_a_refusal_in_the_middle_ends_an_upload(client: Client, reason: Reason) -> None:
    begin(client)
    client.backend.refused = NotApplied(reason)
    assert client.takes_all() == encode_error(NotApplied(reason))
    assert client.backend.store.version == 0


def test_overload_does_not_end_an_upload_that_has_begun(client: Client) -> None:
    begin(client)
    client.backend.refused = Busy(Reason.OVERLOADED)
    assert client.takes_all() == b"OK 1\r\n"


def test_a_refused_proposal_uses_up_its_pieces(client: Client) -> None:
    assert client.asks(b"cas x 7 %d\r\n%b\r\n" % (len(CONTENT), CONTENT)) == NOT_FOUND


def test_a_file_is_not_written_if_its_pieces_are_lost(client: Client) -> None:
    begin(client)
    stage_all(client)
    client.backend.store.end_session(SESSION)
    assert client.takes_all() == encode_error(NotApplied(Reason.STAGING_LOST))
    assert client.backend.store.version == 0


def test_a_file_is_not_written_if_only_its_first_piece_is_lost(client: Client) -> None:
    begin(client)
    client.backend.store.end_session(SESSION)
    client.backend.session += 1
    assert client.takes_all() == encode_error(NotApplied(Reason.STAGING_LOST))
    assert client.backend.store.version == 0


def test_a_file_that_has_arrived_is_written_although_its_client_is_lost(client: Client) -> None:
    begin(client)
    client.conversation.lose()
    assert client.takes_all() == b""
    assert Client(client.server).asks(b"stat x\r\n") == b"STAT 1 %d 0\r\n" % len(CONTENT)


def test_a_large_write_can_be_sent_again(client: Client) -> None:
    assert client.asks((b"once anna 1 " + WRITE) * 2) == b"OK 1\r\n" * 2


@pytest.mark.parametrize("sizes", [(len(CONTENT), 0, 1, PIECE_BYTES + 1), (1000,) * 300], ids=["large", "many small"])
def test_a_large_transaction(client: Client, sizes: tuple[int, ...]) -> None:
    files = {b"%03d" % number: Random(number).randbytes(size) for number, size in enumerate(sizes)}
    writes = b"".join(b"write %b %d\r\n%b\r\n" % (name, len(content), content) for name, content in files.items())
    begin(client, b"begin\r\ncheck none 0\r\n" + writes + b"commit\r\n")
    assert 0 < client.service.stagings.memory.used_bytes <= sum(sizes)
    assert all(batch.content_bytes <= PIECE_BYTES for batch in client.backend.bulk)
    assert client.takes_all().endswith(b"QUEUED\r\nOK %d\r\n" % len(files))
    for version, (name, content) in enumerate(files.items(), 1):
        assert client.asks(b"read %b\r\n" % name) == b"CONTENTS %d %d 0\r\n%b\r\n" % (version, len(content), content)


def test_a_large_transaction_that_is_aborted_names_the_file(client: Client) -> None:
    assert client.asks(b"begin\r\n" + WRITE + b"delete y\r\ncommit\r\n").endswith(b"ERR_FILE_NOT_FOUND y\r\n")
    assert client.backend.store.version == 0


def test_a_client_that_is_lost_within_a_transaction_releases_its_memory(client: Client) -> None:
    assert client.asks(b"begin\r\n" + WRITE) == b"OK\r\nQUEUED\r\n"
    assert client.backend.store.stagings.staged()
    client.conversation.lose()
