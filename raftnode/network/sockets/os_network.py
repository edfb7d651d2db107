"""TCP connections between servers: non-blocking sockets, with Trio or the event loop to wait for them.

Trio's own sockets and streams aren't used for transferring data: each of their calls passes through the scheduler,
which costs more than the system call itself.
"""

from __future__ import annotations

import math
import os
import select
import socket
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

import attrs
import trio

from raftnode import portable
from raftnode.buffers import Chunk
from raftnode.eventloop import polling
from raftnode.eventloop.loop import EventLoop
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.links import Address, Link, Poller
from raftnode.network.sockets.listening import open_sockets
from raftnode.network.tcp import enable_keepalive, refuse_self_connection, set_tcp_option
from raftnode.network.tls.tls_socket import TlsSocket

UNSENT_BYTES_MAX = 512 * 1024
"""Limit for data in a send buffer that hasn't been transmitted yet. Nothing can overtake that data."""
DEAD_AFTER_SECONDS = 10
"""A connection breaks when the peer acknowledges nothing for this long. After a long partition TCP may otherwise wait
for minutes before it retransmits, although the network works again."""
PROBES = 3
"""How many probes of an idle connection must get lost in a row before it breaks."""
PROBE_INTERVAL_SECONDS = 2
ATTEMPT_SECONDS = 1
"""How long to try one address of a host before the next, or a lookup before the previous answer."""
_BLOCK_SECONDS_MAX = 10
"""A link may be closed just before a thread blocks on it, and its descriptor may be reused. This frees that thread."""
_BULK_STEP_BYTES = 512 * 1024
_BACKLOG = 128
_READY_MAX = 1024
"""Most links to report at once; the others follow."""
_answers: Final[dict[Address, Sequence[tuple[Any, ...]]]] = {}
_limiters: Final[dict[Address, trio.CapacityLimiter]] = defaultdict(lambda: trio.CapacityLimiter(1))
"""One lookup at a time for each address, so that those which hang don't use up the threads that the disk needs."""


