"""Changes between `begin` and `commit` are made together, or not at all."""

from __future__ import annotations

import json

import pytest

from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import NotApplied, Reason
from fileserver.server.service.uploads.staging_memory import STAGING_MEMORY_BYTES
from tests.support.fake_backend import Client

pytestmark = pytest.mark.covered


@pytest.fixture
def client() -> Client:
    return Client()


def asks(client: Client, *lines: bytes) -> list[bytes]:
    client.sends(b"".join(line + b"\r\n" for line in lines))
    return client.takes_all().splitlines()


def test_all_changes_are_made_with_consecutive_versions(client: Client) -> None:
    asks(client, b"write from 2", b"70", b"write to 2", b"30")
    moves = b"check from 1", b"cas from 1 2", b"60", b"cas to 2 2", b"40"
    assert asks(client, b"begin", *moves, b"commit") == [b"OK", *[b"QUEUED"] * 3, b"OK 4"]
    assert asks(client, b"read from", b"read to") == [b"CONTENTS 3 2 0", b"60", b"CONTENTS 4 2 0", b"40"]


def test_nothing_is_visible_before_the_commit(client: Client) -> None:
    assert asks(client, b"begin", b"write x 1", b"1") == [b"OK", b"QUEUED"]
    other = Client(client.server)
    assert asks(other, b"read x") == [b"ERR_FILE_NOT_FOUND"]
    assert asks(client, b"abort", b"read x") == [b"OK", b"ERR_FILE_NOT_FOUND"]


def test_the_first_condition_that_fails_is_named(client: Client) -> None:
    asks(client, b"write x 1", b"1")
    assert asks(client, b"begin", b"write y 0", b"", b"cas x 7 1", b"2", b"commit")[-1] == b"ERR_VERSION 1 x"
    assert asks(client, b"begin", b"write y 0", b"", b"delete none", b"commit")[-1] == b"ERR_FILE_NOT_FOUND none"
    assert asks(client, b"stat y") == [b"ERR_FILE_NOT_FOUND"]


def test_reads_are_refused_without_ending_it(client: Client) -> None:
    *_, read, listed, version = asks(client, b"begin", b"write x 0", b"", b"read x", b"list", b"commit")
    assert read.startswith(b"ERR_CMD_ERR")
    assert listed.startswith(b"ERR_CMD_ERR")
    assert version == b"OK 1"


@pytest.mark.parametrize(
    "change",
    [
        b"write y 0 never\r\n",
        b"once me 1 write y 0\r\n",
        b"set-quota 1 1 y",
        b"remove-user anna",
        b"import-file y 1 0\r\n",
    ],
)
def test_half_a_transaction_is_never_committed(client: Client, change: bytes) -> None:
    """A client that doesn't wait for replies must not lose one of its changes."""
    *_, refused, commit = asks(client, b"begin", b"write x 0", b"", change, b"commit")
    assert refused.startswith(b"ERR_CMD_ERR")
    assert commit.startswith(b"ERR_CMD_ERR nothing was changed")
    assert asks(client, b"stat x") == [b"ERR_FILE_NOT_FOUND"]


def test_a_transaction_sets_flags_that_only_dumps_show(client: Client) -> None:
    changes = b"flags 5 write a 1", b"x", b"trailer 10", b'{"k": "v"}', b"flags 6 cas b 0 1", b"y"
    assert asks(client, b"begin", *changes, b"commit")[-1] == b"OK 2"
    assert [line for line in asks(client, b"dump") if line.startswith(b"FILE")] == [
        b"FILE 1 1 0 a 5",
        b"FILE 2 1 0 b 6",
    ]
    assert asks(client, b"info a")[-1].endswith(b'"attributes": {"k": "v"}}')


@pytest.mark.parametrize("extra", [b"", b"check-unlocked a", b"check a 0"])
def test_checks_of_locks_have_a_limit_of_their_own(client: Client, extra: bytes) -> None:
    requests = [b"check-unlocked a", b"check a 0"] * 1000 + [extra] * bool(extra)
    assert asks(client, b"begin", *requests, b"commit")[-1].startswith(b"ERR_CMD_ERR" if extra else b"OK")


def test_large_contents(client: Client) -> None:
    big = b"x" * (3 * PIECE_BYTES)
    size = b"%d" % len(big)
    assert asks(client, b"begin", b"write a " + size, big, b"append b 1", b"y", b"write c " + size, big, b"commit")[
        -1
    ] == (b"OK 3")
    assert asks(client, b"read a", b"read b") == [b"CONTENTS 1 %b 0" % size, big, b"CONTENTS 2 1 0", b"y"]


