"""Programs that watch get every change once, whatever happens to the servers."""

from __future__ import annotations

import json
import pickle
from collections.abc import AsyncIterator
from itertools import islice

import pytest
import trio

import fileserver.client
from fileserver.client import BadRequestError, Change, Client, GoneError, NoSuchFileError, Watch
from fileserver.client.watches import subscription, watch
from fileserver.config import Address
from fileserver.server.alone import serve_alone
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]

DUMP = b"DUMP 50 2\r\nFILE 40 2 0 a\r\nhi\r\nFILE 30 0 9 b\r\n\r\nEND\r\n"


@pytest.fixture
async def client(nursery: trio.Nursery) -> AsyncIterator[Client]:
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    with Client([Address("127.0.0.1", port)]) as ours:
        yield ours


def event(version: int, name: bytes = b"a") -> bytes:
    return b"EVENT %d write 2 0 - %b\r\nhi\r\n" % (version, name)


def single(version: int) -> bytes:
    return event(version) + b"COMMIT %d\r\n" % version


def status(cluster_id: str, *members: object) -> bytes:
    servers = [{"client": str(each)} for each in members]
    values = json.dumps({"leader": 1, "cluster_version": 2, "cluster_id": cluster_id, "servers": servers}).encode()
    return b"STATUS %d\r\n%b\r\n" % (len(values), values)


def modern(*replies: bytes) -> Script:
    """Return a server whose cluster version has `subscribe`."""
    return Script(*replies, statuses=[status("1")] * 100)


async def test_changes_since_a_watch_began(client: Client) -> None:
    def conversation() -> None:
        client.write("a", "before")
        with client.watch("a") as changes, client.watch("a", after=0) as all_changes:
            client.write("b", "other")
            client.write("a", "one", expires_in_seconds=50)
            client.append("ab", "")
            client.delete("a")
            expected = [Change(3, "write", b"a", b"one", 50), Change(4, "append", b"ab"), Change(5, "delete", b"a")]
            assert [*islice(changes, 3)] == expected
            assert [*islice(all_changes, 4)] == [Change(1, "write", b"a", b"before"), *expected]
            assert changes.wait(0.01) is None

    await in_thread(conversation)


async def test_another_server_continues_where_the_last_one_ended() -> None:
    """Each repeats the change of which it isn't known yet whether it ends its transaction."""
    servers = (
        modern(b"WATCH 5\r\n" + single(6) + event(7) + b"EVENT 8 write 100 0 - a\r\nhalf of it closes\r\n"),
        modern(b"WATCH 6\r\n" + event(7) + event(8) + b"ERR_INTERNAL not applied: the server closes\r\n"),
        modern(b"WATCH 7\r\n" + single(8) + single(9)),
    )
    async with scripted(*servers) as addresses:
        changes = await in_thread(lambda: Client(addresses).watch("a"))
        assert await outline(changes, 4) == [(6, True), (7, False), (8, True), (9, True)]
        changes.close()
    assert [server.requests for server in servers] == [[b"subscribe %b a\r\n" % each] for each in (b"*", b"6", b"7")]


async def test_a_silent_server_is_asked_for_its_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    """This tells how far the watch has come, and whether the server is frozen."""
    monkeypatch.setattr(watch, "SILENCE_SECONDS", 0.1)
    frozen = modern(b"WATCH 5\r\n", single(7) + b"PROGRESS 30\r\n", b"PROGRESS 40\r\n", b"")
    async with scripted(frozen, successor := modern(b"WATCH 40\r\n" + single(41))) as addresses:
        changes = await in_thread(lambda: Client(addresses).watch(after=5))
        assert await outline(changes, 2) == [(7, True), (41, True)]
        changes.close()
    assert frozen.requests == [b"subscribe 5\r\n", *[b"progress\r\n"] * 3]
    assert successor.requests[0] == b"subscribe 40\r\n"


async def test_a_server_that_leaves_hands_its_watchers_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "SILENCE_SECONDS", 0.01)
    async with scripted(modern(b"WATCH 5\r\n" + single(6))) as (successor,):
        farewell = b"ERR_REDIRECT %b\r\n" % str(successor).encode()
        async with scripted(modern(b"WATCH 5\r\n", farewell)) as addresses:
            changes = await in_thread(lambda: Client(addresses).watch())
            assert await outline(changes, 1) == [(6, True)]
            changes.close()


async def test_a_watch_learns_of_new_servers_before_its_own_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(subscription, "STATUS_SECONDS", 0)
    async with scripted(modern(b"WATCH 5\r\n" + single(6))) as (successor,):
        replies = b"WATCH 5\r\n", b"PROGRESS 5\r\n" + status("1", successor), None
        async with scripted(Script(*replies, statuses=[status("1", "127.0.0.1:1"), *[None] * 100])) as addresses:
            changes = await in_thread(lambda: Client(addresses).watch())
            assert await outline(changes, 1) == [(6, True)]
            changes.close()


async def test_a_program_that_has_missed_changes_gets_the_present_files() -> None:
    """In the order of their versions, so that it can stop and continue after any of them."""
    async with scripted(modern(b"ERR_GONE 20\r\n", DUMP, b"WATCH 50\r\n" + single(51))) as addresses:
        changes = await in_thread(lambda: Client(addresses).watch(after=5))
        assert await in_thread(lambda: [*islice(changes.transactions(), 2)]) == [
            (
                Change(0, "reset", b""),
                Change(30, "write", b"b", expires_in_seconds=9),
                Change(40, "write", b"a", b"hi"),
            ),
            (Change(51, "write", b"a", b"hi"),),
        ]
        changes.close()


