"""Watches and mirrors of all three kinds of client while the cluster is upgraded, moved and restored."""

import random
import shutil
from contextlib import ExitStack, contextmanager

import anyio
import pytest
import trio

from fileserver.client import AsyncClient, Change, Client
from fileserver.client.watches import mirror, subscription, watch
from tests.support.client_kinds import KINDS, clients_of
from tests.support.clusters import ROOT, run_program

LONG_SECONDS = 60
FILES = 400
"""More than a server sends at once."""


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch):
    monkeypatch.setattr(mirror, "CONFIRM_SECONDS", 0.05)


@contextmanager
def followers(server):
    """Yield a watch and a mirror for each kind of client. Each has a client of its own."""
    with ExitStack() as stack:
        makers = [stack.enter_context(clients_of(kind)) for kind in KINDS]
        watches = [stack.enter_context(make(server).watch("conf/")) for make in makers]
        yield watches, [stack.enter_context(make(server).mirror("conf/")) for make in makers]


def write_all(client, content):
    with client.transaction() as transaction:
        for number in range(FILES):
            transaction.write(f"conf/{number}", content)


def check_transactions(server, watches, mirrors, contents):
    """Commit a transaction for each content, and check that everybody sees whole ones, and all."""
    with Client(server) as client:
        for content in contents:
            write_all(client, content)
            assert all(len({*each.values()}) <= 1 and len(each) in (0, FILES) for each in mirrors)
        version = client.write("other", "")
    for changes in watches:
        seen = []
        while len(seen) < FILES * len(contents):
            seen += changes.wait_for_transaction(LONG_SECONDS)
            assert len(seen) % FILES == 0
        assert [change.content for change in seen] == [content for content in contents for _ in range(FILES)]
    for each in mirrors:
        assert each.wait_for_version(version, LONG_SECONDS)
        assert [*each.values()] == contents[-1:] * FILES


def fs(server, *arguments):
    done = run_program("fs", "--servers", server, *arguments)
    assert done.returncode == 0, done.stderr


async def test_with_the_previous_release_and_through_an_upgrade(make_cluster, previous_release):
    cluster = make_cluster(1)
    cluster.checkout = previous_release
    await cluster.start()
    server = f"127.0.0.1:{cluster.port(1)}"

    def follow():
        with Client(server) as client, client.watch(after=5) as ahead:
            assert next(ahead).what == "reset"
        with followers(server) as (watches, mirrors):
            check_transactions(server, watches, mirrors, [b"1", b"2", b"3"])
            cluster.checkout = ROOT
            trio.from_thread.run(cluster.stop, 1)
            trio.from_thread.run(cluster.start)
            check_transactions(server, watches, mirrors, [b"4", b"5"])

    await trio.to_thread.run_sync(follow)


async def test_when_the_only_known_server_is_replaced(make_cluster):
    cluster = make_cluster(1)
    await cluster.start()
    old, new = (f"127.0.0.1:{cluster.port(server_id)}" for server_id in (1, 2))

    def follow():
        with followers(old) as (watches, mirrors):
            fs(old, "members", "add", "2", new)
            cluster.launch(2)
            with Client(old) as client:
                while sum(each["voter"] for each in client.status()["servers"]) < 2:
                    trio.from_thread.run(trio.sleep, 0.05)
            cluster.expect_end(1)
            fs(new, "members", "remove", "1")
            assert trio.from_thread.run(cluster.exit_status, 1) == 0
            check_transactions(new, watches, mirrors, [b"1"])

    await trio.to_thread.run_sync(follow)


async def test_when_the_cluster_is_restored_from_a_backup(make_cluster, tmp_path):
    cluster = make_cluster(1)
    await cluster.start()
    server = f"127.0.0.1:{cluster.port(1)}"

    def follow():
        with Client(server) as client:
            client.write("conf/saved", "yes")
            fs(server, "backup", tmp_path / "backup")
            client.write("conf/lost", "")
            with followers(server) as (watches, mirrors):
                cluster.kill(1)
                shutil.rmtree(cluster.place(1))
                trio.from_thread.run(cluster.start)
                fs(server, "restore", tmp_path / "backup")
                version = client.write("other", "")
                for changes in watches:
                    expected = Change(0, "reset", b""), Change(1, "write", b"conf/saved", b"yes")
                    assert changes.wait_for_transaction(LONG_SECONDS) == expected
                for each in mirrors:
                    assert each.wait_for_version(version, LONG_SECONDS)
                    assert [*each.items()] == [("conf/saved", b"yes")]

    await trio.to_thread.run_sync(follow)


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_cancelling_a_wait_loses_no_change(quintet_cluster, backend, monkeypatch):
    monkeypatch.setattr(watch, "SILENCE_SECONDS", 0.002)
    monkeypatch.setattr(subscription, "STATUS_SECONDS", 0.01)
    dice, written, seen = random.Random(1), [], []

    async def write(client):
        for number in range(100):
            written.append(await client.write("cancelled", bytes(300_000 if number % 10 == 0 else 1)))  # noqa: PERF401

    async def main():
        client = AsyncClient(quintet_cluster.servers)
        async with client, client.watch("cancelled") as changes, anyio.create_task_group() as group:
            group.start_soon(write, client)
            while len(seen) < 100:
                with anyio.move_on_after(dice.choice([0, 0, 0.0001, 0.001, 0.003, 0.5])):
                    seen.append((await anext(changes)).version)

    anyio.run(main, backend=backend)
    assert seen == written
