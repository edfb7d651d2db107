"""Dumps show one version however long they take, and need little memory."""

from __future__ import annotations

from itertools import dropwhile
from operator import not_
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.answers import DumpHead, FilePage, Fingerprints
from fileserver.model.commands import Command, Delete, Rename, SetRule, Write
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.errors import Busy, NotApplied, Reason
from fileserver.model.formats.dump_formats import NEWEST_REQUEST
from fileserver.model.keeping.kept import RuleState
from fileserver.model.queries import Dump
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.replies import CHECKING, END, encode_error, encode_stream
from fileserver.protocol.reply_parser import End, ReplyParser
from fileserver.server.service.queries.streams import DUMPS_MAX, PAGE_BYTES, PAGE_ITEMS
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from tests.support.fake_backend import SECOND_US, Client, ManualBackend, Server
from tests.support.protocol.replies import parse

pytestmark = [pytest.mark.full, pytest.mark.covered]

NAMES = st.text("abz", min_size=1, max_size=3).map(str.encode)
CHANGES = st.lists(
    st.one_of(
        st.builds(Write, NAMES, st.binary(max_size=2), st.integers(0, 3)),
        st.builds(Delete, NAMES),
        st.builds(Rename, NAMES, NAMES),
    ),
    max_size=8,
)
DUMPS = st.sampled_from(
    [
        Dump(),
        Dump(b"a", with_details=True),
        Dump(with_details=True, skips_lost=True),
        Dump(b"a", with_details=True, skips_lost=True, with_digests=True),
        Dump(with_settings=True, with_details=True, skips_lost=True, dump_format=NEWEST_REQUEST),
        Dump(with_settings=True, with_details=True, skips_lost=True, dump_format=NEWEST_REQUEST, known=b""),
    ]
)


@pytest.fixture
def client() -> Client:
    return Client()


def write_large(backend: ManualBackend, name: bytes, pieces: int) -> bytes:
    """Write a file of this many pieces, and return its content."""
    content = bytes(PIECE_BYTES) * pieces
    backend.apply(Write(name, as_content(content)))
    return content


def file(name: bytes, version: int, content: bytes = b"x", exptime: int = 0) -> bytes:
    return b"FILE %d %d %d %b\r\n%b\r\n" % (version, len(content), exptime, name, content)


def send_next(client: Client) -> bytes:
    """Let the server produce what it wants to without the client's help, and return what the client can take now."""
    client.server.settle()
    taken = b"".join(client.conversation.output.next_buffers())
    client.conversation.output.sent(len(taken))
    return taken


def test_a_dump_has_names_versions_contents_and_expiry(client: Client) -> None:
    client.backend.apply(Write(b"b", b"\r\n"))
    large = write_large(client.backend, b"a", 3)
    client.backend.apply(Write(b"c", b"", 60))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"dump\r\nstat a\r\n")
    files = file(b"a", 2, large) + file(b"b", 1, b"\r\n") + file(b"c", 3, b"", 50)
    assert client.takes_all() == b"DUMP 3 3\r\n" + files + b"END\r\nSTAT 2 %d 0\r\n" % len(large)


def test_a_dump_has_the_flags_of_its_moment(client: Client) -> None:
    client.sends(b"flags 5 write a 1\r\nx\r\nflags 6 write b 1\r\nx\r\nwrite c 1\r\nx\r\n")
    client.takes_all()
    large = write_large(client.backend, b"0", 16)  # The dump waits for its reader after this file.
    client.sends(b"dump\r\n")
    client.server.complete_all()
    client.backend.apply(Write(b"a", b"new"))
    files = file(b"0", 4, large) + file(b"a 5", 1) + file(b"b 6", 2) + file(b"c", 3)
    assert client.takes_all() == b"DUMP 4 4\r\n" + files + b"END\r\n"


def test_a_dump_of_a_prefix(client: Client) -> None:
    for name in (b"a", b"b", b"b\xf4\x8f\xbf\xbf", b"bc", b"c"):
        client.backend.apply(Write(name, b"x"))
    client.sends(b"dump b\r\ndump x\r\n")
    files = file(b"b", 2) + file(b"bc", 4) + file(b"b\xf4\x8f\xbf\xbf", 3)
    assert client.takes_all() == b"DUMP 5 3\r\n" + files + b"END\r\n" + b"DUMP 5 0\r\nEND\r\n"


def test_a_dump_shows_one_version_and_waits_for_its_reader(client: Client) -> None:
    """What the server holds ready is bounded, and so is each step."""
    backend, count = client.backend, 10 * PAGE_ITEMS
    for number in range(count):
        backend.apply(Write(b"%05d" % number, b"x" * 4096))
    client.sends(b"dump\r\n")
    backend.complete_reads()
    received = b""
    while not received.endswith(b"END\r\n"):
        part = send_next(client)
        assert client.conversation.output.unsent_bytes <= OUTPUT_BYTES_MAX + PAGE_BYTES + 100 * PAGE_ITEMS
        received += part
        backend.apply(Delete(b"%05d" % (count - 1)))
        backend.apply(Write(b"%05d" % (count - 2), b"new"))
        backend.apply(Write(b"new", b"new"))
    files = b"".join(file(b"%05d" % number, number + 1, b"x" * 4096) for number in range(count))
    assert received == b"DUMP %d %d\r\n" % (count, count) + files + b"END\r\n"


