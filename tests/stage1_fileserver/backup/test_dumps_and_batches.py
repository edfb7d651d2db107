"""Dumps, and many changes at once, with servers that fail."""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import pytest
import trio

from fileserver.backup.batches import OVERLAPPING_FILES, Sender
from fileserver.backup.dumps import Interrupted, dump_of
from fileserver.cli.fs_commands.files.listing import pages_of
from fileserver.client import (
    BadRequestError,
    Client,
    NoSuchFileError,
    NotAppliedError,
    ProtocolError,
    UnreachableError,
    VersionError,
)
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.model import queries
from fileserver.model.answers import DumpHead, FilePage
from fileserver.model.commands import ImportFile, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import MICROSECONDS, File
from tests.support.backups.progress import Count
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = pytest.mark.usefixtures("running_clock")

CHANGES = [Write(name, b"x") for name in (b"a", b"b")]
SENT = b"write a 1\r\nx\r\nwrite b 1\r\nx\r\n"


def send(client: Client, changes: list[Write] | list[ImportFile]) -> int:
    sender = Sender(client, Count())
    sender.send_all([(each, len(each.content)) for each in changes], tuple)
    return sender.count


def listing(client: Client, prefix: bytes = b"") -> Iterator[FilePage]:
    with run(client.session.download(queries.ListFiles(prefix))) as download:
        yield from pages_of(download)


def dumped(client: Client) -> tuple[DumpHead, list[tuple[bytes, File]]]:
    with dump_of(client, queries.Dump()) as dump:
        return dump.head, [*dump]


@pytest.mark.parametrize("failure", [None, b"OK 1\r\nERR_INTERNAL outcome unknown: why\r\n", b"ERR_BUSY 0 why\r\n"])
async def test_changes_are_sent_again(failure: bytes | None) -> None:
    failing, working = Script(failure), Script(b"OK 2\r\nOK 3\r\n")
    async with scripted(failing, working) as servers:
        with Client(servers, timeout_seconds=10) as client:
            assert await in_thread(partial(send, client, CHANGES))
    assert failing.requests == working.requests == [SENT]


@pytest.mark.parametrize("refusal", [b"ERR_VERSION 5\r\n", b"ERR_FILE_NOT_FOUND\r\n"])
async def test_a_change_that_finds_another_version(refusal: bytes) -> None:
    async with scripted(Script(refusal + b"OK 3\r\n")) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises((VersionError, NoSuchFileError)):
            await in_thread(partial(send, client, CHANGES))


async def test_redirects_are_followed() -> None:
    leader = Script(b"OK 1\r\n")
    async with scripted(leader, Script()) as (address, unused):
        follower = Script(b"ERR_REDIRECT %b\r\n" % str(address).encode())
        async with scripted(follower) as (first,):
            with Client([first, unused], timeout_seconds=10) as client:
                assert await in_thread(partial(send, client, CHANGES[:1]))


