"""What a server knows about its clients' last seconds."""

from __future__ import annotations

import gc
import json
import tracemalloc
from typing import Any

import pytest

from fileserver.host.monitoring.top import combine
from fileserver.host.monitoring.traffic import OTHERS, ROWS_MAX
from fileserver.model.locks.file_locks import Mode, Span
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.service.accounting.activity import CLIENTS_MAX, LOCKS_MAX, WINDOW_US
from fileserver.store.tables.lock_table import Held, Lease
from tests.support.accounts import set_user
from tests.support.fake_backend import OPERATOR_TOKEN, SECOND_US, Client, Server
from tests.support.store.costs import lines_of

pytestmark = pytest.mark.full


def picture_of(server: Server) -> dict[str, Any]:
    asker = Client(server)
    reply = asker.asks(b"auth operator %b\r\ntop\r\n" % OPERATOR_TOKEN)
    asker.conversation.lose()
    return combine({1: json.loads(reply.splitlines()[2])})


def rates_of(server: Server, key: str = "requests_per_second") -> dict[str, float]:
    return {each["user"] or each["name"]: each[key] for each in picture_of(server)["clients"] if each[key]}


def wait(server: Server, seconds: int) -> None:
    for _ in range(seconds):
        server.now_us += SECOND_US
        server.service.tick()


def visit(server: Server, requests: bytes) -> None:
    client = Client(server)
    client.asks(requests)
    client.conversation.lose()


@pytest.fixture
def with_users() -> Server:
    server = Server()
    users = [("root", "admin"), ("anna", "write anna/"), ("bob", "read", "requests 3"), ("carl", "admin anna/")]
    visit(server, b"auth operator %b\r\n%b" % (OPERATOR_TOKEN, b"".join(set_user("add-user", *it) for it in users)))
    visit(server, b"auth root token-of-root\r\nremove-user anyone\r\n")
    wait(server, WINDOW_US // SECOND_US + 1)
    return server


def test_short_connections_add_up_to_one_client_which_is_forgotten_later() -> None:
    server = Server()
    wait(server, 20)
    for _ in range(3):
        for _ in range(7):
            visit(server, b"client cron\r\nread a\r\n")
        wait(server, 1)
    assert rates_of(server) == {"cron": 7}, "the quiet time before a client came doesn't count"
    wait(server, 4)
    assert rates_of(server) == {"cron": 3}
    wait(server, 7)
    assert picture_of(server) == {"clients": [], "folders": [], "locks": [], "missing": []}


def test_a_connection_that_changes_its_user_is_split(with_users: Server) -> None:
    visit(
        with_users, b"auth anna token-of-anna\r\n" + b"read anna/a\r\n" * 50 + b"auth root token-of-root\r\nread a\r\n"
    )
    rates, counts = rates_of(with_users), with_users.service.access.counts
    assert rates["anna"] >= 50 > 3 > rates["root"]
    assert (counts.reads[b"anna"], counts.reads[b"root"]) == (50, 1)


def test_a_claimed_name_is_no_user(with_users: Server) -> None:
    visit(with_users, b"client root\r\nread a\r\n")
    assert [(each["user"], each["name"]) for each in picture_of(with_users)["clients"]] == [("", "root")]


def test_each_refusal_counts_once(with_users: Server) -> None:
    visit(with_users, b"auth anna token-of-anna\r\nread a\r\nlist b\r\ndelete a\r\nnonsense\r\nread anna/missing\r\n")
    visit(with_users, b"auth bob token-of-bob\r\n" + b"read a\r\n" * 10)
    assert rates_of(with_users, "refusals_per_second") == {"anna": 4, "bob": 7}
    assert rates_of(with_users) == {"anna": 6, "bob": 11}


def test_an_admin_of_one_folder_may_not_ask(with_users: Server) -> None:
    assert b"ERR_DENIED" in Client(with_users).asks(b"auth carl token-of-carl\r\ntop\r\n")


def test_protocols_watches_and_mounts_are_told_apart() -> None:
    server = Server()
    Client(server, MemcachedConversation).asks(b"get a\r\nversion\r\n")
    Client(server).asks(b"watch\r\n")
    Client(server).asks(b"watch\r\nunwatch\r\n")
    Client(server).asks(b"client (mount)\r\nclient desk\r\ntrack\r\n")
    shown = {it["protocol"]: (it["connections"], it["watches"], it["mounts"]) for it in picture_of(server)["clients"]}
    assert shown == {"memcached": (1, 0, 0), "line": (2, 1, 0), "mount": (1, 1, 1)}


def test_folders_that_are_used_in_turn_get_their_shares() -> None:
    client = Client()
    for _ in range(10):
        for request in (b"read a/b/c/d\r\n", b"read a/b/e\r\n", b"stat a/x\r\n", b"read a/b/f\r\n") * 100:
            client.asks(request)
        wait(client.server, 1)
    rates = {each["folder"]: each["requests_per_second"] for each in picture_of(client.server)["folders"]}
    assert rates == pytest.approx({"a/b/": 300, "a/": 100}, rel=0.3)


def test_a_flood_stands_out_among_any_number_of_clients_in_bounded_memory() -> None:
    server = Server()

    def crowd(first: int) -> int:
        for number in range(first, first + 2 * ROWS_MAX):
            server.service.activity.add_from_gateway([(("", "", f"2001:db8::{number:x}", "s3"), (1, 100, 0))])
        for number in range(first, first + 100):
            visit(server, b"client c%d\r\nread f%d/a\r\n" % (number, number))
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    crowd(0)
    visit(server, b"client flood\r\n" + b"read a\r\n" * 50)
    crowd(10_000)
    clients = picture_of(server)["clients"]
    assert [each["name"] or each["address"] for each in clients[:2]] == [OTHERS.address, "flood"]
    assert len(clients) == CLIENTS_MAX
    wait(server, 11)
    tracemalloc.start()
    try:
        during = crowd(20_000)
        wait(server, 11)
        assert tracemalloc.get_traced_memory()[0] < during / 5
    finally:
        tracemalloc.stop()


def test_a_lock_that_is_not_shown_costs_next_to_nothing() -> None:
    def lines_with(count: int) -> int:
        client, reports = Client(), []
        client.asks(b"lease mine 60 1\r\n")
        table = client.backend.store.locks
        table.put_lease(b"dead", Lease(b"", 0))
        for identity in range(count):
            held = Held(b"%d" % identity, (Span(0, 1, Mode.SHARED),), False, is_wanted=identity >= count - 2)
            table.put_claim(identity, b"dead" if identity == count - 1 else b"mine", held)
        lines = lines_of(lambda: reports.append(client.service.activity.report(0)))
        assert [each["path"] for each in reports[0]["locks"]] == [*map(str, (count - 2, *range(LOCKS_MAX - 1)))]
        return lines

    assert lines_with(2000) - lines_with(1000) < 6 * 1000