async def test_a_reset_replaces_a_transaction_that_it_interrupts() -> None:
    interrupted = b"WATCH 5\r\n" + event(6) + event(7) + b"ERR_BUSY 1 7\r\n"
    async with scripted(modern(interrupted, b"ERR_GONE 20\r\n", DUMP, b"WATCH 50\r\n")) as addresses:
        changes = await in_thread(lambda: Client(addresses).watch())
        assert [change.version for change in await in_thread(changes.wait_for_transaction)] == [0, 30, 40]
        changes.close()


async def test_another_cluster_at_the_same_address_begins_with_a_reset() -> None:
    ending = b"WATCH 5\r\nERR_INTERNAL not applied: the server closes\r\n"
    async with scripted(Script(ending, DUMP, b"WATCH 50\r\n", statuses=[status("1"), status("2")])) as addresses:
        changes = await in_thread(lambda: Client(addresses).watch())
        assert await outline(changes, 3) == [(0, False), (30, False), (40, True)]
        changes.close()


async def test_a_version_that_the_cluster_has_not_reached_leads_to_a_reset(client: Client) -> None:
    def conversation() -> None:
        with client.watch(after=1000) as changes:
            assert changes.wait_for_transaction() == (Change(0, "reset", b""),)
            client.write("a", "")
            assert next(changes) == Change(1, "write", b"a")

    await in_thread(conversation)


async def test_the_last_watched_change_ends_a_transaction(client: Client) -> None:
    def conversation() -> None:
        with client.watch("a") as changes, client.watch("a") as whole:
            with client.transaction() as transaction:
                for name in ("a1", "b", "a2", "b"):
                    transaction.write(name, bytes(300_000))
            client.delete("a1")
            assert [(each.version, each.ends_transaction) for each in islice(changes, 3)] == [
                (1, False),
                (3, True),
                (5, True),
            ]
            assert [[each.version for each in group] for group in islice(whole.transactions(), 2)] == [[1, 3], [5]]
            assert whole.wait_for_transaction(0.01) is None

    await in_thread(conversation)


async def test_a_watch_can_be_closed_while_a_thread_waits(client: Client) -> None:
    changes = await in_thread(client.watch)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_thread, lambda: [*changes])
        await trio.sleep(0.05)
        changes.close()


async def test_a_cluster_that_cannot_be_watched() -> None:
    async with scripted(Script(b"ERR_CMD_ERR this cluster keeps no history\r\n")) as addresses:
        with pytest.raises(BadRequestError, match="no history"):
            await in_thread(Client(addresses).watch)


async def test_changes_of_the_past(client: Client) -> None:
    def conversation() -> None:
        client.write("a", "one")
        client.write("b", "other")
        client.append("a", " more")
        client.delete("a")
        assert [(each.version, each.what, each.text_name, each.size_bytes) for each in client.log("a")] == [
            (1, "write", "a", 3),
            (3, "append", "a", 5),
            (4, "delete", "a", 0),
        ]
        assert [each.version for each in client.log(since=3)] == [3, 4]
        assert client.read("a", version=3).content == b"one more"
        for version in (0, 2, 4, 9):
            with pytest.raises(NoSuchFileError):
                client.read("a", version=version)

    await in_thread(conversation)


async def test_changes_have_the_name_of_their_client(nursery: trio.Nursery) -> None:
    address = Address("127.0.0.1", await nursery.start(serve_alone, "127.0.0.1", 0))

    def conversation() -> None:
        with (
            pickle.loads(pickle.dumps(fileserver.client.Client(address, name="anna"))) as anna,
            Client(address) as client,
            client.watch() as changes,
        ):
            anna.write("a", b"x" * 300_000)
            anna.delete("a")
            with anna.transaction() as transaction:
                transaction.write("b", "")
            client.write("c", "")
            assert [change.client for change in islice(changes, 4)] == ["anna", "anna", "anna", ""]
            assert [change.client for change in client.log()] == ["anna", "anna", "anna", ""]

    await in_thread(conversation)
    for name in ("a\u2003b", b"\xff", "x" * 65):
        with pytest.raises(BadRequestError):
            Client("localhost:1", name=name)


async def test_a_forgotten_change() -> None:
    async with scripted(Script(b"ERR_GONE 20\r\n")) as addresses:
        with Client(addresses) as client, pytest.raises(GoneError, match="begins with version 20"):
            await in_thread(lambda: client.log(since=5))


async def test_updates_of_several_threads(client: Client) -> None:
    def increment() -> None:
        for _ in range(10):
            client.update("counter", lambda content: str(int(content or 0) + 1))

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(in_thread, increment)
    assert (await in_thread(lambda: client.read("counter"))).content == b"40"


async def outline(changes: Watch, count: int) -> list[tuple[int, bool]]:
    """Return the versions of the next changes, and whether they end a transaction."""
    return await in_thread(lambda: [(change.version, change.ends_transaction) for change in islice(changes, count)])


async def test_a_reset_without_content_comes_only_once_the_watch_has_begun_again() -> None:
    """A program looks at the files after a reset. It would miss a change between that look and a later start."""
    status = b'STATUS 35\r\n{"leader": 1, "cluster_version": 2}\r\n'
    script = Script(b"ERR_GONE 5\r\n", b"ERR_GONE 6\r\n", b"WATCH 9\r\n", statuses=[status] * 3)

    def work() -> None:
        with Client(addresses) as client, client.watch("a", after=1, with_content=False) as changes:
            assert next(changes).what == "reset"

    async with scripted(script) as addresses:
        await in_thread(work)
    assert len(script.requests) == 3
