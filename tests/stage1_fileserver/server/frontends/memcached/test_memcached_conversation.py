"""Conversations with memcached's clients. The replies are those of memcached 1.6.18."""

from __future__ import annotations

import tracemalloc
from functools import partial

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.commands import EXPIRE_NOW, Proposal, Write
from fileserver.model.errors import Busy, Error, NotApplied, OutcomeUnknown, Reason, Redirect
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.frontends.memcached.fields import seconds_to_live
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from fileserver.server.service.scheduler import BUDGET_MAX, ITEM_COST
from tests.support.fake_backend import SECOND_US, Client, Server

DAY = 24 * 3600


@pytest.fixture
def server() -> Server:
    return Server()


class Memcached(Client):
    def __init__(self, server: Server, *, allow_flush: bool = False) -> None:
        super().__init__(server, partial(MemcachedConversation, allow_flush=allow_flush))


def lines(text: bytes) -> bytes:
    """Return the text with line ends as the protocol has them."""
    return text.replace(b"\n", b"\r\n")


@pytest.fixture
def client(server: Server) -> Memcached:
    return Memcached(server)


@pytest.mark.parametrize(
    ("said", "replies"),
    [
        (b"set a 5 0 2\nhi\nget a b\n", b"STORED\nVALUE a 5 2\nhi\nEND\n"),
        (
            b"set a 0 0 0\n\nset b 9 0 1\nx\ngets b a\n",
            b"STORED\n" * 2 + b"VALUE b 9 1 2\nx\nVALUE a 0 0 1\n\nEND\n",
        ),
        (b"add a 1 0 1\nx\nadd a 2 0 1\ny\nget a\n", b"STORED\nNOT_STORED\nVALUE a 1 1\nx\nEND\n"),
        (b"replace a 0 0 1\nx\n", b"NOT_STORED\n"),
        (b"set a 1 0 1\nx\nreplace a 2 0 1\ny\nget a\n", b"STORED\n" * 2 + b"VALUE a 2 1\ny\nEND\n"),
        (b"append a 0 0 1\nx\nprepend a 0 0 1\nx\n", b"NOT_STORED\n" * 2),
        (
            b"set a 7 0 1\n2\nappend a 0 0 1\n3\nprepend a 0 0 1\n1\nget a\n",
            b"STORED\n" * 3 + b"VALUE a 7 3\n123\nEND\n",
        ),
        (b"cas a 0 0 1 1\nx\ncas a 0 0 1 0\nx\n", b"NOT_FOUND\n" * 2),
        (b"set a 0 0 1\nx\ncas a 0 0 1 0\ny\ncas a 0 0 1 1\nz\n", b"STORED\nEXISTS\nSTORED\n"),
        (b"delete a\nset a 0 0 1\nx\ndelete a 0\n", b"NOT_FOUND\nSTORED\nDELETED\n"),
        (
            b"incr n 1\nset n 3 0 2\n10\nincr n 5\ndecr n 6\ndecr n 99\n",
            b"NOT_FOUND\nSTORED\n15\n9\n0\n",
        ),
        (
            b"set n 0 0 1\nx\nincr n 1\n",
            b"STORED\nCLIENT_ERROR cannot increment or decrement non-numeric value\n",
        ),
        (b"touch a 9\nset a 0 0 1\nx\ntouch a 9\nmg a t\n", b"NOT_FOUND\nSTORED\nTOUCHED\nHD t9\n"),
        (
            b"set a 4 0 1\nx\ngats 9 b a\nmg a t\n",
            b"STORED\nVALUE a 4 1 1\nx\nEND\nHD t9\n",
        ),
        (b"version\nverbosity 1\nmn\n", b"VERSION 1.6.18\nOK\nMN\n"),
        (b"verbosity\nverbosity foo bar my\nstats reset\nstats foo\n", b"ERROR\nERROR\nRESET\nERROR\n"),
        (b"foo\n\nget\nset a 0 0\nGET a\nmn\n", b"ERROR\n" * 5 + b"MN\n"),
    ],
)
def test_replies(client: Memcached, said: bytes, replies: bytes) -> None:
    assert client.asks(lines(said)) == lines(replies)


