"""`keep`, `incr` and conditional `touch` in the line protocol."""

from __future__ import annotations

import pytest

from fileserver.model.commands import KEEP_EXPTIME, AddToCounter, CasKeepingExpiry, Fetch, WriteKeepingExpiry
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import TOO_LARGE
from fileserver.protocol.reply_parser import Counted, ReplyParser
from tests.support.fake_backend import Client, Server
from tests.support.line_client import change
from tests.support.store.commands import new_store, once, propose, restored, run, write

pytestmark = pytest.mark.covered

SECOND = 1_000_000
HIGHEST = 2**63 - 1
LOWEST = -(2**63)


@pytest.fixture
def client():
    return Client(Server(), max_file_bytes=4 * PIECE_BYTES)


@pytest.mark.parametrize(
    "command", [WriteKeepingExpiry(b"a", b"2"), CasKeepingExpiry(b"a", b"2", 1), AddToCounter(b"a", 1, 60)]
)
def test_the_deadline_stays_exactly_as_it_was(command):
    store = new_store()
    run(store, write(b"a", b"1", 10), clock_us=123)
    run(store, propose(command), clock_us=10 * SECOND + 122)
    assert store.lookup(b"a").content == b"2"
    store.advance(10 * SECOND + 123)
    assert store.lookup(b"a") is None


def test_a_released_write_never_keeps_the_deadline():
    store = new_store(cluster_version=6)
    run(store, write(b"a", b"1", 10), write(b"a", b"2", KEEP_EXPTIME, flags=1))
    assert store.lookup(b"a").deadline_us == 0


@pytest.mark.parametrize("size", [1, PIECE_BYTES + 1])
@pytest.mark.parametrize("start", [b"write a", b"cas a 1", b"once me 1 cas a *", b"flags 3 write a"])
def test_keep_preserves_a_touch_that_came_after_the_read(client, start, size):
    client.asks(b"write a 0\r\n\r\ntouch a 60\r\n")
    assert client.asks(b"%b %d keep\r\n%b\r\n" % (start, size, bytes(size))) == b"OK 2\r\n"
    assert client.asks(b"stat a\r\n") == b"STAT 2 %d 60\r\n" % size


def test_a_new_file_never_expires_with_keep(client):
    client.asks(b"write a 0 KEEP\r\n\r\ncas b 0 0 keep\r\n\r\n")
    assert client.asks(b"stat a\r\nstat b\r\n") == b"STAT 1 0 0\r\nSTAT 2 0 0\r\n"
    assert client.asks(b"cas a 2 0 keep\r\n\r\ncas c 1 0 keep\r\n\r\n") == b"ERR_VERSION 1\r\nERR_FILE_NOT_FOUND\r\n"


def test_the_content_of_a_mistyped_write_is_not_executed(client):
    client.asks(change("write", "a", b"1"))
    assert b"OK" not in client.asks(b"wrte b 8 keep\r\ndelete a\r\n")
    assert client.backend.store.lookup(b"a")


def test_touch_renews_only_the_named_version(client):
    assert client.asks(b"touch a 60 1\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    client.asks(b"write a 0 5\r\n\r\n")
    assert client.asks(b"touch a 60 2\r\ntouch a 60 0\r\nstat a\r\n") == b"ERR_VERSION 1\r\n" * 2 + b"STAT 1 0 5\r\n"
    assert client.asks(b"once me 1 touch a 60 1\r\nstat a\r\n") == b"OK 1\r\nSTAT 1 0 60\r\n"


def test_the_exptime_of_incr_applies_only_to_a_new_counter(client):
    assert client.asks(b"incr a 5 60\r\nincr a -7 9\r\nincr a\r\n") == b"VALUE 1 5\r\nVALUE 2 -2\r\nVALUE 3 -1\r\n"
    assert client.asks(b"read a\r\n") == b"CONTENTS 3 2 60\r\n-1\r\n"
    assert client.asks(b"incr b\r\nincr b 0 9\r\nstat b\r\n").endswith(b"STAT 5 1 0\r\n")


def test_a_counter_starts_a_new_window_at_the_instant_of_its_expiry():
    store = new_store()
    hit = propose(AddToCounter(b"a", 1, 1))
    counts = [run(store, hit, clock_us=clock_us)[0].content for clock_us in (0, SECOND - 1, SECOND)]
    assert counts == [b"1", b"2", b"1"]
    assert store.lookup(b"a").deadline_us == 2 * SECOND


@pytest.mark.parametrize(
    ("content", "amount", "expected"),
    [
        (b" \t41\r\n", 1, 42),
        (b"+" + b"0" * 40 + b"7", 1, 8),
        (b"-0", LOWEST, LOWEST),
        (b"%d" % LOWEST, HIGHEST, -1),
        (b"%d" % (HIGHEST - 1), 1, HIGHEST),
    ],
)
def test_counters_as_people_write_them(client, content, amount, expected):
    client.asks(change("write", "a", content))
    parser = ReplyParser()
    parser.feed(client.asks(b"incr a %d\r\n" % amount))
    assert parser.next_item() == Counted(2, expected)


@pytest.mark.parametrize(
    ("content", "amount"),
    [
        *((content, b"1") for content in (b"", b" ", b"1.0", b"1_0", b"1 2", b"- 1", b"0x1", "\u0663".encode())),
        pytest.param(b"1" + b" " * 4096, b"1", id="too large"),
        (b"%d" % HIGHEST, b"1"),
        (b"%d" % LOWEST, b"-1"),
        (b"%d" % (HIGHEST + 1), b"-1"),
        *((b"-1", amount) for amount in (b"x", b"1.5", b"%d" % (HIGHEST + 1), b"1 -1", b"1 keep")),
    ],
)
def test_anything_else_is_refused_and_changes_nothing(client, content, amount):
    client.asks(change("write", "a", content))
    assert client.asks(b"incr a %b\r\n" % amount).startswith(b"ERR_CMD_ERR")
    assert client.asks(b"stat a\r\n") == b"STAT 1 %d 0\r\n" % len(content)


def test_a_counter_respects_the_maximum_file_size():
    assert run(new_store(), propose(AddToCounter(b"a", 100, size_max=2))) == [TOO_LARGE]


def test_a_repeated_incr_gets_its_own_number_even_after_a_snapshot():
    store = new_store()
    request = once(b"me", 1, propose(AddToCounter(b"a", LOWEST, 60)))
    first, _, repeated = run(store, request, propose(AddToCounter(b"a")), request)
    assert first.content == b"%d" % LOWEST
    assert repeated == first
    assert run(restored(store.snapshot()), request) == [first]


def test_of_other_files_only_the_version_is_remembered():
    request = once(b"me", 1, propose(Fetch(b"a", 60)))
    version, _, repeated = run(new_store(), write(b"a", bytes(1000)), request, request)
    assert repeated == version


def test_all_three_see_the_earlier_changes_of_their_transaction(client):
    requests = b"begin\r\nincr a 1 5\r\ntouch a 60 1\r\nwrite a 1 keep\r\n7\r\nincr a\r\ncommit\r\n"
    assert client.asks(requests).endswith(b"OK 3\r\n")
    assert client.asks(requests).endswith(b"ERR_VERSION 4 a\r\n")
    assert client.asks(b"read a\r\n") == b"CONTENTS 3 1 60\r\n8\r\n"