def test_limits(client: Client) -> None:
    *_, last_queued, refused, commit = asks(
        client, b"begin", *[b"delete x"] * (TRANSACTION_COMMANDS_MAX + 1), b"commit"
    )
    assert last_queued == b"QUEUED"
    assert refused.startswith(b"ERR_CMD_ERR a transaction has at most")
    assert commit.startswith(b"ERR_CMD_ERR")
    half = b"x" * (2**19 + 1)
    write = b"write x %d" % len(half), half
    assert asks(client, b"begin", *write, *write, b"abort")[2].startswith(b"ERR_CMD_ERR the contents")


def test_a_commit_can_be_sent_again(client: Client) -> None:
    for _ in range(2):
        changes = b"begin", b"append x 1", b"1", b"append y 1", b"2"
        assert asks(client, *changes, b"once anna 1 commit")[-1] == b"OK 2"
    assert asks(client, b"stat x") == [b"STAT 1 1 0"]


@pytest.mark.parametrize("request_line", [b"commit", b"abort", b"check x 1", b"more 0\r\n", b"trailer 2\r\n{}"])
def test_without_a_transaction(client: Client, request_line: bytes) -> None:
    assert asks(client, request_line)[0].startswith(b"ERR_CMD_ERR there is no transaction")


def test_an_empty_transaction(client: Client) -> None:
    asks(client, b"write x 0", b"")
    assert asks(client, b"begin", b"commit") == [b"OK", b"OK 1"]


def test_a_number_that_was_used_for_a_longer_transaction_gets_its_result(client: Client) -> None:
    first = asks(client, b"begin", b"check x 0", b"delete y", b"once anna 1 commit")
    assert first[-1] == b"ERR_FILE_NOT_FOUND y"
    assert asks(client, b"begin", b"check x 0", b"once anna 1 commit")[-1] == b"ERR_FILE_NOT_FOUND"


def test_open_transactions_share_the_memory_for_uploads(client: Client) -> None:
    client.service.stagings.memory.take(STAGING_MEMORY_BYTES)
    *_, refused, commit = asks(client, b"begin", b"check y 0", b"write x 1", b"1", b"commit")
    assert refused.startswith(b"ERR_BUSY")
    assert commit == refused
    client.service.stagings.memory.take(-1)
    assert asks(client, b"begin", b"write x 1", b"1", b"commit")[-1] == b"OK 1"


@pytest.mark.parametrize("change", [b"write x", b"cas x 0", b"append x"])
@pytest.mark.parametrize("sizes", [(1, 0, 2), (0, PIECE_BYTES + 1, 5, 2 * PIECE_BYTES, 1), (PIECE_BYTES + 1, 1)])
def test_more_content_belongs_to_the_same_change(client: Client, change: bytes, sizes: tuple[int, ...]) -> None:
    first, *others = blocks = [bytes([65 + at]) * size for at, size in enumerate(sizes)]
    body = [b"%b %d\r\n%b" % (change, len(first), first), *(b"more %d\r\n%b" % (len(each), each) for each in others)]
    assert asks(client, b"begin", *body, b"commit") == [b"OK", *[b"QUEUED"] * len(sizes), b"OK 1"]
    assert asks(client, b"read x") == [b"CONTENTS 1 %d 0" % sum(sizes), b"".join(blocks)]


@pytest.mark.parametrize("before", [[], [b"write x 0", b"", b"check y 0"]])
def test_more_content_needs_a_change_before_it(client: Client, before: list[bytes]) -> None:
    *_, refused, commit = asks(client, b"begin", *before, b"more 1", b"x", b"commit")
    assert b"must follow" in refused
    assert commit.startswith(b"ERR_CMD_ERR nothing was changed")


def with_json(word: bytes, **attributes: str) -> bytes:
    encoded = json.dumps(attributes).encode()
    return b"%b %d\r\n%b" % (word, len(encoded), encoded)


@pytest.mark.parametrize("change", [b"write x 1", b"cas x 0 1"])
def test_a_trailer_adds_attributes_to_the_last_write(client: Client, change: bytes) -> None:
    first = with_json(b"attributes", a="1", b="2")
    body = b"write y 0", b"", first, change, b"1", b"check y *", with_json(b"trailer", b="3", c="4")
    assert asks(client, b"begin", *body, b"commit") == [b"OK", *[b"QUEUED"] * 4, b"OK 2"]
    assert json.loads(asks(client, b"info x")[1])["attributes"] == {"a": "1", "b": "3", "c": "4"}
    assert json.loads(asks(client, b"info y")[1])["attributes"] == {}


