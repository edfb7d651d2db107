"""Serves all client connections from one task, the event loop's.

A task per connection would cost more than the requests do. Whenever client sockets are ready, the loop calls
``_serve``: it receives from each of them, lets each :class:`~fileserver.connections.requests.conversation.Conversation`
parse its requests, and hands all requests to the backend as one batch of changes and one of reads. So batches grow with
the load. After completing batches, the backend calls :meth:`ClientLoop.flush`, which sends the replies. Clients that
move much data rest in between while there are others (:mod:`fileserver.connections.sockets.pace`).

Other tasks run alongside: they accept clients, serve connections that can go on after a wait, make lists and check the
timeouts. The loop lets them run about once a millisecond while it is busy, so each does about 0.1 ms of work at a time.

A connection ends in two steps. After the last reply the server stops sending, but goes on receiving for up to
`LINGER_SECONDS` and drops what arrives. Closing a socket with unread input would reset the connection, and the client
could lose the reply. When the server stops, every connection ends with `STOPPING`. A client whose request was on its
way finds that as the reply, and knows that the request was not carried out.
"""

from __future__ import annotations

import logging
import socket
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Final

import trio

from fileserver.connections.access import AccessControl, strangers_may_nothing
from fileserver.connections.backend import Backend, FailureKind, guarded
from fileserver.connections.limits import Limits
from fileserver.connections.long_replies.long_replies import LongReplies
from fileserver.connections.requests.open_batches import LARGE_BYTES, OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.connections.sockets.entrance import Entrance, TlsPort, user_of
from fileserver.connections.sockets.listeners import Listeners, RefusedClients, other_machine
from fileserver.connections.sockets.socket_connection import (
    ClientSocket,
    LineConnection,
    NewConnection,
    SocketConnection,
)
from fileserver.connections.upload_memory import UploadMemory
from fileserver.protocol.replies import STOPPING, TOO_MANY_CONNECTIONS, TOO_MANY_FROM_ADDRESS, UPLOAD_TOO_SLOW
from raftnode.eventloop.loop import EventLoop
from raftnode.eventloop.polling import READABLE, WRITABLE
from raftnode.network.tls.tls_socket import TlsSocket

RECEIVE_BYTES: Final = 64 * 1024
SLOW_UPLOAD_SECONDS: Final = 10.0
"""How long a slow client may hold up others that send large files."""
SECONDS_PER_SENT_BYTE: Final = 1e-8
"""How long it should take to send large files."""
REST_SECONDS: Final = 0.001
"""How long to leave the time to others after about 0.1 ms of work on long replies."""
LINGER_SECONDS: Final = 2.0
LAST_LINGER_SECONDS: Final = 0.1
"""The same when the server stops: long enough for requests that were on their way."""

_NO_PORT: Final = -1

_log: Final = logging.getLogger(__name__)


