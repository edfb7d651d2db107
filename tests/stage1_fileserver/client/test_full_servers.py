"""Large content for which the servers have no room."""

import io
from contextlib import suppress

import pytest
import trio

from fileserver.backup.batches import Sender
from fileserver.client import Client, NotAppliedError
from fileserver.model.commands import Write
from fileserver.model.errors import Busy, NotApplied, Reason
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.backups.progress import Count
from tests.support.protocol.refusals import coded, has_code
from tests.support.scripted_server import HEALTHY, Script, in_thread, scripted

MIB = 1 << 20
SIZE = 128 * MIB
DISK_FULL = coded(NotApplied(Reason.DISK_FULL))
MEMORY_FULL = coded(Busy(Reason.MEMORY_FULL, retry_seconds=0))
is_full = has_code("disk_full", "memory_full")


class FullServer(Script):
    """Looks healthy, refuses a change after its line, and then discards the content, as real servers do."""

    def __init__(self, refusal):
        super().__init__()
        self.attempts = self.received_bytes = 0
        self._refusal = refusal

    async def serve(self, stream):
        async with stream:
            with suppress(trio.BrokenResourceError):
                await stream.receive_some(len(ASK_FOR_CODES))
                while (request := await stream.receive_some()).startswith((b"status", b"stat ")):
                    await stream.send_all(HEALTHY if request == b"status\r\n" else b"ERR_FILE_NOT_FOUND\r\n")
                self.attempts += 1
                await stream.send_all(b"OK\r\n" * request.startswith(b"client ") + self._refusal)
                async for content in stream:
                    self.received_bytes += len(content)


@pytest.mark.parametrize(
    ("refusal", "as_content", "name"),
    [(DISK_FULL, bytes, "anna"), (MEMORY_FULL, io.BytesIO, "")],
    ids=["disk", "memory"],
)
async def test_refused_content_is_neither_finished_nor_sent_again_and_again(make_client, refusal, as_content, name):
    server = FullServer(refusal)
    async with scripted(server, server, server) as addresses:
        with make_client(addresses, name=name) as client, pytest.raises(NotAppliedError, check=is_full):
            await in_thread(lambda: client.write("large", as_content(bytes(SIZE))))
    assert server.attempts == 2
    assert server.received_bytes < SIZE / 2


async def test_another_server_may_have_room():
    class RoomyServer(Script):
        async def serve(self, stream):
            async with stream:
                async for data in stream:
                    if data.endswith(b"\r\n") and not data.startswith(b"once "):
                        await stream.send_all(HEALTHY if data.endswith(b"status\r\n") else b"OK 7\r\n")

    async with scripted(FullServer(DISK_FULL), RoomyServer()) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("large", bytes(2 * MIB))) == 7


async def test_a_restore_stops_sending_refused_content():
    pieces = iter([bytes(MIB)] * (SIZE // MIB))
    async with scripted(FullServer(DISK_FULL)) as addresses:
        with Client(addresses, timeout_seconds=20) as client, pytest.raises(NotAppliedError) as raised:
            await in_thread(lambda: Sender(client, Count()).send_all([(Write(b"large", b""), SIZE)], lambda: pieces))
    assert is_full(raised.value.__cause__)
    assert len([*pieces]) > SIZE // MIB / 2
