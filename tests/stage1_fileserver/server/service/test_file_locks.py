"""The requests with which mounts follow files and lock them, from the encoder to the parser of replies."""

from __future__ import annotations

import pytest

from fileserver.model.answers import Locks
from fileserver.model.commands import CheckIdentity, CheckLease, Proposal, SetAttributes, SetLease, SetLocks, Write
from fileserver.model.errors import DENIED, LEASE_LOST, LOCKED, NOT_FOUND, NotApplied, Reason
from fileserver.model.keeping.kept import At
from fileserver.model.locks.file_locks import Claim, parse_spans
from fileserver.model.queries import FindFile, Info, ListFiles, ListLocks, ReadRange
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.requests import ASK_FOR_CODES, Request
from tests.support.fake_backend import Client
from tests.support.protocol.replies import parse
from tests.support.protocol.sessions import signed_in, user

pytestmark = pytest.mark.covered

BEGIN = Proposal((SetLease(b"", b"one", 10, is_new=True),))
LOCK = Proposal((SetLocks(b"d/a", 1, b"one", b"x0-5,s9-10"),))
SET_MODE = Proposal((SetAttributes(b"d/a", (("mode", "0600"),)),))


def replies(client: Client, request: Request) -> list:
    return parse([client.asks(ASK_FOR_CODES + b"".join(encode_request(request)))])


def reply(client: Client, request: Request):
    return replies(client, request)[-1]


@pytest.fixture
def client() -> Client:
    client = Client()
    assert client.asks(b"keep 1 0 0\r\nwrite d/a 1\r\nx\r\n") == b"OK\r\nOK 1\r\n"
    return client


def test_every_reply_with_details_has_the_identity(client: Client) -> None:
    assert reply(client, FindFile(1)) == NOT_FOUND
    for version, change in (1, b""), (2, b"append d/a 1\r\ny\r\n"), (3, b"set-attributes d/a\r\n"):
        client.asks(change + b"touch d/a 0\r\n")
        queries = (
            *(Info(b"d/a", version=at) for at in (None, At(1), At(version))),
            *(ReadRange(b"d/a", 0, 1, at, with_details=True, with_identity=True) for at in (None, At(version))),
        )
        files = [reply(client, each).file for each in queries]
        files += dict(replies(client, ListFiles(b"d/", with_details=True))[0].files).values()
        assert [file.identity for file in files] == [1] * 6
    client.asks(b"rename d/a b\r\n")
    found = reply(client, FindFile(1))
    assert (found.name, found.file.version, found.file.identity) == (b"b", 4, 1)
    client.asks(b"delete b\r\n")
    assert reply(client, FindFile(1)) == NOT_FOUND


def test_released_clients_get_the_replies_that_they_know(client: Client) -> None:
    assert reply(client, SET_MODE) == 2
    assert client.asks(b"fetch d/a 0 1\r\n") == b'CONTENTS 2 1 0 1 @0 {"mode": "0600"}\r\nx\r\n'
    assert client.asks(b"excerpt d/a 0 1\r\n") == b'CONTENTS 2 1 0 1 #1 @0 {"mode": "0600"}\r\nx\r\n'
    assert b'FILE 2 1 0 d/a @0 {"mode": "0600"}\r\n' in client.asks(b"export\r\n")
    assert client.asks(b"watch 1\r\n") == b"WATCH 1\r\nEVENT 2 write 1 0 - d/a\r\nx\r\n"


def test_clients_cannot_choose_an_identity(client: Client) -> None:
    for change in (b"set-attributes d/a\r\n", b"write b 0\r\n\r\n"):
        assert client.asks(b'attributes 10\r\n{"":"0 1"}\r\n' + change).startswith(b"ERR_CMD_ERR the key")


def test_a_lease_begins_in_an_empty_store() -> None:
    assert reply(Client(), BEGIN) == 0


def test_holders_see_that_their_locks_are_wanted(client: Client) -> None:
    assert reply(client, ListLocks(b"one", 1)) == LEASE_LOST
    assert [reply(client, each) for each in (BEGIN, ListLocks(b"one", 1), LOCK)] == [1, Locks([]), 1]
    client.asks(b"lease two 10 1 d/\r\n")
    assert reply(client, Proposal((SetLocks(b"d/a", 1, b"two", b"s4-5"),))) == LOCKED
    assert reply(client, ListLocks(b"two", 1)) == Locks([Claim(b"one", parse_spans(b"x0-5,s9-10"), is_wanted=True)])


def test_a_transaction_says_that_its_lease_is_lost(client: Client) -> None:
    fenced = Proposal((CheckLease(b"one"), CheckIdentity(b"d/a", 1), Write(b"b", b"")), is_transaction=True)
    assert [reply(client, each) for each in (fenced, BEGIN, fenced)] == [LEASE_LOST, 1, 2]


@pytest.mark.parametrize("line", [b"lease %b 1 1" % (b"x" * 65), b"lease \xc3\xa9 1 1", b"lease x 61 1", b"find x"])
def test_bad_fields_are_refused(client: Client, line: bytes) -> None:
    assert client.asks(line + b"\r\n").startswith(b"ERR_CMD_ERR")


@pytest.mark.parametrize("reason", [Reason.MEMORY_FULL, Reason.DISK_FULL])
def test_locks_work_on_a_full_server(client: Client, reason: Reason) -> None:
    client.backend.refused = NotApplied(reason)
    release = Proposal((SetLocks(b"d/a", 1, b"one", b""),))
    assert [reply(client, each) for each in (BEGIN, LOCK, BEGIN, release)] == [1] * 4
    assert reply(client, SET_MODE).reason is reason
    deleting = b"begin\r\ncheck-lease one\r\ncheck-identity d/a 1\r\ndelete d/a\r\ncommit\r\n"
    assert client.asks(deleting).endswith(b"QUEUED\r\nOK 2\r\n")


def test_files_and_locks_are_hidden_from_those_who_may_not_read_them(client: Client) -> None:
    users = user(b"add-user", b"root", b"admin") + b"auth root token-of-root\r\n"
    client.asks(users + user(b"add-user", b"eve", b"read e/") + b"remove-user anyone\r\n")
    assert [reply(client, each) for each in (BEGIN, LOCK, SET_MODE)] == [1, 1, 2]
    eve, stranger = signed_in(client.server, b"eve"), Client(client.server)
    assert eve.asks(b"lease hers 10 1\r\n") == b"OK 2\r\n"
    assert [reply(eve, ListLocks(lease, 1)) for lease in (b"hers", b"one")] == [Locks([]), LEASE_LOST]
    assert reply(eve, FindFile(1)) == reply(stranger, FindFile(1)) == NOT_FOUND
    assert reply(stranger, ListLocks(b"one", 1)) == reply(stranger, Proposal((CheckLease(b"one"),))) == DENIED
    assert len(reply(client, ListLocks(b"one", 1)).claims) == 1
