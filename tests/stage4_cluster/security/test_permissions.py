"""Clients get no more than their permissions, whatever they have tried before and whatever state the server is in."""

from __future__ import annotations

import base64

import pytest
import trio

from tests.support.accounts import OK, require_sign_in, set_user, signed_in
from tests.support.clusters import QUICK_ELECTIONS, RARE_ELECTIONS, MakeCluster, ProcessCluster
from tests.support.line_client import change, connected


@pytest.fixture
async def one(make_cluster: MakeCluster) -> ProcessCluster:
    """A single server on which everybody has to sign in."""
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    await require_sign_in(cluster)
    return cluster


async def test_a_failed_sign_in_gives_a_client_nothing_of_the_user(one: ProcessCluster) -> None:
    async with signed_in(one, "anna") as anna, connected(one.port(1)) as other:
        assert await anna.ask(b"once cron 1 " + change("write", "anna/a", b"x")) == b"OK 1\r\n"
        assert (await other.ask(b"auth anna wrong\r\n")).startswith(b"ERR_DENIED")
        assert (await other.ask(b"users\r\n")).startswith(b"ERR_DENIED")
        assert (await other.ask(b"once cron 1 delete x\r\n")).startswith(b"ERR_DENIED")
        await other.send(b"begin\r\nonce backup 1 commit\r\n")
        await other.replies(2)
        assert await anna.ask(b"once backup 1 " + change("write", "anna/b", b"y")) == b"OK 2\r\n"
        assert await anna.read("anna/b") is not None


async def test_a_revoked_token_neither_shows_the_user_nor_counts_for_its_limit(one: ProcessCluster) -> None:
    async with signed_in(one, "anna") as revoked, signed_in(one, "root") as root:
        assert await root.ask(set_user("change-user", "anna", "requests 2")) == OK
        for _ in range(10):
            assert (await revoked.ask(b"users\r\n")).startswith(b"ERR_DENIED")
    async with signed_in(one, "anna") as anna:
        assert await anna.write("anna/a", b"x") == 1


async def test_the_limit_of_anyone_keeps_nobody_from_signing_in(one: ProcessCluster) -> None:
    async with signed_in(one, "root") as root:
        assert await root.ask(change("add-user", "anyone", b"read\nrequests 1")) == OK
    async with connected(one.port(1)) as client:
        await client.send(b"stat x\r\n" * 5 + b"auth anna token-of-anna\r\n" + b"stat x\r\n" * 5)
        assert (await client.replies(11))[5:] == [OK, *[b"ERR_FILE_NOT_FOUND\r\n"] * 5]
    async with signed_in(one, "operator") as operator:
        assert [await operator.stat("x") for _ in range(5)] == [None] * 5


async def test_an_http_request_with_a_wrong_token_is_not_executed_as_anyone(one: ProcessCluster) -> None:
    async with signed_in(one, "root") as root:
        assert await root.ask(change("add-user", "anyone", b"write")) == OK
        head = b"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %b\r\nContent-Length: 1\r\n\r\n"
        async with await trio.open_tcp_stream("127.0.0.1", one.port(1) + 100) as http:
            await http.send_all(head % base64.b64encode(b"anna:wrong") + b"x")
            assert (await http.receive_some()).startswith(b"HTTP/1.1 401")
        assert await root.read("x") is None


async def test_a_client_that_has_not_signed_in_cannot_fill_the_memory_with_a_transaction(one: ProcessCluster) -> None:
    async with connected(one.port(1)) as client:
        await client.send(b"begin\r\n" + change("write", "x", bytes(40_000)) * 2)
        assert [reply.split()[0] for reply in await client.replies(3)] == [b"OK", b"QUEUED", b"ERR_DENIED"]
        assert await client.is_closed()


async def test_a_server_that_has_not_applied_its_log_obeys_only_the_operator(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, allow_stop=True, request_timeout=1)
    await cluster.start()
    await require_sign_in(cluster)
    await cluster.stop(1, 2)
    cluster.launch(1)
    await cluster.without_leader(1)
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(b"stop\r\n")).startswith(b"ERR_INTERNAL not applied")
    async with signed_in(cluster, "operator") as operator:
        assert await operator.ask(b"stop\r\n") == OK
    assert await cluster.exit_status(1) == 0


async def test_without_users_the_last_servers_can_be_stopped_without_a_majority(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, allow_stop=True)
    await cluster.start()
    await cluster.same_everywhere()
    for server_id in cluster.ids:
        async with connected(cluster.port(server_id)) as client:
            assert await client.ask(b"stop\r\n") == OK
        assert await cluster.exit_status(server_id) == 0


async def test_an_admin_can_reach_a_follower_that_does_not_forward(make_cluster: MakeCluster) -> None:
    """If its sign-in were redirected, `bin/fs verify` would compare the leader with itself."""
    cluster = make_cluster(3, allow_stop=True, forward=False, **RARE_ELECTIONS)
    leader = await cluster.start()
    await require_sign_in(cluster, leader)
    follower = await cluster.follower()
    async with signed_in(cluster, "root", follower) as root:
        assert (await root.ask(b"read x\r\n")).startswith(b"ERR_REDIRECT")
        assert await root.ask(b"stop\r\n") == OK
    assert await cluster.exit_status(follower) == 0