@pytest.mark.parametrize("flags", [0, 5])
@pytest.mark.parametrize("chunk_bytes", [1, 16, 100])
def test_any_chunks(client: Memcached, flags: int, chunk_bytes: int) -> None:
    said = b"set a %d 0 4\r\n\r\n\r\n\r\nget a\r\nincr a x\r\nmn\r\n" % flags
    for start in range(0, len(said), chunk_bytes):
        client.sends(said[start : start + chunk_bytes])
    replies = client.takes_all()
    assert replies.startswith(b"STORED\r\nVALUE a %d 4\r\n\r\n\r\n\r\nEND\r\nCLIENT_ERROR " % flags)
    assert replies.endswith(b"MN\r\n")


@pytest.mark.parametrize(
    ("command", "replies"),
    [
        (b"set a 0 -1 1\ny\n", b"STORED\nEND\n"),
        (b"add a 0 -1 1\ny\n", b"NOT_STORED\nVALUE a 0 1\nx\nEND\n"),
        (b"add b 0 -1 1\ny\n", b"STORED\nVALUE a 0 1\nx\nEND\n"),
        (b"replace b 0 -1 1\ny\n", b"NOT_STORED\nVALUE a 0 1\nx\nEND\n"),
        (b"cas a 0 -1 1 1\ny\n", b"STORED\nEND\n"),
        (b"cas a 0 -1 1 9\ny\n", b"EXISTS\nVALUE a 0 1\nx\nEND\n"),
        (b"touch a -1\n", b"TOUCHED\nEND\n"),
        (b"gat -1 a\n", b"VALUE a 0 1\nx\nEND\nEND\n"),
        (b"set a 0 1000000000 1\ny\n", b"STORED\nEND\n"),
    ],
)
def test_what_has_expired_already_ends_the_file(client: Memcached, command: bytes, replies: bytes) -> None:
    client.asks(b"set a 0 0 1\r\nx\r\n")
    assert client.asks(lines(command + b"get a b\n")) == lines(replies)


def test_a_large_value_that_has_expired_already_takes_no_memory() -> None:
    client = Memcached(Server())
    client.sends(b"set a 0 -1 300000\r\n" + bytes(290_000))
    assert client.service.stagings.memory.used_bytes == 0
    assert client.asks(bytes(10_000) + b"\r\n") == b"STORED\r\n"


def test_more_than_30_days_are_a_date() -> None:
    now = 2_000_000_000.9
    times = [b"0", b"1", b"%d" % (30 * DAY), b"%d" % (30 * DAY + 1), b"2000000005", b"2000000000", b"-5"]
    expected = [0, 1, 30 * DAY, EXPIRE_NOW, 5, EXPIRE_NOW, EXPIRE_NOW]
    assert [seconds_to_live(each, now) for each in times] == expected


def test_a_value_that_is_due_is_not_seen_again(server: Server, client: Memcached) -> None:
    client.asks(b"set a 0 1 1\r\nx\r\n")
    server.backend.now_us = SECOND_US
    assert client.asks(b"get a\r\n") == b""
    server.backend.tick()
    assert client.takes() == b"END\r\n"


def test_noreply_silences_results_and_errors(client: Memcached) -> None:
    said = [
        b"set a 0 0 1 noreply\r\n1\r\n",
        b"set a x 0 1 noreply\r\n1\r\n",
        b"set a 0 0 %d noreply\r\n%b\r\n" % (2**20 + 1, bytes(2**20 + 1)),
        b"add a 0 0 1 noreply\r\n2\r\n",
        b"cas a 0 0 1 99 noreply\r\n2\r\n",
        b"incr a 2 noreply\r\n",
        b"incr a x noreply\r\n",
        b"touch b 0 noreply\r\n",
        b"delete b noreply\r\n",
        b"flush_all noreply\r\n",
        b"verbosity 1 noreply\r\n",
    ]
    assert client.asks(b"".join(said) + b"get a noreply\r\n") == b"VALUE a 0 1\r\n3\r\nEND\r\n"


