"""Transactions of the client library."""

from __future__ import annotations

import pickle
import time
from collections.abc import AsyncIterator
from io import BytesIO

import pytest
import trio

from fileserver.client import BadRequestError, Client, NoSuchFileError, VersionError
from fileserver.config import Address
from fileserver.server.alone import serve_alone
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]


@pytest.fixture
async def client(nursery: trio.Nursery) -> AsyncIterator[Client]:
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    with Client([Address("127.0.0.1", port)]) as ours:
        yield ours


async def test_all_changes_are_made_together(client: Client) -> None:
    def conversation() -> None:
        version = client.write("a", "one")
        client.write("old", "")
        with client.transaction() as changes:
            changes.check("new", 0)
            changes.cas("a", version, b"two" * 100_000)
            changes.write("b", "x", expires_in_seconds=50)
            changes.append("b", "y")
            changes.touch("a", 9)
            changes.delete("old")
            assert client.read("a").content == b"one"
        assert changes.version == 6
        assert [(file.text_name, file.size_bytes, file.expires_in_seconds) for file in client.list()] == [
            ("a", 300_000, 9),
            ("b", 2, 50),
        ]

    await in_thread(conversation)


async def test_files_are_patched_and_truncated(client: Client) -> None:
    def conversation() -> None:
        client.write("a", "hello")
        assert (client.patch("a", 7, BytesIO(b"x" * 2_000_000)), client.truncate("a", 9)) == (2, 3)
        with client.transaction() as changes:
            changes.patch("a", 1, "EL")
            changes.truncate("a", 10)
        assert client.read("a").content == b"hELlo\0\0xx\0"
        with pytest.raises(NoSuchFileError):
            client.patch("b", 0, "x")
        with pytest.raises(BadRequestError, match="the size"):
            client.truncate("a", -1)

    await in_thread(conversation)


async def test_nothing_is_changed_if_a_condition_is_not_met(client: Client) -> None:
    def move(source_version: int) -> None:
        with client.transaction() as changes:
            changes.write("b", "x")
            changes.cas("a", source_version, "y")

    def write(*names: bytes | str) -> None:
        with client.transaction() as changes:
            for name in names:
                changes.write(name, "x")

    def conversation() -> None:
        with pytest.raises(NoSuchFileError, match="there is no such file: a"):
            move(1)
        version = client.write("a", "one")
        with pytest.raises(VersionError, match=f"the version of a is {version}") as caught:
            move(99)
        assert pickle.loads(pickle.dumps(caught.value)).name == "a"
        with pytest.raises(BadRequestError, match="UTF-8"):
            write("b", b"a\xc3")  # The server notices this one.
        with pytest.raises(BadRequestError, match="1 to 1024 bytes"):
            write("b", "")
        assert [file.text_name for file in client.list()] == ["a"]

    await in_thread(conversation)


async def test_a_transaction_without_a_reply_is_sent_again() -> None:
    """With the same identity, so that the cluster recognises it."""
    failing, working = Script(None), Script(b"OK\r\nQUEUED\r\nOK 7\r\n")

    def conversation() -> int:
        with Client(addresses) as client, client.transaction() as changes:
            changes.delete("a")
        return changes.version

    async with scripted(failing, working) as addresses:
        assert await in_thread(conversation) == 7
    assert failing.requests == working.requests
    assert b"begin\r\ndelete a\r\nonce " in working.requests[0]


async def test_a_file_is_followed_by_its_identity(client: Client) -> None:
    def add_line(name: str, identity: int) -> None:
        with client.transaction() as changes:
            changes.check_identity(name, identity)
            changes.append(name, "line\n")
            changes.set_attributes(name, {"lines": "1"})

    def conversation() -> None:
        identity = client.write("log", "", attributes={"mode": "0644", "owner": "anna"})
        assert client.set_attributes("log", {"mode": "0600", "owner": ""}) == 2
        client.rename("log", "log.1")
        client.write("log", "")
        with pytest.raises(VersionError, match="log"):
            add_line("log", identity)
        with pytest.raises(NoSuchFileError):
            client.set_attributes("none", {"mode": "0600"})
        add_line("log.1", identity)
        info = client.info("log.1")
        assert (info.version, info.identity, info.attributes) == (7, identity, {"lines": "1", "mode": "0600"})
        assert [each.identity for each in client.versions("log.1")] == [identity, 0, 0]
        client.copy("log.1", "folder/copy")
        assert [each.identity for each in client.dir()] == [0, 5, identity]
        assert client.update("log.1", bytes.upper) == client.info("log.1").identity
        assert client.info("log.1").attributes == client.info("folder/copy").attributes == info.attributes

    await in_thread(conversation)


async def test_frequent_updates_do_not_keep_a_file_from_expiring(client: Client) -> None:
    seen = []

    def increment(content: bytes) -> str:
        seen.append(content)
        return str(int(content or 0) + 1)

    def conversation() -> None:
        client.write("requests", "0", expires_in_seconds=1)
        give_up_at = time.monotonic() + 30
        while b"" not in seen:
            assert time.monotonic() < give_up_at, "the counter hasn't expired"
            client.update("requests", increment)
            time.sleep(0.05)
        assert seen == [b"%d" % number for number in range(len(seen) - 1)] + [b""]
        assert client.read("requests").content == b"1"

    await in_thread(conversation)
