"""`log`, `entry`, `client`, and `read` of an earlier version."""

from __future__ import annotations

import pytest

from fileserver.model.commands import Append, Delete, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.server.service.queries.streams import COLLECTED_MAX
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from fileserver.store.tables.history.history import History
from tests.stage6_speed.counting import lines_run
from tests.support.fake_backend import SECOND_US, Client

pytestmark = pytest.mark.covered


@pytest.fixture
def client() -> Client:
    """A client of a server on which a few changes were made."""
    client = Client()
    client.sends(b"client anna\r\nwrite a/x 3\r\none\r\nappend a/x 3\r\ntwo\r\n")
    assert client.takes_all() == b"OK\r\nOK 1\r\nOK 2\r\n"
    client.backend.apply(Write(b"b", b"short-lived", 1))
    client.backend.apply(Delete(b"a/x"))
    client.backend.now_us = 7 * SECOND_US
    client.backend.tick()
    return client


def asks(client: Client, request: bytes) -> bytes:
    client.sends(request + b"\r\n")
    return client.takes_all()


def logged(*lines: bytes) -> bytes:
    content = b"".join(line + b"\n" for line in lines)
    return b"LOG %d\r\n%b\r\n" % (len(content), content)


ONE, TWO, THREE = b"1 write a/x 3 7 anna", b"2 append a/x 3 7 anna", b"3 write b 11 7 -"
FOUR, FIVE = b"4 delete a/x 0 7 -", b"5 expire b 0 6 -"


def test_a_log_lists_changes_oldest_first(client: Client) -> None:
    assert asks(client, b"log") == logged(ONE, TWO, THREE, FOUR, FIVE)
    assert asks(client, b"log 2 3") == logged(TWO, THREE)
    assert asks(client, b"log 4") == logged(FOUR, FIVE)
    assert asks(client, b"log 1 99 a/") == logged(ONE, TWO, FOUR)
    assert asks(client, b"log 6") == logged()


def test_an_entry_is_what_one_change_wrote(client: Client) -> None:
    assert asks(client, b"entry 2") == b"ENTRY 2 append 3 a/x\r\ntwo\r\n"
    assert asks(client, b"entry 5") == b"ENTRY 5 expire 0 b\r\n\r\n"
    assert asks(client, b"entry 6") == asks(client, b"entry 0") == b"ERR_FILE_NOT_FOUND\r\n"


def test_a_file_can_be_read_as_a_change_left_it(client: Client) -> None:
    assert asks(client, b"read a/x 1") == b"CONTENTS 1 3 0\r\none\r\n"
    assert asks(client, b"read a/x 2") == b"CONTENTS 2 6 0\r\nonetwo\r\n"
    assert asks(client, b"read b 3") == b"CONTENTS 3 11 1\r\nshort-lived\r\n"


def test_a_part_of_a_file(client: Client) -> None:
    client.sends(b"write x 10 60\r\n0123456789\r\n")
    assert client.takes_all() == b"OK 6\r\n"
    assert asks(client, b"range x 2 3") == b"CONTENTS 6 3 60 10\r\n234\r\n"
    assert asks(client, b"range x 8 99") == b"CONTENTS 6 2 60 10\r\n89\r\n"
    assert asks(client, b"range x 0 0") == asks(client, b"range x 10 1") == b"CONTENTS 6 0 60 10\r\n\r\n"
    assert asks(client, b"range a/x 2 3 2") == b"CONTENTS 2 3 0 6\r\netw\r\n"
    assert asks(client, b"range none 0 1") == asks(client, b"range a/x 0 1 4") == b"ERR_FILE_NOT_FOUND\r\n"


@pytest.mark.parametrize("request_line", [b"read a/x 4", b"read b 5", b"read b 1", b"read a/x 6", b"read none 2"])
def test_a_version_of_another_file_or_of_none(client: Client, request_line: bytes) -> None:
    assert asks(client, request_line) == b"ERR_FILE_NOT_FOUND\r\n"


def test_what_is_gone() -> None:
    """Contents go first, then the changes themselves. A file's present version can always be read."""
    client = Client()
    client.backend.store.history = History(2 * PIECE_BYTES, changes_min=2)
    client.asks(b"set-net 0\n")
    client.backend.apply(Write(b"old", b"content"))
    for _ in range(3):
        client.backend.apply(Write(b"x", b"x" * PIECE_BYTES))
    assert asks(client, b"entry 1") == asks(client, b"read x 2") == b"ERR_GONE 4\r\n"
    assert asks(client, b"read old 1") == b"CONTENTS 1 7 0\r\ncontent\r\n"
    assert asks(client, b"log 1 1") == logged(b"1 write old 7 0 -")
    for _ in range(300):
        client.backend.apply(Append(b"x", b"x" * PIECE_BYTES, 1 << 20))
        client.backend.apply(Delete(b"x"))
    first = client.backend.store.history.first_version
    assert first > 1
    assert asks(client, b"log 1") == b"ERR_GONE %d\r\n" % first
    assert asks(client, b"log").startswith(b"LOG ")


def test_a_long_log_takes_several_turns() -> None:
    client = Client()
    client.backend.apply(*[Write(b"x", b"")] * 6000)
    client.sends(b"log\r\n")
    client.backend.complete_reads()
    assert client.server.turn()
    assert client.takes() == b""
    client.backend.apply(Write(b"late", b""))
    reply = client.takes_all()
    assert reply.count(b"\n") == 6000 + 2
    assert b"late" not in reply


def test_the_log_of_a_prefix_costs_what_it_lists(monkeypatch) -> None:
    monkeypatch.setattr("fileserver.store.tables.history.name_index.CHUNK_CHANGES", 100)

    def cost(others: int) -> int:
        client = Client()
        client.backend.apply(Write(b"a/1", b""), *[Write(b"b", b"")] * others, Write(b"a/2", b""))
        assert client.asks(b"log 0 0 a/\r\n").count(b" write a/") == 2
        return lines_run(lambda: client.asks(b"log 0 0 a/\r\n"))

    assert cost(2200) - cost(200) <= 10 * 20


def test_a_long_log_of_a_prefix_is_complete_although_the_history_moves_on(monkeypatch) -> None:
    monkeypatch.setattr("fileserver.store.tables.history.name_index.CHUNK_CHANGES", 100)
    client = Client()
    client.backend.apply(*[Write(b"a", b""), Write(b"b", b"")] * 3000)
    client.sends(b"log 2 5998 a\r\n")
    client.backend.complete_reads()
    assert client.server.turn()
    assert client.takes() == b""
    client.backend.store.skip_versions()
    assert [int(line.split()[0]) for line in client.takes_all().splitlines()[1:-1]] == [*range(3, 5998, 2)]


def test_refused_logs_that_nobody_reads_do_not_hold_up_lists() -> None:
    client = Client()
    client.backend.store.skip_versions()
    size = OUTPUT_BYTES_MAX - len(b"CONTENTS 1000000000001 1048576 0\r\n\r\n")
    assert client.asks(b"write x %d\r\n%b\r\n" % (size, bytes(size))).startswith(b"OK")
    for _ in range(COLLECTED_MAX):
        deaf = Client(client.server)
        deaf.sends(b"read x\r\nlog 1\r\n")
        client.server.complete_all()
        assert deaf.conversation.output.buffers[-1].startswith(b"ERR_GONE")
    assert client.asks(b"list\r\n").startswith(b"LIST")