def test_a_failure_is_told_to_those_who_expect_a_reply(server: Server, client: Memcached) -> None:
    client.sends(b"set a 0 0 1 noreply\r\nx\r\nset b 0 0 1\r\nx\r\n")
    server.backend.batches.pop().failed(OutcomeUnknown(Reason.OTHER, ("no leader",)))
    assert client.takes() == b"SERVER_ERROR INTERNAL outcome unknown: no leader\r\n"
    server.backend.refused = Busy(Reason.OTHER, ("too much",))
    assert client.asks(b"incr b 1 noreply\r\nincr b 1\r\nget b\r\n") == b"SERVER_ERROR BUSY 1 too much\r\nEND\r\n"


@pytest.mark.parametrize(
    ("error", "reply"),
    [
        (Redirect("localhost:8081"), b"SERVER_ERROR REDIRECT localhost:8081"),
        (NotApplied(Reason.NO_LEADER, (), 5), b"SERVER_ERROR INTERNAL not applied: no leader is known (waited 5 s)"),
    ],
)
def test_a_failed_lookup(server: Server, client: Memcached, error: Error, reply: bytes) -> None:
    client.sends(b"get a\r\nmg b v\r\n")
    server.backend.reads.pop().failed(error)
    assert client.takes_all().splitlines() == [reply] * 2


@pytest.mark.parametrize("line", [b"set a 0 0 1\r\n", b"set a 0 0 1 noreply\r\n", b"ms a 1\r\n"])
def test_a_plain_set_is_a_plain_write(server: Server, client: Memcached, line: bytes) -> None:
    """The store has a fast path for these."""
    client.sends((line + b"x\r\n") * 3)
    (batch,) = server.backend.batches
    assert batch.proposals == [Proposal((Write(b"a", b"x"),))] * 3


def test_groups_stay_within_the_budget(server: Server, client: Memcached) -> None:
    client.sends(b"set a 0 0 10000\r\n%b\r\n" % bytes(10_000) * 100)
    (batch,) = server.backend.batches
    assert BUDGET_MAX // 2 < sum(map(server.service.cost_of, batch.proposals)) <= BUDGET_MAX
    assert client.takes_all() == b"STORED\r\n" * 100
    client.sends((b"get" + b" k" * 100 + b"\r\n") * 100)
    assert 1 < server.backend.queries_waiting <= BUDGET_MAX // (100 * ITEM_COST)
    assert client.takes_all() == b"END\r\n" * 100


def test_a_long_reply_waits_for_its_reader(server: Server, client: Memcached) -> None:
    value = bytes(100_000)
    server.backend.apply(Write(b"k", value))
    client.sends(b"get" + b" k" * 100 + b"\r\nget none\r\n")
    server.complete_all()
    assert client.conversation.output.unsent_bytes < 2 * OUTPUT_BYTES_MAX
    assert client.takes_all() == b"VALUE k 0 100000\r\n%b\r\n" % value * 100 + b"END\r\n" * 2


def test_errors_skip_the_value(client: Memcached) -> None:
    lines = [
        b"set %b 0 0 2" % (b"k" * 251),
        b"set a x 0 2",
        b"set a 0 x 2",
        b"cas a 0 0 2 x",
        b"ms a 2 Z",
        b"ms a 2 MZ",
    ]
    replies = client.asks(b"".join(line + b"\r\nmn\r\n" for line in lines) + b"mn\r\n").splitlines()
    assert [reply.split()[0] for reply in replies] == [b"CLIENT_ERROR"] * len(lines) + [b"MN"]


def test_a_value_over_the_limit_is_skipped(client: Memcached) -> None:
    too_long = 2**20 + 1
    replies = client.asks(b"set a 0 0 %d\r\n%b\r\nmn\r\n" % (too_long, bytes(too_long)))
    assert replies == b"SERVER_ERROR object too large for cache\r\nMN\r\n"
    assert client.asks(b"set a 0 0 %d\r\n%b\r\nappend a 0 0 1\r\nx\r\n" % (2**20, bytes(2**20))) == (
        b"STORED\r\nSERVER_ERROR object too large for cache\r\n"
    )