def test_a_trailer_adds_attributes_to_a_part(client: Client) -> None:
    asks(client, b"upload-begin x id")
    replies = asks(client, b"begin", b"upload-part x id 1 1", b"1", with_json(b"trailer", etag="e"), b"commit")
    assert replies == [b"OK", b"QUEUED", b"QUEUED", b"OK 0"]
    assert asks(client, b"parts x id 9")[2].endswith(b'{"etag": "e"}')


@pytest.mark.parametrize(
    ("body", "why"),
    [
        ([b"append x 0", b"", with_json(b"trailer")], b"must follow"),
        ([b"write x 0", b"", b"trailer 1", b"{"], b"valid JSON"),
        ([b"write x 0", b"", with_json(b"trailer", a="x" * 5000), with_json(b"trailer", b="x" * 5000)], b"allowed"),
    ],
)
def test_a_bad_trailer_prevents_the_commit(client: Client, body: list[bytes], why: bytes) -> None:
    *_, refused, commit = asks(client, b"begin", *body, b"commit")
    assert why in refused
    assert commit.startswith(b"ERR_CMD_ERR nothing was changed")


def pipelined(*bodies: bytes) -> bytes:
    return b"".join(b"begin\r\n%b\r\ncommit\r\n" % body for body in bodies)


@pytest.fixture
def gateway() -> Client:
    client = Client()
    client.conversation.is_relayed = True
    return client


def test_the_transactions_of_the_gateway_share_a_round_of_replication(gateway: Client) -> None:
    gateway.sends(pipelined(b"write x 1\r\n1", b"check x 0\r\nwrite x 1\r\n2", b"check x 1\r\nwrite y 1\r\n3"))
    assert gateway.backend.changes_waiting == 3
    replies = gateway.takes_all().replace(b"OK\r\nQUEUED\r\n", b"").splitlines()
    assert replies == [b"OK 1", b"QUEUED", b"ERR_VERSION 1 x", b"QUEUED", b"OK 2"]


def test_the_gateway_gets_the_same_replies_as_other_clients(gateway: Client, client: Client) -> None:
    large = b"write large %d\r\n%b" % (PIECE_BYTES + 1, bytes(PIECE_BYTES + 1))
    trailed = b"write x 0\r\n\r\n" + with_json(b"trailer", a="b")
    bodies = trailed, b"read x", b"remove-user anna", large, b"begin", b"abort", b"delete none", b"delete x"
    sent = pipelined(*bodies) + b"begin\r\ncommit\r\nread x\r\nbegin\r\nwrite z 0\r\n\r\n"
    for piece in (sent, b"commit\r\n"):
        gateway.sends(piece)
        client.sends(piece)
        assert gateway.takes_all() == client.takes_all()


def test_each_transaction_of_a_group_that_fails_gets_all_its_replies(gateway: Client) -> None:
    gateway.sends(pipelined(b"delete x", b"delete y"))
    gateway.backend.batches.pop().failed(NotApplied(Reason.EARLIER_TIMEOUT))
    words = [line.split()[0] for line in gateway.takes_all().splitlines()]
    assert words == [b"OK", b"QUEUED", b"ERR_INTERNAL"] * 2
    assert asks(gateway, b"write x 0", b"") == [b"OK 1"]


@pytest.mark.parametrize("size", [1, PIECE_BYTES + 1, 5 * PIECE_BYTES])
def test_a_put_writes_a_file_if_its_bucket_exists(client: Client, size: int) -> None:
    put = with_json(b"attributes", a="b") + b"\r\nonce me %%d put-object b/x/y %d\r\n%b" % (size, bytes(size))
    assert asks(client, put % 1, b"write b/ 0", b"", put % 1) == [
        b"ERR_FILE_NOT_FOUND b/",
        b"OK 1",
        b"ERR_FILE_NOT_FOUND b/",
    ]
    assert asks(client, put % 2, put % 2) == [b"OK 2", b"OK 2"]
    info = json.loads(asks(client, b"info b/x/y")[1])
    assert (info["size"], info["attributes"]) == (size, {"a": "b"})


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        ([b"put-object x 1", b"1"], b"must begin with a bucket"),
        ([b"attributes 2", b"[]", b"put-object b/x 1", b"1"], b"must be an object"),
        ([b"attributes 3", b"{}", b"put-object b/x 1", b"1"], b"announced"),
        ([b"attributes 2", b"{}", b"put-object b/x 1", b"12"], b"announced"),
        ([b"begin", b"put-object b/x 1", b"1", b"commit"], b"put-object is a transaction itself"),
    ],
)
def test_a_bad_put_changes_nothing(client: Client, lines: list[bytes], why: bytes) -> None:
    asks(client, b"write b/ 0", b"")
    assert why in asks(client, *lines)[-1]
    assert client.backend.store.version == 1