class TcpLink:
    """A TCP connection, as a :class:`raftnode.network.links.Link`."""

    __slots__ = ("_socket", "remote")

    def __init__(self, sock: socket.socket) -> None:
        """Take over a connected socket.

        Raises:
            OSError: the connection is already broken.
        """
        self._socket: socket.socket | TlsSocket = sock
        self.remote: Final = str(sock.getpeername()[0])
        """The peer's IP address."""
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        set_tcp_option(sock, "TCP_NOTSENT_LOWAT", UNSENT_BYTES_MAX)
        set_tcp_option(sock, "TCP_USER_TIMEOUT", DEAD_AFTER_SECONDS * 1000)
        # Nothing is sent on an idle link, or by the receiving side. Probes find out whether such a link still works. On
        # Linux TCP_USER_TIMEOUT ends them too, whatever their number, so all of them have to come before it.
        enable_keepalive(
            sock,
            idle_seconds=DEAD_AFTER_SECONDS - PROBES * PROBE_INTERVAL_SECONDS,
            interval_seconds=PROBE_INTERVAL_SECONDS,
            probes=PROBES,
        )

    def fileno(self) -> int:
        """Return the socket's file descriptor."""
        return self._socket.fileno()

    def receive_into(self, room: memoryview) -> int | None:
        """See :class:`raftnode.network.links.Link`."""
        try:
            return self._socket.recv_into(room)
        except BlockingIOError:
            return None

    def send(self, data: bytes | memoryview) -> int:
        """See :class:`raftnode.network.links.Link`."""
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0

    def send_parts(self, parts: Sequence[Chunk]) -> int:
        """See :class:`raftnode.network.links.Link`."""
        try:
            return self._socket.sendmsg(parts)
        except BlockingIOError:
            return 0

    def unacknowledged_bytes(self) -> int:
        """See :class:`raftnode.network.links.Link`."""
        return portable.queued_bytes(self._socket)

    async def wait_readable(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        await trio.lowlevel.wait_readable(self._socket)

    async def wait_writable(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        await trio.lowlevel.wait_writable(self._socket)

    def expect_bulk(self) -> None:
        """See :class:`raftnode.network.links.ThreadableLink`."""
        if isinstance(self._socket, TlsSocket):
            self._socket.send_step_bytes = _BULK_STEP_BYTES

    def block_until(self, event: int, seconds: float = _BLOCK_SECONDS_MAX) -> None:
        """See :class:`raftnode.network.links.ThreadableLink`."""
        descriptor = self._socket.fileno()
        if descriptor >= 0:
            poller = select.poll()
            poller.register(descriptor, select.POLLIN if event == polling.READABLE else select.POLLOUT)
            poller.poll(seconds * 1000)

    def shut_down(self) -> None:
        """See :class:`raftnode.network.links.ThreadableLink`."""
        with suppress(OSError):  # The connection may be broken already.
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        if self._socket.fileno() >= 0:
            trio.lowlevel.notify_closing(self._socket)
            self._socket.close()


MakeLink: TypeAlias = Callable[[socket.socket], TcpLink]


class TcpListener:
    """The listening sockets of one port, as a :class:`raftnode.network.links.Listener`."""

    __slots__ = ("_make_link", "_poller", "_sockets", "address")

    def __init__(self, sockets: Sequence[socket.socket], make_link: MakeLink = TcpLink) -> None:
        self._make_link = make_link
        host, port = sockets[0].getsockname()[:2]
        self.address: Final = Address(str(host), int(port))
        self._sockets = {each.fileno(): each for each in sockets}
        self._poller = polling.make_poller()
        for descriptor in self._sockets:
            self._poller.register(descriptor, polling.READABLE)

    async def accept(self) -> Link:
        """See :class:`raftnode.network.links.Listener`."""
        while True:
            await trio.lowlevel.wait_readable(self._poller.fileno())
            for descriptor, _ in self._poller.poll(0, 1):
                try:
                    accepted, _ = self._sockets[descriptor].accept()
                except BlockingIOError:
                    continue  # The client has already disconnected.
                try:
                    return self._make_link(accepted)
                except OSError:  # The client has reset the connection.
                    accepted.close()

    def close(self) -> None:
        """See :class:`raftnode.network.links.Listener`."""
        if self._sockets:
            trio.lowlevel.notify_closing(self._poller.fileno())
            self._poller.close()
        while self._sockets:
            self._sockets.popitem()[1].close()


class TcpPoller:
    """Watches many TCP links with one epoll or kqueue, as a :class:`raftnode.network.links.Poller`.

    Its own file descriptor is readable while any link is, so Trio only has to wait for that one. An event loop
    watches the links directly instead, which saves a system call for each message.
    """

    __slots__ = ("_event_loop", "_poller", "_serve", "_tokens")

    def __init__(self, poller: polling.Poller, event_loop: EventLoop | None = None) -> None:
        self._poller = poller
        self._event_loop = event_loop
        self._tokens: dict[int, Any] = {}
        """By file descriptor."""
        self._serve: Callable[[list[Any]], None] | None = None
        """The argument of `run`, while the event loop watches the links."""

    def add(self, link: Link, token: Any) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        assert isinstance(link, TcpLink)
        self._poller.register(link.fileno(), polling.READABLE)
        if self._event_loop is not None and self._serve is not None:
            try:
                self._event_loop.add(link.fileno(), partial(self._serve, [token]))
            except OSError:
                self._poller.unregister(link.fileno())
                raise
        self._tokens[link.fileno()] = token

    def remove(self, link: Link) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        assert isinstance(link, TcpLink)
        self._poller.unregister(link.fileno())
        del self._tokens[link.fileno()]
        if self._event_loop is not None and self._serve is not None:
            self._event_loop.remove(link.fileno())

    async def wait(self) -> list[Any]:
        """See :class:`raftnode.network.links.Poller`."""
        while True:
            await trio.lowlevel.wait_readable(self._poller.fileno())
            if ready := self._poller.poll(0, _READY_MAX):
                return [self._tokens[descriptor] for descriptor, _ in ready]

    async def run(self, serve: Callable[[list[Any]], None]) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        if self._event_loop is None:
            while True:
                serve(await self.wait())
        self._serve = serve
        for descriptor, token in self._tokens.items():
            self._event_loop.add(descriptor, partial(serve, [token]))
        try:
            await trio.sleep_forever()
        finally:
            self._serve = None
            for descriptor in self._tokens:
                self._event_loop.remove(descriptor)

    def close(self) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        self._poller.close()


async def _look_up(address: Address) -> Sequence[tuple[Any, ...]]:
    """Return what ``getaddrinfo`` says about the host, or said last time if DNS is slow or failing.

    While the first name server is silent, a lookup takes longer than a peer has to connect. So it goes on after the
    caller has given up, and the next attempt uses its answer.
    """

    def ask() -> None:
        _answers[address] = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)

    try:
        with suppress(socket.gaierror):  # An IP address needs no thread.
            return socket.getaddrinfo(*address, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        with trio.move_on_after(ATTEMPT_SECONDS if address in _answers else math.inf):
            await run_in_thread(ask, abandon_on_cancel=True, limiter=_limiters[address])
    except UnicodeError as why:
        raise OSError(f"{address.host!r} is not a valid host name") from why
    except OSError as error:
        # Only an authoritative "no such name" overrides the last answer: the address may have been reassigned.
        is_name_gone = isinstance(error, socket.gaierror) and error.errno in (socket.EAI_NONAME, socket.EAI_NODATA)
        if is_name_gone or address not in _answers:
            raise
    return _answers[address]


async def _connect(family: int, kind: int, protocol: int, where: tuple[Any, ...]) -> socket.socket:
    with trio.socket.socket(family, kind, protocol) as connecting:
        # Allow a server to listen on the ephemeral port that this socket gets.
        connecting.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        await connecting.connect(where)
        connected = socket.socket(family, kind, protocol, fileno=connecting.detach())
    refuse_self_connection(connected)
    return connected


@attrs.frozen(slots=True)
class OsNetwork:
    """TCP over IPv4 and IPv6, as a :class:`raftnode.network.links.Network`."""

    event_loop: EventLoop | None = None
    """Serves the links; without one, a Trio task does."""
    make_link: MakeLink = TcpLink

    async def dial(self, address: Address, skipped: Collection[str] = ()) -> TcpLink:
        """Try each IP address of the host that isn't skipped. See :class:`raftnode.network.links.Network`."""
        failures = []
        found = [(*kind, where) for *kind, where in await _look_up(address) if where[0] not in skipped]
        for left, (family, kind, protocol, _, where) in zip(reversed(range(len(found))), found, strict=True):
            why = "no answer"
            with trio.move_on_after(ATTEMPT_SECONDS if left else math.inf):
                try:
                    connected = await _connect(family, kind, protocol, where)
                    try:
                        return self.make_link(connected)
                    except OSError:
                        connected.close()
                        raise
                except OSError as error:
                    why = os.strerror(error.errno) if error.errno else str(error)
            failures.append(f"{Address(*where[:2])}: {why}")
        raise OSError("; ".join(dict.fromkeys(failures)))

    async def listen(self, address: Address) -> TcpListener:
        """Listen on each of the host's addresses that works. See :class:`raftnode.network.links.Network`."""
        listen = partial(open_sockets, *address, backlog=_BACKLOG)
        return TcpListener(await run_in_thread(listen), self.make_link)

    def open_poller(self) -> Poller:
        """See :class:`raftnode.network.links.Network`."""
        return TcpPoller(polling.make_poller(), self.event_loop)