class ClientLoop:
    """Serves the clients of some listening sockets; see the module's docstring."""

    def __init__(
        self,
        backend: Backend,
        listeners: Sequence[socket.socket],
        loop: EventLoop,
        limits: Limits | None = None,
        stop_server: Callable[[], None] | None = None,
        others: Mapping[NewConnection, Sequence[socket.socket]] | None = None,
        access: AccessControl | None = None,
        tls: Mapping[int, TlsPort] | None = None,
    ) -> None:
        """Take over listening sockets, which `run` closes in the end. The event loop has to be run by the caller.

        ``stop_server`` is called when a client asks for it; None if clients may not. Clients of ``others`` speak
        another protocol, that of the connections which the key makes. ``tls`` has the ports with TLS, by the
        descriptors of their listening sockets.
        """
        self._stop_server: Final = stop_server
        self._new_connection: Final = partial(LineConnection, may_stop=stop_server is not None)
        others = others or {}
        self._new_connections: Final = {each.fileno(): new for new, sockets in others.items() for each in sockets}
        self._limits: Final = limits or Limits()
        self._loop: Final = loop
        self._poller: Final = loop.poller
        self._now = 0.0  # When sockets were last served.
        self._connections: Final[dict[int, SocketConnection]] = {}
        self._updated: Final[deque[SocketConnection]] = deque()  # Those that `flush` has to look at.
        self._upload_memory: Final = UploadMemory(self._limits.upload_memory_bytes)
        self._batches: Final = OpenBatches(backend, self.flush, self._upload_memory)
        self._long_replies: Final = LongReplies(backend, self.flush, self._wake_long_replies)
        self._long_replies_wanted = trio.Event()
        self._reader: Final = StoreReader(backend, self.flush, self._long_replies, access)
        self._resumable: Final[dict[SocketConnection, None]] = {}  # Those that can proceed, first come, first served.
        self._resume_wanted = trio.Event()
        self._resting: Final[dict[SocketConnection, float]] = {}  # Those that leave time to others, and until when.
        self._rest_wanted = trio.Event()
        self._listeners: Final = Listeners([*listeners, *chain.from_iterable(others.values())], self._welcome)
        self._entrance: Final = Entrance(tls or {}, self._let_in)
        self._refused: Final = RefusedClients()
        self._is_full = False
        self._is_stopping = False
        self._from_address: Final[Counter[str]] = Counter()  # Connections, if there is a limit.
        self._one_ended = trio.Event()

    @property
    def connections(self) -> int:
        """How many client connections are open."""
        return len(self._connections)

    @property
    def connections_max(self) -> int:
        """How many client connections there may be."""
        return self._limits.max_connections

    @property
    def watches(self) -> int:
        """How many clients watch for changes."""
        return len(self._long_replies.watches)

    @property
    def upload_bytes(self) -> int:
        """How much memory large files take while they arrive and are replicated."""
        return self._upload_memory.used_bytes

    @property
    def failures(self) -> Mapping[FailureKind, int]:
        """How many requests got no result since the server started."""
        return self._batches.failures

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled, then close every socket."""
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self._entrance.run)
                nursery.start_soon(self._listeners.run)
                nursery.start_soon(self._resume_connections)
                nursery.start_soon(self._end_rests)
                nursery.start_soon(self._make_long_replies)
                nursery.start_soon(self._check_timeouts)
                self._loop.serve_clients(self._serve)
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._loop.serve_clients(None)
            self._listeners.close()
            for connection in list(self._connections.values()):
                self._drop(connection)
            self._refused.close(self._now)

    async def stop(self, grace_seconds: float, last_reply: bytes = STOPPING) -> None:
        """Accept no more connections and requests, and wait until those under way are answered, or the time is up.

        Every conversation ends with ``last_reply``.

        `run` has to go on meanwhile, and to be cancelled afterwards.
        """
        self._now = trio.current_time()
        self._listeners.close()
        self._is_stopping = True
        for connection in self._connections.values():
            connection.end_with(last_reply)
        self.flush()
        with trio.move_on_after(grace_seconds):
            await self._entrance.stop()
            while any(connection.linger_until is None for connection in self._connections.values()):
                await self._wait_for_an_end()
            with trio.move_on_after(LAST_LINGER_SECONDS):
                while self._connections:
                    await self._wait_for_an_end()

    async def _wait_for_an_end(self) -> None:
        self._one_ended = trio.Event()
        await self._one_ended.wait()

    # Requests

    def _serve(self, ready: list[tuple[int, int]]) -> None:
        """Receive from every socket that is ready, and hand the requests to the backend."""
        self._now = self._loop.now_us() / 1e6
        self._batches.begin()
        for fd, mask in ready:
            connection = self._connections.get(fd)
            if connection is None:
                continue  # It has just been closed.
            if mask != WRITABLE:
                self._receive(connection)
            if mask & WRITABLE and not connection.lost:
                self._send(connection)
        self._batches.submit()
        self.flush()

    def _receive(self, connection: SocketConnection) -> None:
        try:
            data = connection.socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            self._drop(connection)
            return
        if not data and (connection.ended or connection.closing):
            self._drop(connection)
            return
        connection.received_at = self._now
        try:
            connection.receive(data)
            connection.proceed()
        except Exception as error:  # noqa: BLE001 - as `guarded` does, which would cost a call for each request
            connection.crashed(error)
        if connection.has_input or not data:  # Otherwise `flush` settles it after a reply.
            self._settle(connection)

    async def _resume_connections(self) -> None:
        """Let connections proceed that had to wait, until cancelled."""
        while True:
            await self._resume_wanted.wait()
            self._resume_wanted = trio.Event()
            self._batches.begin()
            for connection in [*self._resumable]:
                if self._batches.are_full:
                    self._resume_wanted.set()
                    break
                del self._resumable[connection]
                guarded(connection, connection.proceed)
                self._settle(connection)
            self._batches.submit()
            self.flush()

    def _wake_long_replies(self) -> None:
        self._long_replies_wanted.set()

    async def _make_long_replies(self) -> None:
        """Make long replies, until cancelled.

        While there are other requests, rest after each slice, unless clients that watch are waiting.
        """
        seen = self._batches.small_requests()
        while True:
            await self._long_replies_wanted.wait()
            self._long_replies_wanted = trio.Event()
            has_more = True
            while has_more:
                slices = self._long_replies.slices
                has_more = self._long_replies.turn()
                self.flush()
                before, seen = seen, self._batches.small_requests()
                is_busy = seen != before and not self._long_replies.watches.are_behind
                if is_busy and self._long_replies.slices > slices:
                    await trio.sleep(REST_SECONDS)
                elif has_more:
                    await trio.lowlevel.checkpoint()

    async def _end_rests(self) -> None:
        """Go on with connections that have rested for long enough, until cancelled."""
        while True:
            await self._rest_wanted.wait()
            self._rest_wanted = trio.Event()
            while self._resting:
                await trio.sleep(REST_SECONDS)
                self._now = self._loop.now_us() / 1e6
                for connection in [each for each, until in self._resting.items() if until <= self._now]:
                    del self._resting[connection]
                    self._send(connection)

    # Replies

    def flush(self) -> None:
        """Send the replies that have been given. To be called after completing batches."""
        updated = self._updated
        while updated:
            connection = updated.popleft()
            if not connection.lost:
                self._send(connection)

    def _send(self, connection: SocketConnection) -> None:
        """Send some of the output, or all."""
        if connection.output:
            try:
                sent_bytes = connection.socket.sendmsg(connection.next_output())
            except BlockingIOError:
                sent_bytes = 0
            except OSError:
                self._drop(connection)
                return
            connection.sent(sent_bytes)
            if sent_bytes > LARGE_BYTES:
                connection.fair_seconds += sent_bytes * SECONDS_PER_SENT_BYTE
            if sent_bytes or not connection.mask & WRITABLE:
                connection.sent_at = self._now
        self._settle(connection)

    def _settle(self, connection: SocketConnection) -> None:
        """Decide what the connection waits for now."""
        if connection.closing and not connection.output:
            self._end(connection)
            return
        if connection.fair_seconds:
            self._let_rest(connection)
        if self._resting and connection in self._resting:
            if connection.mask:
                self._watch(connection, 0)
            return
        if connection.can_proceed:
            self._resumable[connection] = None
            self._resume_wanted.set()
        mask = 0 if connection.ended or connection.is_input_full else READABLE
        if connection.output:
            mask |= WRITABLE
        if mask != connection.mask:
            self._watch(connection, mask)

    def _let_rest(self, connection: SocketConnection) -> None:
        """Neither receive nor send for a while if the connection has to leave time to others."""
        now = self._loop.now_us() / 1e6
        rest_seconds = connection.pace.rest_seconds(now, connection.fair_seconds, self._batches.small_requests())
        connection.fair_seconds = 0.0
        if rest_seconds:
            self._resting[connection] = now + rest_seconds
            self._rest_wanted.set()

    def _watch(self, connection: SocketConnection, mask: int) -> None:
        if mask & ~connection.mask & READABLE:
            connection.received_at = self._now
        connection.mask = mask
        self._poller.modify(connection.fd, mask)

    # Beginning and end of connections

    def _welcome(self, client: socket.socket, listener_fd: int) -> None:
        """Serve a new client, or refuse it. Raises OSError if the system can't watch another socket."""
        if self._refuses(client, listener_fd):
            return
        address = other_machine(client) if self._limits.connections_per_address else ""
        count = self._from_address[address] + self._entrance.from_address[address]
        if address and count >= self._limits.connections_per_address:
            self._refuse(client, listener_fd, TOO_MANY_FROM_ADDRESS)
            return
        try:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError:  # Either it isn't a TCP socket, or the client has disconnected, which `recv` will tell.
            pass
        if listener_fd in self._entrance.ports:
            self._entrance.welcome(client, listener_fd, address)
        else:
            self._add(client, listener_fd)

    def serve(self, client: socket.socket, address: str, user: bytes) -> None:
        """Serve a client that is connected to another process of this server, which knows its address and user."""
        if self._refuses(client):
            return
        connection = self._add(client, _NO_PORT)
        connection.is_relayed = True
        connection.original_address = address
        connection.user = user
        if self._is_stopping:
            connection.end_with(STOPPING)
            self.flush()

    def _refuses(self, client: socket.socket, listener_fd: int = _NO_PORT) -> bool:
        """Refuse a new client if there are too many connections."""
        client.setblocking(False)
        self._now = self._loop.now_us() / 1e6
        count = len(self._connections) + self._entrance.count
        was_full, self._is_full = self._is_full, count >= self._limits.max_connections
        if self._is_full:
            if not was_full:
                _log.warning("too many connections: refusing new ones", extra={"connections": count})
            self._refuse(client, listener_fd, TOO_MANY_CONNECTIONS)
        return self._is_full

    def _refuse(self, client: socket.socket, listener_fd: int, reply: bytes) -> None:
        if not self._entrance.refuse(client, listener_fd, reply):
            self._refused.refuse(client, self._now, reply)

    def _let_in(self, client: ClientSocket, listener_fd: int, last_reply: bytes) -> None:
        """Serve a client of a port with TLS. Its first request may have arrived together with its handshake."""
        connection = self._add(client, listener_fd)
        if isinstance(client, TlsSocket):
            connection.user = user_of(client.peer_certificate)
        if last_reply or self._is_stopping:
            connection.end_with(last_reply or STOPPING)
        self._serve([(connection.fd, READABLE)])

    def _add(self, client: ClientSocket, listener_fd: int) -> SocketConnection:
        new_connection = self._new_connections.get(listener_fd, self._new_connection)
        connection = new_connection(
            client, self._batches, self._reader, self._updated, self._limits.max_file_bytes, self._now
        )
        try:
            self._poller.register(connection.fd, READABLE)
        except OSError:
            client.close()
            raise
        self._connections[connection.fd] = connection
        if self._limits.connections_per_address and (address := other_machine(client)):
            connection.counted_address = address
            self._from_address[address] += 1
        return connection

    def _end(self, connection: SocketConnection) -> None:
        """End a connection whose last reply has been sent."""
        if connection.stops_server and self._stop_server is not None:
            self._stop_server()
        if connection.ended:
            self._drop(connection)
        elif connection.linger_until is None:
            connection.linger_until = self._now + LINGER_SECONDS
            self._watch(connection, READABLE)
            try:
                connection.socket.shutdown(socket.SHUT_WR)
            except OSError:
                self._drop(connection)
            self._one_ended.set()

    def _drop(self, connection: SocketConnection) -> None:
        """Close the socket and forget the connection."""
        connection.lose()
        self._resumable.pop(connection, None)
        self._resting.pop(connection, None)
        self._poller.unregister(connection.fd)
        del self._connections[connection.fd]
        if connection.counted_address:
            self._from_address[connection.counted_address] -= 1
            if not self._from_address[connection.counted_address]:
                del self._from_address[connection.counted_address]
        connection.socket.close()
        self._one_ended.set()

    # Timeouts

    async def _check_timeouts(self) -> None:
        """End connections that make no progress, until cancelled."""
        limits = self._limits
        while True:
            await trio.sleep(limits.check_seconds)
            now = self._now = trio.current_time()
            must_sign_in = strangers_may_nothing(self._reader.store)
            for connection in list(self._connections.values()):
                if connection.output:
                    connection.check_progress(now)
                if connection.is_overdue(limits, now, must_sign_in=must_sign_in):
                    if connection.end_slow_watch():
                        connection.sent_at = now  # It may still want to know where to continue.
                    else:
                        self._drop(connection)
                elif connection.has_stalled(limits, now):
                    connection.end_stalled(limits.request_progress_timeout_seconds)
            patience_seconds = min(SLOW_UPLOAD_SECONDS, limits.request_progress_timeout_seconds)
            slow = self._upload_memory.too_slow(now, patience_seconds)
            if slow is not None:
                slow.end_with(UPLOAD_TOO_SLOW)
            self._drop_unread_lists()
            self._long_replies.dumps.limit_memory()
            self._reader.access.answer_failures()
            self._refused.close(now - LINGER_SECONDS)
            self.flush()

    def _drop_unread_lists(self) -> None:
        """Disconnect clients that leave long lists unread, slowest first, until the others' lists are small enough.

        The last one stays in any case, since a single list may have any length.
        """
        readers = [connection for connection in self._connections.values() if connection.unread_list_bytes]
        excess_bytes = sum(reader.unread_list_bytes for reader in readers) - self._limits.unread_lists_bytes
        for reader in sorted(readers, key=attrgetter("sent_at"))[:-1]:
            if excess_bytes <= 0:
                return
            _log.warning(
                "disconnecting a client that does not read a long list", extra={"bytes": reader.unread_list_bytes}
            )
            excess_bytes -= reader.unread_list_bytes
            self._drop(reader)