@pytest.mark.parametrize(
    "said",
    [
        b"set a 0 0 x\r\n",
        b"set a 0 0 -1\r\n",
        b"set a 0 0 1\r\nxyz\r\n",
        b"x" * 2**20,
        b"POST / HTTP/1.1\r\n",
        b"write a 11\r\n",
        b"\x80\0\0\0",
        b"\x16\3\1",
    ],
)
def test_the_conversation_ends_if_content_could_be_taken_for_commands(client: Memcached, said: bytes) -> None:
    assert client.asks(said + b"mn\r\n").split()[0] in (b"CLIENT_ERROR", b"ERROR")
    assert client.conversation.output.is_closed


def test_long_values_have_flags(server: Server, client: Memcached) -> None:
    value = b"0123456789" * 50_000
    assert client.asks(b"set a 3 0 %d\r\n%b\r\nget a\r\n" % (len(value), value)) == (
        b"STORED\r\nVALUE a 3 %d\r\n%b\r\nEND\r\n" % (len(value), value)
    )


@pytest.mark.parametrize("plan", [1, 1000, 10**7])
def test_a_get_of_thousands_of_keys(client: Memcached, plan: int) -> None:
    client.asks(b"set %b 0 0 1\r\nx\r\nset last 0 0 1\r\ny\r\n" % (b"k" * 40))
    keys = [b"none%040d" % number for number in range(300 if plan == 1 else 5000)]
    line = b" ".join([b"get", b"k" * 40, *keys, b"last"]) + b"\r\nmn\r\n"
    for start in range(0, len(line), plan):
        client.sends(line[start : start + plan])
    assert client.takes_all() == b"VALUE %b 0 1\r\nx\r\nVALUE last 0 1\r\ny\r\nEND\r\nMN\r\n" % (b"k" * 40)


def test_too_many_keys(client: Memcached) -> None:
    replies = client.asks(b"get" + b" k" * 50_001 + b"\r\ngat 0" + b" k" * 1001 + b"\r\nmn\r\n")
    assert replies == b"CLIENT_ERROR more than 50000 keys\r\nCLIENT_ERROR more than 1000 keys\r\nMN\r\n"


@pytest.mark.parametrize(
    "line",
    [b"get " + b"\xff" * 10**6, b"mg " + b"\xff" * 10**6, b"get" + b" kk" * 340_000, b"get" + b" " * 10**6],
    ids=["long key", "long meta key", "many words", "many spaces"],
)
def test_lengths_are_checked_before_other_work(client: Memcached, line: bytes) -> None:
    tracemalloc.start()
    try:
        reply = client.asks(line + b"\r\n")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert reply.split()[0] in (b"CLIENT_ERROR", b"ERROR")
    assert peak_bytes < 7 * len(line)


@pytest.mark.full
def test_requests_with_many_keys_do_not_share_a_batch(server: Server, client: Memcached) -> None:
    client.sends((b"gat 0" + b" k" * 1000 + b"\r\n") * 30)
    assert server.backend.changes_waiting == 1000
    assert client.takes_all() == b"END\r\n" * 30


def test_keys_that_names_of_files_cannot_have(server: Server, client: Memcached) -> None:
    key = b"a\tb\x01\xff\xc3\xa9"
    assert (
        client.asks(b"set %b 0 0 1\r\nx\r\nget %b\r\n" % (key, key)) == b"STORED\r\nVALUE %b 0 1\r\nx\r\nEND\r\n" % key
    )
    assert server.backend.store.lookup(b"a%09b%01%FF\xc3\xa9") is not None


