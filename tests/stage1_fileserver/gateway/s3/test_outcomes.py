"""What S3 clients are told if the server fails. A script plays the server, since a real one can't fail on cue."""

import asyncio
import socket
from itertools import chain, repeat

import pytest

from fileserver.client.errors import ClientError
from fileserver.gateway.asyncio_channel import AsyncioChannel
from fileserver.gateway.s3.errors import translated
from fileserver.gateway.s3.sessions import Identity, Sessions
from fileserver.model.commands import Delete, Proposal

UNKNOWN = b"ERR_INTERNAL outcome unknown: no majority\r\n"
NOT_APPLIED = b"ERR_INTERNAL not applied: no leader\r\n"
BUSY = b"ERR_BUSY 60 too many changes\r\n"
DENIED = b"ERR_DENIED sign in first\r\n"


async def code_after(replies):
    """Return the error code of a change whose attempts get these replies, and the last one from then on."""
    script, servers = chain(replies, repeat(replies[-1])), []

    async def serve(sock):
        reader, writer = await asyncio.open_connection(sock=sock)
        try:
            async for line in reader:
                is_status = line.startswith(b"status")
                writer.write(b"STATUS 2\r\n{}\r\n" if is_status else next(script) if b"delete" in line else b"OK\r\n")
        finally:
            writer.close()

    async def connect(_):
        ours, theirs = socket.socketpair()
        servers.append(asyncio.create_task(serve(theirs)))
        return (await asyncio.get_running_loop().create_connection(AsyncioChannel, sock=ours))[1]

    session = Sessions(connect, 30).for_request(Identity())
    with pytest.raises(ClientError) as caught:
        await session.call(Proposal((Delete(b"bucket/key"),)))
    await session.close()
    await asyncio.gather(*servers)
    return translated(caught.value).code


@pytest.mark.parametrize(
    ("replies", "code"),
    [
        ([BUSY], "SlowDown"),
        ([NOT_APPLIED, DENIED], "AccessDenied"),
        ([UNKNOWN, BUSY], "InternalError"),
        ([UNKNOWN, DENIED], "InternalError"),
    ],
)
def test_a_change_that_may_have_been_made_is_never_reported_as_refused(replies, code):
    assert asyncio.run(code_after(replies)) == code
