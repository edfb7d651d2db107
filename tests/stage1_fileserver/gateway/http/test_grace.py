"""A small body gets a moment to arrive, which saves asking the server whether its sender may write."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence

import pytest

from fileserver.gateway.http import body_reader
from fileserver.gateway.http.connection import Connection, Shared
from fileserver.gateway.http.ledger import Ledger
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.host.http.limits import ConnectionLimits


async def arrives_soon(headers: bytes, pieces: Sequence[bytes]) -> bool:
    """Send the pieces of a body once the API waits for it, and return what the API is told."""
    loop = asyncio.get_running_loop()
    is_waiting, answer = asyncio.Event(), loop.create_future()

    class Api:
        async def handle(self, request: Request) -> Response:
            is_waiting.set()
            answer.set_result(await request.arrives_soon())
            return Response(200)

    connection = Connection(Shared(Api(), ConnectionLimits(), RequestCounts("s3"), Ledger()))
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        transport, _ = await loop.connect_accepted_socket(lambda: connection, listener.accept()[0])
        connection.data_received(b"PUT /b/k HTTP/1.1\r\nHost: h\r\n%b\r\n\r\n" % headers)
        await is_waiting.wait()
        for piece in pieces:
            connection.data_received(piece)
            await asyncio.sleep(0)
        async with asyncio.timeout(60):
            await answer
        transport.abort()
        await connection.shut_down()
    return answer.result()


def test_a_small_body_may_follow_its_head_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body_reader, "GRACE_SECONDS", 3600)
    assert asyncio.run(arrives_soon(b"Content-Length: 6", [b"ab", b"cd", b"ef"]))


def test_a_body_that_stalls_is_not_waited_for() -> None:
    assert not asyncio.run(arrives_soon(b"Content-Length: 6", [b"ab"]))


@pytest.mark.parametrize(
    "headers",
    [
        b"Content-Length: %d" % (SMALL_BYTES_MAX + 1),
        b"Content-Length: 6\r\nExpect: 100-continue",
        b"Transfer-Encoding: chunked",
    ],
    ids=["large", "not invited", "of unknown size"],
)
def test_other_bodies_get_no_grace(headers: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body_reader, "GRACE_SECONDS", 3600)
    assert not asyncio.run(arrives_soon(headers, []))