def test_flush_all_needs_permission(server: Server, client: Memcached) -> None:
    client.asks(b"set a 0 0 1\r\nx\r\n")
    assert client.asks(b"flush_all\r\n").startswith(b"CLIENT_ERROR flush_all is not allowed")
    client = Memcached(server, allow_flush=True)
    server.backend.apply(*(Write(b"%d" % number, b"") for number in range(2500)))
    assert client.asks(b"flush_all 0\r\nget a\r\n") == b"OK\r\nEND\r\n"
    assert server.backend.store.files == 0


def test_statistics(client: Memcached) -> None:
    told = client.asks(b"set a 0 0 3\r\nabc\r\nstats\r\nstats items\r\n").splitlines()
    assert {b"STAT curr_items 1", b"STAT bytes 3"} < {*told}
    assert told[-2:] == [b"END", b"END"]


def test_quit(client: Memcached) -> None:
    assert client.asks(b"mn\r\nquit\r\nmn\r\n") == b"MN\r\n"
    assert client.conversation.output.is_closed


# Meta commands


@pytest.mark.parametrize(
    ("said", "replies"),
    [
        (b"mg a\nmg a v k O1\nmg a v q\nmn\n", b"EN\nEN ka O1\nMN\n"),
        (
            b"ms a 2 F7 T9 c k Oxy\nhi\nmg a\nmg a s v f t h l k c Oab q\n",
            b"HD c1 ka Oxy\nHD\nVA 2 s2 f7 t9 h1 l0 ka c1 Oab\nhi\n",
        ),
        (
            b"ms YQ== 1 b k\nx\nmg YQ== b k v\nget a\n",
            b"HD kYQ== b\nVA 1 kYQ== b\nx\nVALUE a 0 1\nx\nEND\n",
        ),
        (b"ms a 1 ME\nx\nms a 1 ME\nx\nms a 1 MR q\ny\nms b 1 MR q\ny\n", b"HD\nNS\nNS\n"),
        (
            b"ms a 1 MA\nx\nms a 1 MA N9 F3\nx\nms a 1 MP N99\ny\nmg a v t f\n",
            b"NS\nHD\nHD\nVA 2 t9 f3\nyx\n",
        ),
        (b"ms a 1 C5\nx\nms a 1\nx\nms a 1 C5\ny\nms a 1 C1 c\ny\n", b"NF\nHD\nEX\nHD c2\n"),
        (b"md a k\nms a 1\nx\nmd a C5\nmd a q C1\nmg a\n", b"NF ka\nHD\nEX\nEN\n"),
        (
            b"ma n\nma n N0 J13 v t c\nma n D5 MD v\nma n q\nma n C1\nma n M+ T9 t v\n",
            b"NF\nVA 2 t-1 c1\n13\nVA 1\n8\nEX\nVA 2 t9\n10\n",
        ),
        (b"ms a 1\nx\nmg a T9 t v\nmg a T-1\nmg a\n", b"HD\nVA 1 t9\nx\nHD\nEN\n"),
        # One client is told to replace what is missing, about to expire or stale, and the others aren't.
        (
            b"mg a N30 v t\nmg a N30 v t\nms a 1\nx\nmg a\n",
            b"VA 0 t30 W\n\nVA 0 t30 Z\n\nHD\nHD\n",
        ),
        (b"ms a 1 T10\nx\nmg a R5\nmg a R30\nmg a R30\n", b"HD\nHD\nHD W\nHD Z\n"),
        (
            b"ms a 1 F3\nx\nmd a I T30\nmg a t c f v\nmg a\nget a\nms a 1\ny\nmg a v\n",
            b"HD\nHD\nVA 1 t30 c2 f3 X W\nx\nHD Z X\nVALUE a 3 1\nx\nEND\nHD\nVA 1\ny\n",
        ),
        (b"ms a 1\nx\nms a 1\ny\nms a 1 C1 I\nz\nmg a v\n", b"HD\nHD\nHD\nVA 1 X W\nz\n"),
    ],
)
def test_meta_commands(client: Memcached, said: bytes, replies: bytes) -> None:
    assert client.asks(lines(said)) == lines(replies)