def test_a_dump_begins_when_expired_files_are_gone(client: Client) -> None:
    client.backend.apply(Write(b"a", b"x", 10))
    client.backend.apply(Write(b"b", b"x", 99))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"dump\r\n")
    assert client.takes_all() == b""
    client.backend.tick()
    assert client.takes_all() == b"DUMP 3 1\r\n" + file(b"b", 2, exptime=89) + b"END\r\n"


def test_the_reader_of_a_dump_may_disconnect(client: Client) -> None:
    """The store doesn't keep old contents for it any longer, so others can have their dumps."""
    for number in range(3 * PAGE_ITEMS):
        client.backend.apply(Write(b"%05d" % number, b"x" * 4096))
    for _ in range(DUMPS_MAX + 1):
        leaver = Client(client.server)
        leaver.sends(b"dump\r\n")
        client.backend.complete_reads()
        assert send_next(leaver).startswith(b"DUMP")
        leaver.conversation.lose()
        client.server.settle()
    client.sends(b"dump\r\n")
    assert client.takes_all().startswith(b"DUMP")


def test_the_reader_of_a_dump_may_disconnect_before_it_begins(client: Client) -> None:
    client.backend.apply(Write(b"a", b"x", 10))
    client.backend.now_us = 10 * SECOND_US
    for _ in range(DUMPS_MAX + 1):
        leaver = Client(client.server)
        leaver.sends(b"dump\r\n")
        client.server.complete_all()
        leaver.conversation.lose()
    client.backend.tick()
    client.sends(b"dump\r\n")
    assert client.takes_all() == b"DUMP 2 0\r\nEND\r\n"


def test_few_dumps_are_read_at_the_same_time() -> None:
    server = Server()
    large = write_large(server.backend, b"a", 16)
    clients = [Client(server) for _ in range(DUMPS_MAX + 1)]
    for each in clients:
        each.sends(b"dump\r\n")
    server.complete_all()
    assert clients[-1].takes() == b"ERR_BUSY 10 4 other clients are reading dumps from this server\r\n"
    assert server.service.failures == {Busy: 1}
    assert clients[0].takes_all() == b"DUMP 1 1\r\n" + file(b"a", 1, large) + b"END\r\n"
    clients[-1].sends(b"dump\r\n")
    assert clients[-1].takes_all().startswith(b"DUMP")


def test_small_dumps_do_not_wait_for_slow_ones(client: Client) -> None:
    write_large(client.backend, b"a", 16)
    client.backend.apply(Write(b"b", b"x"))
    for _ in range(DUMPS_MAX):
        Client(client.server).sends(b"dump\r\n")
    client.server.complete_all()
    client.sends(b"dump b\r\ndump none\r\n")
    assert client.takes_all() == b"DUMP 2 1\r\n" + file(b"b", 2) + b"END\r\nDUMP 2 0\r\nEND\r\n"
    for request in b"dump\r\n", b"export b\r\n":
        client.sends(request)
        assert client.takes_all().startswith(b"ERR_BUSY")


