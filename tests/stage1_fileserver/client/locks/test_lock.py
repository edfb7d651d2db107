"""Locks: one owner at a time, who notices when it no longer is."""

from __future__ import annotations

import math
import socket
import threading
import time
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest
import trio

from fileserver.client import (
    BadRequestError,
    Client,
    HeldLock,
    Leader,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
)
from fileserver.client.locks.lock_file import LockFile
from fileserver.config import Address
from fileserver.server.alone import serve_alone
from tests.support.clients.locks import break_lock
from tests.support.mounts import until
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = pytest.mark.full


@pytest.fixture
async def client(nursery: trio.Nursery) -> AsyncIterator[Client]:
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    with Client([Address("127.0.0.1", port)]) as ours:
        yield ours


async def test_one_thread_at_a_time(client: Client) -> None:
    lock = client.lock("x")
    inside = threading.Lock()
    tokens = []

    def work() -> None:
        for _ in range(3):
            with lock as held:
                assert inside.acquire(blocking=False)
                tokens.append(held.version)
                inside.release()

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(in_thread, work)
    assert len(tokens) == 12
    assert tokens == sorted(tokens)


async def test_an_election_is_followed_into_a_cluster_with_lower_versions(nursery: trio.Nursery) -> None:
    def elect(value: str) -> Leader:
        return Leader(value.encode(), client.write("x", value, expires_in_seconds=600))

    async with trio.open_nursery() as first:
        port = await first.start(serve_alone, "127.0.0.1", 0)
        client = Client([Address("127.0.0.1", port)])
        await in_thread(lambda: client.write("other", ""))
        anna = await in_thread(lambda: elect("anna"))
        leaders = await in_thread(lambda: client.watch_leader("x"))
        assert await in_thread(lambda: next(leaders)) == anna
        first.cancel_scope.cancel()

    def work() -> None:
        with client, leaders:
            assert next(leaders) is None
            successors = [elect(value) for value in ("ben", "cleo", "dan")]
            assert next(leaders) == successors[0]

    await nursery.start(serve_alone, "127.0.0.1", port)
    await in_thread(work)


async def test_a_waiter_whose_entry_has_another_version_joins_again(client: Client) -> None:
    """The versions give the order, and the copies in a standby have their own."""

    def wait() -> None:
        with client.lock("x", lease_seconds=1):
            pass

    def copy_the_entry() -> None:
        try:
            with client.watch("x.waiting-", after=0) as entries:
                copy = client.write(next(entries).name, "", expires_in_seconds=1)
            until(lambda: any(each.version > copy for each in client.list("x.waiting-")))
        finally:
            client.delete("x")

    await in_thread(lambda: client.write("x", "holder", expires_in_seconds=600))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_thread, wait)
        await in_thread(copy_the_entry)


async def test_a_lock_is_renewed(client: Client) -> None:
    def work() -> None:
        with client.lock("x", lease_seconds=2) as held:
            with pytest.raises(LockHeldError, match="x is locked by process"), client.lock("x", wait_seconds=2.5):
                pass
            assert held.is_held
        with pytest.raises(NoSuchFileError):
            client.stat("x")
        assert not held.is_held

    await in_thread(work)


async def test_a_lock_whose_owner_is_gone_expires(client: Client) -> None:
    def work() -> None:
        version = client.cas("x", 0, "somebody", expires_in_seconds=1)
        with client.lock("x") as held:
            first, expiry, second = (each for each in client.log("x") if each.name == b"x")
            assert (first.version, expiry.what, second.version) == (version, "expire", held.version)

    await in_thread(work)


@pytest.mark.parametrize("successor", [b"", b"somebody else"])
async def test_a_lost_lock_is_noticed(client: Client, successor: bytes) -> None:
    def work() -> None:
        with client.lock("x", lease_seconds=1) as held:
            break_lock(client, "x")
            if successor:
                client.write("x", successor)
            wait_until_lost(held)

    with pytest.raises(LockLostError, match="x was lost"):
        await in_thread(work)
    if successor:
        assert (await in_thread(lambda: client.read("x"))).content == successor


async def test_a_former_holder_does_not_change_the_next_lease(client: Client) -> None:
    def work() -> None:
        with suppress(LockLostError), client.lock("x", lease_seconds=2) as held:
            with client.transaction() as transaction:
                transaction.delete("x", held.version)
                transaction.write("x", "the next holder", expires_in_seconds=1000)
            wait_until_lost(held)
        assert client.stat("x").expires_in_seconds > 2

    await in_thread(work)


def test_a_lease_counts_from_the_request() -> None:
    lock_file = LockFile(b"x", 10, b"me")
    for requested_at in 100, 105:
        lock_file.request(requested_at)
        lock_file.granted(7)
        assert [lock_file.seconds_left(requested_at + seconds) for seconds in (4, 10)] == [6, 0]


async def test_the_limit_on_waiting_holds_while_files_with_longer_names_change(client: Client) -> None:
    has_given_up = threading.Event()

    def change() -> None:
        while not has_given_up.is_set():
            with client.transaction() as transaction:
                for number in range(200):
                    transaction.write(f"x{number}", "")

    def wait() -> None:
        try:
            with pytest.raises(LockHeldError), client.lock("x", wait_seconds=0.5):
                pass
        finally:
            has_given_up.set()

    await in_thread(lambda: client.write("x", "somebody", expires_in_seconds=30))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_thread, change)
        nursery.start_soon(in_thread, wait)


def test_the_limit_on_waiting_holds_if_no_server_replies() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        client = Client(Address(*silent.getsockname()), timeout_seconds=math.inf)
        with pytest.raises(NotAppliedError), client.lock("x", wait_seconds=0):
            pass


async def test_a_lock_is_lost_when_it_cannot_be_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "clock_gettime", lambda _: time.monotonic())  # Leases use the running clock too.

    def work() -> None:
        with Client(addresses) as client, client.lock("x", lease_seconds=1) as held:
            wait_until_lost(held)

    async with scripted(Script(b"LIST 0\r\n\r\n", b"OK 7\r\n", *[None] * 100)) as addresses:
        with pytest.raises(LockLostError, match="x was lost: it couldn't be renewed in time"):
            await in_thread(work)


async def test_a_file_that_is_not_a_lock(client: Client) -> None:
    def work() -> None:
        client.write("x", "precious")
        with pytest.raises(BadRequestError, match="never expires"), client.lock("x"):
            pass

    await in_thread(work)


def wait_until_lost(held: HeldLock) -> None:
    while held.is_held:
        time.sleep(0.01)
