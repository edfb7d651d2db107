"""A proxy on every link between servers, for users who may not create network namespaces.

Each server gets, for every other server, the address of a proxy of its own. Servers send on the connections that they
have opened, so the proxy for the link (a, b) carries what a sends to b. In the other direction it carries only
handshakes. Bytes of a stream can't be dropped, so a cut link holds them back: old and new connections stand still until
the link heals or a server gives up.
"""

from __future__ import annotations

import math
import socket
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from random import Random

import trio

from fileserver.config import Address, ServerConfig
from fileserver.local_cluster.launcher import reserve_server
from lab.torture.network.networks import FaultyNetwork
from lab.torture.network.shapes import Link

_BACKLOG = 64
_UNUSED_HOST = "127.0.0.2"
"""A loopback address on which no server listens."""


class ProxyNetwork(FaultyNetwork):
    """See the module's docstring."""

    kind = "proxies on the peer links"
    can_lose_packets = False

    def __init__(self, servers: Iterable[int], random: Random) -> None:
        ids = tuple(servers)
        super().__init__(random)
        self._changed = trio.Event()
        self._addresses = {server: reserve_server(self._open, server) for server in ids}
        self._listeners: dict[Link, socket.socket] = {}
        for link in ((source, to) for source in ids for to in ids if source != to):
            listener = socket.create_server(("127.0.0.1", 0), backlog=_BACKLOG)
            self._open.callback(listener.close)
            listener.setblocking(False)
            self._listeners[link] = listener

    def addresses(self, server: int) -> ServerConfig:
        """See FaultyNetwork."""
        return self._addresses[server]

    def peer_address(self, link: Link) -> Address:
        """See FaultyNetwork."""
        host, port = self._listeners[link].getsockname()
        return Address(host, port)

    def announced_address(self, server: int) -> Address:
        """Return an address that refuses connections.

        When a dial fails, a server tries the address that its peer has announced. The real one would bypass the proxy,
        and with it all faults on that link.
        """
        return Address(_UNUSED_HOST, self._addresses[server].peer.port)

    def network_of(self, server: int) -> AbstractContextManager[None]:
        """See FaultyNetwork."""
        return nullcontext()

    def _adapt(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """See FaultyNetwork."""
        async with trio.open_nursery() as nursery:
            for link, listener in self._listeners.items():
                stream_listener = trio.SocketListener(trio.socket.from_stdlib_socket(listener))
                nursery.start_soon(trio.serve_listeners, partial(self._serve, link), [stream_listener])
            task_status.started()

    async def _serve(self, link: Link, dialler: trio.SocketStream) -> None:
        """Carry one connection, once the link isn't cut, until one side ends it."""
        async with dialler:
            try:
                await self._until_open(link)
                target = self._addresses[link[1]].peer
                dialled = await trio.open_tcp_stream(target.host, target.port)
                async with dialled, trio.open_nursery() as nursery:
                    nursery.start_soon(self._carry, link, dialler, dialled, nursery.cancel_scope)
                    nursery.start_soon(self._carry, link[::-1], dialled, dialler, nursery.cancel_scope)
            except (OSError, trio.BrokenResourceError):
                pass  # One side has gone.

    async def _until_open(self, link: Link) -> None:
        if self._impairments.of(link).cut:
            self._traffic[link].dropped += 1
        while self._impairments.of(link).cut:
            await self._changed.wait()

    async def _sleep_until(self, due_at: float) -> None:
        await trio.sleep_until(due_at)

    async def _carry(
        self, link: Link, source: trio.SocketStream, target: trio.SocketStream, scope: trio.CancelScope
    ) -> None:
        """Carry one direction, in order and with the link's delay. End both directions when one side has ended."""
        send, receive = trio.open_memory_channel[tuple[float, bytes]](math.inf)

        async def hand_on() -> None:
            async for due_at, piece in receive:
                await self._sleep_until(due_at)
                await self._until_open(link)
                await target.send_all(piece)
            scope.cancel()

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(hand_on)
                async for piece in source:
                    await send.send((self._due_at(link, len(piece)), bytes(piece)))
                    if seconds := self._overflow_seconds(link):
                        await trio.sleep(seconds)
                send.close()
        except* (OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            scope.cancel()

    async def probe(self, link: Link, seconds: float) -> float | None:
        """Open a connection without a valid handshake, which the other server closes. See FaultyNetwork."""
        sent_at = trio.current_time()
        address = self.peer_address(link)
        with trio.move_on_after(seconds):
            try:
                async with await trio.open_tcp_stream(address.host, address.port) as stream:
                    await stream.send_all(b"probe\r\n")
                    await stream.receive_some(1)
            except (OSError, trio.BrokenResourceError):
                pass  # The end of the connection is an answer, too.
            return trio.current_time() - sent_at
        return None