def test_a_dump_that_takes_too_much_memory_ends(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Files that change before their turn are kept for it. The other dumps go on."""
    backend, content = client.backend, b"x" * 4096
    for number in range(4000):
        backend.apply(Write(b"%05d" % number, content))
    other = Client(client.server)
    client.sends(b"dump\r\n")
    other.sends(b"dump 00\r\n")
    backend.complete_reads()
    received = send_next(client) + send_next(client)
    client.service.tick()
    monkeypatch.setattr("fileserver.server.service.queries.streams.SAVED_BYTES_MAX", 100 * 4096)
    for number in range(1000, 1200):
        backend.apply(Write(b"%05d" % number, b""))
    client.service.tick()
    received += client.takes_all()
    assert received.endswith(b"x\r\nERR_BUSY 10 the files change faster than the client reads them\r\n")
    assert client.service.failures == {Busy: 1}
    assert other.takes_all().endswith(b"END\r\n")


def test_a_dump_fails_with_the_wait_for_expired_files(client: Client) -> None:
    client.backend.apply(Write(b"a", b"x", 10))
    client.backend.now_us = 10 * SECOND_US
    client.sends(b"dump\r\n")
    client.server.complete_all()
    client.backend.tick(NotApplied(Reason.OTHER, ("no leader",)))
    assert client.takes_all() == b"ERR_INTERNAL not applied: no leader\r\n"


@pytest.mark.parametrize("request_line", [b"dump\r\n", b"list\r\n"])
def test_a_timeout_is_counted_and_fails_the_requests_behind_it(client: Client, request_line: bytes) -> None:
    """Otherwise each pipelined request would wait for a timeout of its own."""
    client.backend.apply(Write(b"a", b"x", 10))
    client.backend.now_us = 10 * SECOND_US
    client.sends(request_line + b"list\r\nwrite b 1\r\nx\r\n")
    client.server.complete_all()
    timeout = NotApplied(Reason.OTHER, ("no leader",), waited_seconds=15)
    client.backend.tick(timeout)
    assert client.takes_all() == encode_error(timeout) + 2 * encode_error(NotApplied(Reason.EARLIER_TIMEOUT))
    assert client.service.failures == {NotApplied: 3}


@pytest.mark.parametrize("others", [0, 20_000])
def test_a_dump_leaves_out_the_content_that_the_client_has(client: Client, others: int) -> None:
    def dump(known: bytes) -> tuple[bytes, dict[bytes, object]]:
        query = Dump(with_settings=True, with_details=True, skips_lost=True, dump_format=NEWEST_REQUEST, known=known)
        parser = ReplyParser()
        parser.feed(client.asks(b"".join(encode_request(query))))
        items = [*iter(parser.next_item, None)]
        contents = {name: file.content for it in items if isinstance(it, FilePage) for name, file in it.files}
        return b"".join(it.packed for it in items if isinstance(it, Fingerprints)), contents

    client.asks(b"write a 1\r\nx\r\nwrite b 1\r\ny\r\n")
    packed, contents = dump(b"")
    assert contents == {b"a": b"x", b"b": b"y"}
    client.asks(b"rename a c\r\npatch b 0 1\r\nz\r\n")
    known = [packed[:16], packed[16:], *(b"%c%015d" % (43 + number % 80, number) for number in range(others))]
    assert dump(b"".join(sorted(known)))[1] == {b"b": b"z", b"c": b""}


def test_a_dump_passes_many_newer_files_in_several_turns(client: Client) -> None:
    large = write_large(client.backend, b"a", 16)  # The dump waits for its reader after this file.
    client.backend.apply(Write(b"z", b"x"))
    client.sends(b"dump\r\n")
    client.server.complete_all()
    client.backend.apply(*[Write(b"new%d" % number, b"") for number in range(20 * PAGE_ITEMS)])
    parts = [client.takes()]
    for _ in range(200):
        client.server.turn()
        parts.append(client.takes())
    assert b"".join(parts) == b"DUMP 2 2\r\n" + file(b"a", 1, large) + file(b"z", 2) + b"END\r\n"
    assert [*dropwhile(not_, reversed(parts))].count(b"") > 2


@pytest.mark.parametrize("newer_files", [1, 3 * PAGE_ITEMS])
def test_a_backup_ends_after_its_last_file_although_newer_files_follow(client: Client, newer_files: int) -> None:
    large = write_large(client.backend, b"a", 16)  # The dump waits for its reader after this file.
    client.sends(b"salvage-all 12\r\n")
    client.server.complete_all()
    client.backend.apply(*[Write(b"new%d" % number, b"") for number in range(newer_files)])
    reply = b"".join(iter(lambda: send_next(client), b""))
    assert reply.partition(large)[2] == b"\r\nEND\r\n"


def dump_during(client: Client, query: Dump, rounds: list[list[Command]]) -> bytes:
    """Return a dump with tiny pages. After each of its items, apply a round of changes, and let a second pass."""
    backend = client.backend
    remaining_rounds = iter(rounds)
    reply = b""
    with patch("fileserver.server.service.queries.streams._HALF_PAGE_ITEMS", 2):
        for pieces in encode_stream(query, client.service.streams.open(client.conversation, query)):
            reply += b"".join(pieces)
            if changes := next(remaining_rounds, None):
                backend.apply(*changes)
                backend.now_us += SECOND_US
                backend.tick()
    return reply


@given(DUMPS, st.booleans(), CHANGES, st.lists(CHANGES, max_size=6))
def test_changes_during_a_dump_only_add_keep_alives_before_its_last_file(
    query: Dump, keeps_versions: bool, earlier: list[Command], rounds: list[list[Command]]
) -> None:
    def files_in(reply: bytes) -> list[object]:
        head, *items, last = parse([reply])
        assert isinstance(head, DumpHead)
        assert last == End()
        return [head, *(each for item in items if isinstance(item, FilePage) for each in item.files)]

    client = Client()
    if keeps_versions:
        client.backend.apply(SetRule(b"", RuleState.KEEPING.value, 0, 2))
    for change in earlier:
        client.backend.apply(change)
    undisturbed = dump_during(client, query, [])
    reply = dump_during(client, query, rounds)
    assert files_in(reply) == files_in(undisturbed)
    assert not reply.endswith(CHECKING + END), "clients before 0.12.0 refuse this"
