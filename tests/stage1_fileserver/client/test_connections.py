"""Which connections the client uses: a reply must never be taken for the reply to another request."""

import os
import resource
import select
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from fileserver.client import Client
from fileserver.client.core import connection
from fileserver.config import Address
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.scripted_server import HEALTHY, in_thread

pytestmark = pytest.mark.full


class EchoServer:
    """A server that replies to ``stat <number>`` with that number, as soon as `at_a_time` requests are waiting."""

    def __init__(self) -> None:
        self.connections = 0
        self.at_a_time = 1
        self.lost = 0
        """How many requests were sent on connections that the network has forgotten."""
        self._forgotten = 0
        self._waiting = 0
        self._all_waiting = trio.Event()

    async def serve(self, stream: trio.SocketStream) -> None:
        self.connections += 1
        number = self.connections
        async with stream, trio.open_nursery() as nursery:
            async for chunk in stream:
                if number <= self._forgotten:
                    self.lost += 1
                    continue
                for line in chunk.removeprefix(ASK_FOR_CODES).splitlines():
                    if line == b"status":
                        await stream.send_all(HEALTHY)
                    else:
                        nursery.start_soon(self._reply, stream, line.split()[1])

    def forget_connections(self) -> None:
        """Lose what is sent on any connection that is open now, as a firewall does after some time."""
        self._forgotten = self.connections

    async def _reply(self, stream: trio.SocketStream, number: bytes | bytearray) -> None:
        self._waiting += 1
        if self._waiting < self.at_a_time:
            await self._all_waiting.wait()
        self._all_waiting.set()
        self._all_waiting, self._waiting = trio.Event(), 0
        await stream.send_all(b"STAT %s 0 0\r\n" % number)

    @asynccontextmanager
    async def client(self) -> AsyncIterator[Client]:
        """Run the server and yield a client of it."""
        async with trio.open_nursery() as nursery:
            (listener,) = await nursery.start(partial(trio.serve_tcp, self.serve, 0, host="127.0.0.1"))
            with Client([Address("127.0.0.1", listener.socket.getsockname()[1])]) as client:
                yield client
            nursery.cancel_scope.cancel()


async def request(client: Client, number: int) -> int:
    """Return the number in the reply."""
    return (await in_thread(lambda: client.stat(str(number)))).version


async def test_the_reply_to_an_interrupted_request_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    """It arrives after the next request has been sent."""
    server = EchoServer()
    async with server.client() as client:
        assert await request(client, 1) == 1
        server.at_a_time = 2
        with monkeypatch.context() as patch:

            def interrupted(*_: object) -> None:
                raise KeyboardInterrupt

            patch.setattr(connection.Connection, "receive_reply", interrupted)
            with pytest.raises(KeyboardInterrupt):
                await request(client, 2)
        assert await request(client, 3) == 3


async def test_threads_use_a_connection_each() -> None:
    server = EchoServer()
    async with server.client() as client:
        assert await request(client, 7) == 7
        server.at_a_time = 3
        numbers = {}

        async def ask(number: int) -> None:
            numbers[number] = await request(client, number)

        async with trio.open_nursery() as nursery:
            for number in range(1, 4):
                nursery.start_soon(ask, number)
        assert numbers == {1: 1, 2: 2, 3: 3}
        assert server.connections == 3


async def test_threads_can_take_and_close_connections_at_the_same_time() -> None:
    """This could only fail on a free-threaded Python, where anything can happen between two steps of a thread."""

    def work() -> None:
        for number in range(60):
            assert client.stat(str(number)).version == number
            client.close()

    async with EchoServer().client() as client, trio.open_nursery() as nursery:
        for _ in range(8):
            nursery.start_soon(in_thread, work)


@pytest.mark.linux("epoll")
def test_a_program_may_have_no_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    """`eventlet.monkey_patch` removes it."""
    monkeypatch.delattr(select, "poll")
    monkeypatch.delattr(select, "epoll")
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            with listener.accept()[0] as connection:
                while request := connection.recv(100).removeprefix(ASK_FOR_CODES):
                    connection.sendall(HEALTHY if request == b"status\r\n" else b"STAT 1 0 0\r\n")

        thread = threading.Thread(target=serve)
        thread.start()
        with Client([Address("127.0.0.1", listener.getsockname()[1])]) as client:
            for _ in range(2):
                assert client.stat("a").version == 1
        thread.join()


async def test_a_forked_process_does_not_use_the_connection_of_its_parent(monkeypatch: pytest.MonkeyPatch) -> None:
    server = EchoServer()
    async with server.client() as client:
        assert await request(client, 1) == 1
        assert await request(client, 2) == 2
        assert server.connections == 1
        monkeypatch.setattr(os, "getpid", lambda: -1)
        assert await request(client, 3) == 3
        assert server.connections == 2


async def test_a_connection_that_was_closed_while_idle_is_replaced() -> None:
    """A change sent on it would have an unknown outcome."""
    closed = trio.Event()

    async def serve(stream: trio.SocketStream) -> None:
        async with stream:
            while (await stream.receive_some()).removeprefix(ASK_FOR_CODES) == b"status\r\n":
                await stream.send_all(HEALTHY)
            await stream.send_all(b"OK 8\r\n")
        closed.set()

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        with Client([Address("127.0.0.1", listener.socket.getsockname()[1])]) as client:
            for _ in range(3):
                assert await in_thread(lambda: client.write("a", b"x")) == 8
                await closed.wait()
                closed = trio.Event()
        nursery.cancel_scope.cancel()


async def test_idle_connections_that_broke_unnoticed_are_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """All of them as soon as one is noticed, because each would take a second."""
    monkeypatch.setattr(connection, "RECENT_SECONDS", 0)
    server = EchoServer()
    async with server.client() as client:
        server.at_a_time = 3
        async with trio.open_nursery() as nursery:
            for number in range(3):
                nursery.start_soon(request, client, number)
        server.at_a_time = 1
        server.forget_connections()
        assert await request(client, 7) == 7
        assert server.lost == 1


@pytest.fixture
def many_open_files() -> Iterator[None]:
    """Open files until the next one has a number above 1023, which `select.select` doesn't support."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard if hard == resource.RLIM_INFINITY else min(hard, 4096), hard))
    try:
        with ExitStack() as stack:
            while stack.enter_context(Path(os.devnull).open("rb")).fileno() < 1024:
                pass
            yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("many_open_files")
async def test_a_program_can_have_many_open_files() -> None:
    async with EchoServer().client() as client:
        assert await request(client, 1) == 1
        assert await request(client, 2) == 2
