"""Queries share the server by the time that they really take, and listings by their memory."""

from __future__ import annotations

import json
from itertools import count

import pytest

from fileserver.model.commands import Write
from fileserver.model.formats.released.users import user_from
from fileserver.server.service.accounting.slow_turns import SLOW_TURN_US
from fileserver.server.service.scheduler import PASS_BUDGET
from fileserver.store.queries.due import Due
from tests.stage6_speed.counting import lines_run
from tests.support.fake_backend import OPERATOR_TOKEN, Client, Server

pytestmark = pytest.mark.full

QUERIES = [b"info-replaced a", b"read a 1", b"info a 1", b"range a 0 1", b"versions a", b"dir", b"quotas", b"rules"]


def slow_client(unit_us: int) -> Client:
    """Return a client of a server on which every unit takes this long."""
    client = Client(Server(work_us=count(step=unit_us).__next__))
    client.asks(b"write a 3\nold\nwrite a 3\nnew\n")
    return client


@pytest.mark.parametrize("query", QUERIES)
@pytest.mark.parametrize(("connections", "each"), [(1, 30), (30, 1)])
def test_slow_queries_are_spread_over_turns(query: bytes, connections: int, each: int) -> None:
    first = slow_client(PASS_BUDGET // 2)
    reply = first.asks(query + b"\n")
    clients = [Client(first.server) for _ in range(connections)]
    for client in clients:
        client.sends((query + b"\n") * each)
    first.backend.complete_reads()
    first.server.turn()
    early = [client.takes() for client in clients]
    assert len(b"".join(early)) <= 5 * len(reply)
    assert [it + client.takes_all() for it, client in zip(early, clients, strict=True)] == [reply * each] * connections


def test_postponed_queries_do_not_see_the_next_write_of_their_connection() -> None:
    replies = slow_client(PASS_BUDGET).asks(b"range a 0 3\n" * 9 + b"write a 4\nlast\nread a\n")
    assert (replies.count(b"new"), replies.count(b"last")) == (9, 1)


@pytest.mark.parametrize(("sent", "named"), [(b"info a\n", "Info"), (b"rename-all a b\n", "RenameAll")])
def test_a_slow_turn_is_logged_with_its_request_and_user(sent: bytes, named: str, caplog) -> None:
    client = slow_client(SLOW_TURN_US)
    assert client.asks(b"client ann\n") == b"OK\r\n"
    turns = client.service.slow_turns
    turns.check()
    client.asks(sent)
    turns.check()
    turns.check()
    record = caplog.records[-1]
    assert (turns.count, record.message, record.request, record.path, record.user) == (
        2,
        "slow turn",
        named,
        "a",
        "ann",
    )


@pytest.mark.covered
def test_long_listings_share_the_free_memory_until_they_are_read() -> None:
    free = [6 << 20]
    first = Client(Server(free_bytes=lambda: free[0]))
    second, attributes = Client(first.server), json.dumps({"note": "v" * 8000}).encode()
    first.asks(b"attributes %d\n%b\nwrite a 1\nx\n" % (len(attributes), attributes))
    first.asks(b"".join(b"copy a d/%d\n" % number for number in range(300)))
    for end in (first.takes_all, first.conversation.lose):
        first.sends(b"dir d/\n")
        first.server.complete_all()
        assert second.asks(b"dir d/\n").startswith(b"ERR_BUSY 5 this server has too little memory")
        end()
        assert second.asks(b"dir d/\n").startswith(b"DIR")
    free[0] = 0
    assert second.asks(b"list d/\n").startswith(b"LIST")


def test_watches_of_many_nested_prefixes_keep_turns_short() -> None:
    server = Server()
    for length in range(1, 200):
        assert Client(server).asks(b"watch 0 %b\n" % (b"a" * length)).startswith(b"WATCH ")
    server.backend.apply(*[Write(b"b" * 200, b"")] * 1000)
    assert lines_run(server.turn) < 100_000


@pytest.mark.parametrize("prefixes", [[b"t%d/" % number for number in range(100)], [b"t"] * 100])
def test_the_search_for_due_files_visits_each_file_once(prefixes: list[bytes]) -> None:
    client = Client()
    rules = b"".join(b'{"id":"r","prefix":"%b","days":1}\n' % each for each in prefixes)
    client.asks(b"lifecycle s/ %d\n%b\n" % (len(rules), rules))
    names = sorted(b"s/t%d/a" % number for number in range(100))
    client.backend.apply(*(Write(name, b"") for name in names))
    found = []
    lines = lines_run(lambda: found.extend(filter(None, Due(client.backend.store, 0, 2**60).commands())))
    assert [each.name for each in found] == names
    assert lines < 100 * (300 + 15 * prefixes.count(prefixes[0]))


def test_a_listing_of_the_past_skips_files_that_were_deleted_before_or_created_later() -> None:
    client, names = Client(), [b"s/%04d" % number for number in range(2000)]
    client.asks(b"keep 1 0 0 s/\nwrite s/z 0\n\nwrite s/0700x 0\n\n")
    client.backend.apply(*(Write(name, b"") for name in names))

    def check(at: int, expected: list[str]) -> None:
        lines = client.asks(b"past %d 9 0 s/ s/\n" % at).splitlines()[1:-1]
        assert [json.loads(line)["name"] for line in lines] == expected

    assert lines_run(lambda: check(2, ["s/0700x", "s/z"])) < 20 * len(names)
    client.asks(b"delete-all s/0\ndelete-all s/1\n")
    assert lines_run(lambda: check(client.backend.store.version, ["s/z"])) < 20 * len(names)
    check(3, ["s/0000", "s/0700x", "s/z"])


@pytest.mark.parametrize("request_line", [b"users 1", b"secrets"])
def test_many_users_are_listed_in_several_turns(request_line: bytes) -> None:
    client = Client(Server(work_us=count(step=2000).__next__))
    for number in range(3000):
        client.backend.store.users.put(user_from(b"%04d" % number, number + 1, b"read a/"))
    assert client.asks(b"auth operator %b\n" % OPERATOR_TOKEN) == b"OK\r\n"
    client.sends(request_line + b"\n")
    assert lines_run(client.backend.complete_reads) + lines_run(client.server.turn) < 30_000
    content = client.takes_all().split(b"\r\n")[1]
    names = json.loads(content) if request_line == b"secrets" else content.decode().split()[::3]
    assert [*names] == [f"{number:04d}" for number in range(3000)]