@pytest.mark.parametrize(
    "said", [b"mg a x", b"mg a v v", b"mg a Nx", b"ma n Nx", b"mg !! b", b"ma n MX", b"ma n Dx", b"mg a O" + b"x" * 33]
)
def test_wrong_meta_commands(client: Memcached, said: bytes) -> None:
    replies = client.asks(said + b"\r\nmn\r\n")
    assert replies.startswith(b"CLIENT_ERROR ")
    assert replies.endswith(b"\r\nMN\r\n")


def test_only_one_of_several_clients_is_told_to_replace_a_file(server: Server) -> None:
    clients = [Memcached(server) for _ in range(3)]
    clients[0].asks(b"ms a 1 T5\r\nx\r\n")
    for client in clients:
        client.sends(b"mg a R9\r\n")
    server.backend.complete_reads()
    server.settle()
    server.backend.complete_changes()
    assert [client.takes() for client in clients] == [b"HD W\r\n", b"HD Z\r\n", b"HD Z\r\n"]


def test_clients_sign_in_by_their_first_set(server: Server, client: Memcached) -> None:
    def user(name: bytes, permission: bytes) -> bytes:
        settings = b"%b\ntoken salt %b" % (permission, hash_token(b"salt", b"secret"))
        return b"add-user %b %d\r\n%b\r\n" % (name, len(settings), settings)

    admin = Client(server)
    admin.sends(user(b"root", b"admin") + b"auth root secret\r\n" + user(b"anna", b"write a"))
    admin.sends(b"add-user anyone 5\r\nwrite\r\n")
    assert admin.takes_all() == b"OK\r\n" * 4
    assert client.asks(b"set a 0 0 11\r\nplain value\r\nget a\r\n") == (
        b"STORED\r\nVALUE a 0 11\r\nplain value\r\nEND\r\n"
    )
    assert Memcached(server).asks(b"set auth 0 0 11\r\nanna secret\r\nget auth\r\n") == b"STORED\r\nEND\r\n"
    admin.sends(b"remove-user anyone\r\n")
    admin.takes_all()
    client = Memcached(server)
    for request in (b"get a", b"delete a", b"incr a 1", b"gat 5 a", b"mg a v", b"md a", b"add a 0 0 1\r\nx"):
        assert client.asks(request + b"\r\n").startswith(b"CLIENT_ERROR this needs a permission")
    client.asks(b"set a 0 0 10\r\nanna wrong\r\n")
    for _ in range(2):
        server.service.tick()
    assert client.takes_all().startswith(b"CLIENT_ERROR there is no such user")
    assert client.asks(b"set a 0 0 11\r\nanna secret\r\nset a 0 0 1\r\nx\r\nget a\r\n") == (
        b"STORED\r\nSTORED\r\nVALUE a 0 1\r\nx\r\nEND\r\n"
    )
    assert client.asks(b"get a b\r\n").startswith(b"CLIENT_ERROR")
    assert client.asks(b"set b 0 0 1\r\nx\r\n").startswith(b"CLIENT_ERROR")


def test_the_longest_key_may_consist_of_characters_that_are_escaped(client: Memcached) -> None:
    key = b"\x01" * 250
    assert (
        client.asks(b"set %b 0 0 1\r\nx\r\nget %b\r\n" % (key, key)) == b"STORED\r\nVALUE %b 0 1\r\nx\r\nEND\r\n" % key
    )


@pytest.mark.parametrize("size", [1, 600_000])
def test_a_stale_write_preserves_the_deadline(size: int) -> None:
    server = Server()
    client = Memcached(server)
    client.asks(lines(b"ms a 1\nx\nms a 1 T10\ny\n"))
    server.backend.now_us = SECOND_US // 2
    server.backend.tick()
    assert client.asks(lines(b"ms a %d I C1\n%b\n" % (size, bytes(size)))) == b"HD\r\n"
    assert client.asks(b"mg a s\r\n") == b"HD s%d X W\r\n" % size
    assert server.backend.store.lookup(b"a").deadline_us == 10 * SECOND_US
