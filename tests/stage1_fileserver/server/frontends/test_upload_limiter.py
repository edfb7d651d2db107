"""Large uploads beyond the limit wait for their turn."""

from __future__ import annotations

import pytest
import trio

from fileserver.server.frontends.limits import Limits
from fileserver.server.frontends.upload_limiter import TURN_SECONDS
from tests.stage1_fileserver.server.frontends.loop_server import Server
from tests.support.protocol_client import ProtocolClient

pytestmark = pytest.mark.full


async def begin_upload(server: Server, part: bytes) -> ProtocolClient:
    """Return a client that has sent two of three parts."""
    client = await server.connect()
    for data in (b"write x %d\r\n%b" % (3 * len(part), part[:10_000]), part[10_000:] + part):
        await client.send(data)
        await server.receive_all()
    return client


@pytest.mark.parametrize(("part_bytes", "crowd"), [(50_000, 100), (20_000, 0)], ids=["large", "medium in a crowd"])
@pytest.mark.parametrize("first", ["finishes", "disconnects", "stays silent"])
async def test_an_upload_waits_for_its_turn(nursery: trio.Nursery, first: str, part_bytes: int, crowd: int) -> None:
    part = bytes(part_bytes)
    server = await Server(Limits(uploads=1, crowd=crowd)).start(nursery)
    holder = await begin_upload(server, part)
    waiter = await begin_upload(server, part)
    await waiter.send(part + b"\r\n")
    await server.receive_all()
    other = await server.connect()
    assert (await other.ask(b"stat x\r\n")).startswith(b"ERR_FILE_NOT_FOUND")

    if first == "finishes":
        assert await holder.ask(part + b"\r\n") == b"OK 1\r\n"
    elif first == "disconnects":
        await holder.stream.aclose()
    else:
        await trio.sleep(TURN_SECONDS)
    assert (await waiter.reply()).startswith(b"OK ")
    if first == "stays silent":
        assert await holder.ask(part + b"\r\n") == b"OK 2\r\n"
