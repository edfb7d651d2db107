"""The requests of the client library, sent to a real server."""

from collections.abc import AsyncIterator, Callable
from functools import partial

import pytest
import trio

from fileserver import client as library
from fileserver.client import Client, File, ListedFile
from fileserver.config import Address
from fileserver.protocol.reply_buffer import LINE_BYTES_MAX
from fileserver.server.alone import serve_alone
from fileserver.server.frontends.limits import Limits
from tests.support.protocol.refusals import has_code
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = pytest.mark.usefixtures("every_kind")


@pytest.fixture
async def client(nursery: trio.Nursery) -> AsyncIterator[Client]:
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    with Client([Address("127.0.0.1", port)]) as ours:
        yield ours


async def test_every_command(client: Client) -> None:
    def conversation() -> None:
        assert client.write("a", b"one") == 1
        assert client.read("a") == File(1, 3, 0, b"one")
        assert client.cas("a", 1, b"two!", expires_in_seconds=50) == 2
        assert client.stat("a") == File(2, 4, 50)
        assert client.append("a", b"\r\nOK 7\r\n") == 3
        assert client.read("a") == File(3, 12, 50, b"two!\r\nOK 7\r\n")
        assert client.append("a", b"", expires_in_seconds=0) == 4
        assert client.touch("a", 9) == 4
        assert client.cas("b/ü", 0, b"") == 5
        assert client.list() == (ListedFile(b"a", 4, 12, 9), ListedFile("b/ü".encode(), 5, 0, 0))
        assert client.list(b"b/") == (ListedFile("b/ü".encode(), 5, 0, 0),)
        assert client.list("c") == ()
        assert [file.text_name for file in client.list()] == ["a", "b/ü"]
        client.delete("a", 4)
        client.delete("b/ü")
        assert client.status()["files"] == 0

    await in_thread(conversation)


async def test_wrong_version(client: Client) -> None:
    def conversation() -> None:
        version = client.write("a", b"one")
        for call in (
            partial(client.cas, "a", 99, b""),
            partial(client.cas, "a", 0, b""),
            partial(client.delete, "a", 99),
        ):
            with pytest.raises(library.VersionError) as caught:
                call()
            assert caught.value.version == version

    await in_thread(conversation)


async def test_missing_file(client: Client) -> None:
    def conversation() -> None:
        calls: list[Callable[[], object]] = [
            partial(client.read, "b"),
            partial(client.stat, "b"),
            partial(client.delete, "b"),
            partial(client.touch, "b", 1),
            partial(client.cas, "b", 1, b""),
        ]
        for call in calls:
            with pytest.raises(library.NoSuchFileError, match="no such file: b"):
                call()

    await in_thread(conversation)


@pytest.mark.full
@pytest.mark.parametrize("name", [b"", b"x" * 1025, " " * 1025, b"\xff", b"a\xc3", "\udcff"])
async def test_invalid_names(client: Client, name: bytes | str) -> None:
    def conversation() -> None:
        with pytest.raises(library.BadRequestError):
            client.read(name)
        assert client.list() == ()

    await in_thread(conversation)


async def test_large_content(client: Client) -> None:
    content = bytes(range(256)) * 40_000  # 10 MB

    def conversation() -> None:
        client.write("big", content)
        assert client.read("big").content == content

    await in_thread(conversation)


async def test_content_over_the_limit(nursery: trio.Nursery) -> None:
    port = await nursery.start(partial(serve_alone, "127.0.0.1", 0, limits=Limits(max_file_bytes=64 << 20)))

    def conversation() -> None:
        with Client([Address("127.0.0.1", port)]) as client:
            with pytest.raises(library.BadRequestError, check=has_code("content_too_large")):
                client.write("big", bytes((64 << 20) + 1))
            assert client.write("small", b"x") == 1

    await in_thread(conversation)


@pytest.mark.full
@pytest.mark.parametrize(
    "reply",
    [
        b"HELLO\r\n",
        b"OK many\r\n",
        b"OK\r\n",
        b"CONTENTS 1\r\n",
        b"CONTENTS 1 -5 0\r\n",
        b"ERR_VERSION\r\n",
        b"ERR_NEWS 1\r\n",
        b"ERR_BUSY soon\r\n",
        pytest.param(b"x" * LINE_BYTES_MAX, id="endless line"),
    ],
)
async def test_invalid_replies(reply: bytes) -> None:
    async with scripted(Script(reply)) as addresses:
        with Client(addresses, timeout_seconds=5) as client, pytest.raises(library.ProtocolError):
            await in_thread(lambda: client.write("a", b"x"))


@pytest.mark.parametrize("content", [b"not JSON", b"[1]"])
async def test_invalid_status(content: bytes) -> None:
    async with scripted(Script(statuses=[b"STATUS %d\r\n%s\r\n" % (len(content), content)])) as addresses:
        with Client(addresses) as client, pytest.raises(library.ProtocolError, match="status"):
            await in_thread(client.status)


@pytest.mark.parametrize("line", [b"a 1 2", b"a 1 2 3 4", b"a 1 x 3"])
async def test_invalid_list(line: bytes) -> None:
    async with scripted(Script(b"LIST %d\r\n%b\n\r\n" % (len(line) + 1, line))) as addresses:
        with Client(addresses) as client, pytest.raises(library.ProtocolError, match="malformed"):
            await in_thread(client.list)