@pytest.mark.parametrize(
    ("reply", "error", "text"),
    [
        (b"OK 1\r\nERR_CMD_ERR too large\r\n", BadRequestError, "b: too large"),
        (b"HTTP/1.1 400 Bad Request\r\n", ProtocolError, "not a reply: b'HTTP/1.1'"),
        (b"ERR_BUSY 60 overloaded\r\n", NotAppliedError, "127.0.0.1:"),
    ],
)
async def test_final_errors(reply: bytes, error: type[Exception], text: str) -> None:
    async with scripted(Script(reply)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(error) as caught:
            await in_thread(partial(send, client, CHANGES))
    assert str(caught.value).startswith(text)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


class UploadServer(Script):
    """Counts connections, and lets the client close them before it has read their replies."""

    connections = 0

    async def serve(self, stream: trio.SocketStream) -> None:
        self.connections += 1
        with suppress(trio.BrokenResourceError):
            await super().serve(stream)


def large_changes(count: int, size_bytes: int = PIECE_BYTES + 1) -> list[ImportFile]:
    return [ImportFile(b"%02d" % number, bytes(size_bytes), 1) for number in range(count)]


def names_in(script: Script) -> list[bytes]:
    return sorted(request.split(b" ", 2)[1] for request in script.requests)


@pytest.mark.parametrize(("size_bytes", "at_once"), [(PIECE_BYTES + 1, OVERLAPPING_FILES), (8 * PIECE_BYTES, 2)])
async def test_a_limited_number_of_large_files_overlap(
    monkeypatch: pytest.MonkeyPatch, size_bytes: int, at_once: int
) -> None:
    monkeypatch.setattr("fileserver.backup.batches.OVERLAPPING_BYTES", 16 * PIECE_BYTES)
    monkeypatch.setattr("fileserver.backup.batches._SPARE_CONNECTION_SECONDS", 60)  # The machine may be busy.
    changes = large_changes(at_once + 1, size_bytes)
    server = UploadServer(*[b"OK 1\r\n"] * len(changes))
    async with scripted(server) as servers:
        with Client(servers, timeout_seconds=10) as client:
            assert await in_thread(partial(send, client, changes)) == len(changes)
    assert names_in(server) == [each.name for each in changes]
    assert server.connections == at_once


@pytest.mark.parametrize("failure", [None, b"ERR_INTERNAL outcome unknown: why\r\n", b"ERR_BUSY 0 why\r\n"])
async def test_overlapping_files_are_sent_again(failure: bytes | None) -> None:
    changes = large_changes(3)
    failing, working = UploadServer(*[failure] * 6), UploadServer(*[b"OK 1\r\n"] * 6)
    async with scripted(failing, working) as servers:
        with Client(servers, timeout_seconds=10) as client:
            assert await in_thread(partial(send, client, changes)) == 3
    assert {*names_in(working)} == {each.name for each in changes}


async def test_the_refusal_of_an_overlapping_file_names_it() -> None:
    async with scripted(UploadServer(*[b"ERR_CMD_ERR too large\r\n"] * 3)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(BadRequestError, match=r"^00: too large"):
            await in_thread(partial(send, client, large_changes(2)))


def test_servers_that_are_down() -> None:
    with Client([Address("127.0.0.1", 1)], timeout_seconds=0.1) as client, pytest.raises(UnreachableError):
        dumped(client)


async def test_a_list_arrives_line_by_line() -> None:
    lines = [b"a 1 2 0\n", b"b 3 4 0\n"]
    files = [(b"a", File(1, 0, 2, b"")), (b"b", File(3, 0, 4, b""))]
    async with scripted(Script(b"LIST 16\r\n" + b"".join(lines) + b"\r\n", b"LIST 16\r\na 1 2 0\ncloses")) as servers:
        with Client(servers, timeout_seconds=10) as client:
            assert await in_thread(lambda: [each for page in listing(client) for each in page.files]) == files
            half = await in_thread(lambda: listing(client, b"a"))
            assert await in_thread(lambda: next(half).files) == files[:1]
            with pytest.raises(NotAppliedError):
                await in_thread(lambda: [*half, *half])


async def test_a_prefix_cannot_contain_another_request() -> None:
    script = Script(b"ERR_CMD_ERR no\r\n")
    async with scripted(script) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(BadRequestError):
            await in_thread(partial(client.list, b"a\r\ndelete a"))
    assert script.requests == [b"list a%0D%0Adelete%20a\r\n"]


FILE_A = b"FILE 1 3 0 a\r\nabc\r\n"


async def test_a_dump() -> None:
    async with scripted(Script(b"DUMP 7 2\r\n" + FILE_A + b"FILE 7 2 60 b\r\n\r\n\r\nEND\r\n")) as servers:
        with Client(servers, timeout_seconds=10) as client:
            head, files = await in_thread(partial(dumped, client))
    assert (head.version, head.files) == (7, 2)
    assert files == [(b"a", File(1, 0, 3, b"abc")), (b"b", File(7, 60 * MICROSECONDS, 2, b"\r\n"))]


@pytest.mark.parametrize(
    ("rest", "error"),
    [
        (b"ERR_BUSY 10 too slow\r\ncloses\r\n", Interrupted),
        (b"FILE 2 100 0 b\r\ncloses\r\n", Interrupted),
        (b"END\r\ncloses\r\n", ProtocolError),
        (b"FILE 2 1 0 b\r\nbcd\r\ncloses\r\n", ProtocolError),
        (b"FILE x 1 0 b\r\nb\r\ncloses\r\n", ProtocolError),
        (b"FILE 2 1 0 b\r\nb\r\nFILE 2 1 0 c\r\nc\r\ncloses\r\n", ProtocolError),
    ],
)
async def test_a_dump_that_stops_or_is_wrong(rest: bytes, error: type[Exception]) -> None:
    async with scripted(Script(b"DUMP 2 2\r\n" + FILE_A + rest)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(error):
            await in_thread(partial(dumped, client))
