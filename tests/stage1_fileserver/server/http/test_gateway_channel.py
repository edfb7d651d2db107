"""The server takes the connections that the gateway passes to it in batches, however long its turns are."""

import socket
from collections.abc import Iterator

import pytest

from fileserver.host.ports.introductions import send_introduction
from fileserver.server.http.gateway_channel import receive_from_gateway

pytestmark = [pytest.mark.full, pytest.mark.linux("the capacity of a socket pair")]


class Channel:
    """Both ends of the channel, and the users of the connections that the server has received."""

    def __init__(self, gateway: socket.socket, server: socket.socket) -> None:
        self.gateway = gateway
        self.users: list[bytes] = []
        self._server = server

    def pass_connection(self, user: bytes) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            send_introduction(ours, "127.0.0.1", user)
            socket.send_fds(self.gateway, [b"\n"], [theirs.fileno()])

    async def receive(self) -> bytes:
        return await receive_from_gateway(self._server, self._serve)

    def _serve(self, client: socket.socket, _address: str, user: bytes) -> None:
        if user == b"unwatchable":
            raise OSError
        client.close()
        self.users.append(user)


@pytest.fixture
def channel() -> Iterator[Channel]:
    gateway, server = socket.socketpair()
    with gateway, server:
        yield Channel(gateway, server)


async def test_a_burst_of_connections_takes_few_turns_but_not_just_one(channel: Channel) -> None:
    users = [b"user-%d" % number for number in range(100)]
    for user in users:
        channel.pass_connection(user)
    await channel.receive()
    assert 50 <= len(channel.users) < 100
    await channel.receive()
    assert channel.users == users


async def test_a_connection_that_cannot_be_served_does_not_affect_the_others(channel: Channel) -> None:
    for user in (b"first", b"unwatchable", b"last"):
        channel.pass_connection(user)
    await channel.receive()
    assert channel.users == [b"first", b"last"]


async def test_the_last_messages_arrive_before_the_end(channel: Channel) -> None:
    channel.pass_connection(b"user")
    channel.gateway.sendall(b"[]\n")
    channel.gateway.close()
    assert await channel.receive() == b"\n[]\n"
    assert await channel.receive() == b""
