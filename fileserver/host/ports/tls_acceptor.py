"""Lets clients in on ports with TLS, after their handshake.

The first byte shows whether a client uses TLS. If the port accepts both kinds, a client without TLS is served like any
other. If not, it is told what is wrong, since people try such ports with telnet.

A handshake takes memory, so it needs a place from the `PreAuthLimiter`.
"""

from __future__ import annotations

import logging
import math
import socket
import ssl
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from fileserver.host.ports.listeners import address_of
from fileserver.host.ports.pre_auth_limiter import PreAuthLimiter
from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.errors import Error, invalid
from fileserver.model.names import is_forbidden
from raftnode.containment import contained
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.tls.certificates import explain
from raftnode.network.tls.names import common_name
from raftnode.network.tls.tls_socket import FIRST_RECORD, RECORD_BYTES_MAX, TlsSocket, shake_hands

HANDSHAKE_SECONDS: Final = 30.0
"""How long a client may take for its part of the handshake."""
NEEDS_TLS: Final = invalid("this port requires TLS: use quintet-fs --ca FILE, or openssl s_client -connect")
REFUSALS_MAX: Final = 16
"""How many clients over a limit get a handshake at a time, so that they can read why they are refused."""
_GREETING_SECONDS: Final = 0.2
"""How long such a client may take to begin its handshake."""
_FAREWELL_SECONDS: Final = 1.0
"""How long such a client may take for the whole handshake, and to read the reason."""
_ADVANCE_SECONDS: Final = 0.05
"""How often to look for a place while clients wait for one."""

_log: Final = logging.getLogger(__name__)


@attrs.frozen(slots=True)
class TlsPort:
    """How a port is encrypted."""

    context: ssl.SSLContext
    allow_plain: bool = False
    """Whether it also accepts clients without TLS."""


LetIn = Callable[[socket.socket | TlsSocket, int, Error | None], object]
"""Serve a client, given the descriptor of the socket that has accepted it. If there is an error, end with that."""


def user_of(certificate: Mapping[str, Any]) -> bytes:
    """Return the common name in a client's certificate; nothing if it has none that could be a user's name."""
    name = common_name(certificate)
    is_valid = not any(map(is_forbidden, name)) and len(name.encode()) <= USER_BYTES_MAX
    return name.encode() if is_valid else b""


class TlsAcceptor:
    """Performs the handshakes of new clients.

    Clients wait in a Trio loop of another thread. Hundreds of them may come at once when their server has died, and
    their handshakes take longer than an election timeout. OpenSSL lets this thread go on meanwhile.
    """

    def __init__(self, ports: Mapping[int, TlsPort], let_in: LetIn, handshakes_max: int) -> None:
        """``ports`` are those with TLS, by the descriptors of their listening sockets."""
        self.ports: Final = ports
        self.waiting: Final[dict[int, str]] = {}
        """The clients that are waiting to be let in: the address of each, by its file descriptor."""
        self._refusals: Final = threading.Semaphore(REFUSALS_MAX)
        self._let_in: Final = let_in
        self._handshakes_max: Final = handshakes_max
        self._waiting_room: _WaitingRoom | None = None  # Set while clients can come.
        self._left: Final = trio.lowlevel.ParkingLot()
        self._last_failure = ("", "")

    def welcome(
        self, client: socket.socket, listener_fd: int, address: str, silent_seconds_max: float = math.inf
    ) -> None:
        """Take over the socket of a new client, which counts towards the limit of ``address``.

        ``silent_seconds_max`` shortens the wait for its first byte.
        """
        if self._waiting_room is None:
            client.close()
            return
        self.waiting[client.fileno()] = address
        self._waiting_room.start(self._waiting_room.receive, client, listener_fd, silent_seconds_max)

    def refuse(self, client: socket.socket, listener_fd: int, reply: bytes) -> bool:
        """Take over a client that is over a limit, and send it the reply after a handshake.

        Return False, and leave the client to the caller, if the port has no TLS or too many are being refused.
        """
        if listener_fd not in self.ports or self._waiting_room is None or not self._refusals.acquire(blocking=False):
            return False
        self._waiting_room.start(self._waiting_room.refuse, client, listener_fd, reply, self._refusals.release)
        return True

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Let clients in until cancelled."""
        if not self.ports:
            task_status.started()
            return
        ours = trio.lowlevel.current_trio_token()
        opened = trio.Event()

        def leave(client: socket.socket | TlsSocket, listener_fd: int, error: Error | None, why_not: str) -> None:
            ours.run_sync_soon(self._leave, client, listener_fd, error, why_not)

        async def work() -> None:
            async with trio.open_nursery() as nursery:
                self._waiting_room = _WaitingRoom(self.ports, PreAuthLimiter(self._handshakes_max), nursery, leave)
                ours.run_sync_soon(opened.set)
                await trio.sleep_forever()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_in_thread, partial(trio.run, work))
            with trio.CancelScope(shield=True):
                await opened.wait()
            room = self._waiting_room
            assert room is not None, "it is open"
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                self._waiting_room = None
                room.call(room.close)

    async def stop(self) -> None:
        """Wait for the clients whose handshake is in progress, and no longer for those that have sent nothing."""
        if self._waiting_room is not None:
            self._waiting_room.call(self._waiting_room.end_silence)
        while self.waiting:
            await self._left.park()

    def _leave(self, client: socket.socket | TlsSocket, listener_fd: int, error: Error | None, why_not: str) -> None:
        """Let a client in that has left the waiting room, unless there is a reason not to."""
        del self.waiting[client.fileno()]
        self._left.unpark_all()
        if why_not:
            self._report(client, why_not)
        elif self._waiting_room is not None:
            with suppress(OSError):  # The system can't watch another socket.
                self._let_in(client, listener_fd, error)
                return
        client.close()

    def _report(self, client: socket.socket | TlsSocket, why: str) -> None:
        """Log why a client isn't let in, unless that was the last reason already: it may try again and again."""
        host = address_of(client)
        if host and self._last_failure != (host, why):
            self._last_failure = (host, why)
            _log.warning("refused a client", extra={"client": host, "why": why})


@attrs.frozen(eq=False)
class _WaitingClient:
    """A client in the waiting room, as the `PreAuthLimiter` sees it."""

    admitted: trio.Event = attrs.field(factory=trio.Event)
    eviction: trio.CancelScope = attrs.field(factory=trio.CancelScope)

    def admit(self) -> None:
        """See `PreAuthConnection`."""
        self.admitted.set()

    def evict(self) -> None:
        """See `PreAuthConnection`."""
        self.eviction.cancel()


@attrs.define(eq=False)
class _WaitingRoom:
    """Clients before or during their handshake. Only `call` and `start` may be used by other threads."""

    _ports: Mapping[int, TlsPort]
    _limiter: PreAuthLimiter
    _nursery: trio.Nursery
    _leave: Callable[[socket.socket | TlsSocket, int, Error | None, str], None]
    call: Callable[..., None] = attrs.field(factory=lambda: trio.lowlevel.current_trio_token().run_sync_soon)
    """Call a method in this thread."""
    _silent: set[trio.CancelScope] = attrs.field(factory=set, init=False)  # Waits for the first byte of a client.
    _is_advancing: bool = attrs.field(default=False, init=False)
    _is_silence_over: bool = attrs.field(default=False, init=False)

    def start(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Start a task in this thread."""
        self.call(self._nursery.start_soon, task, *arguments)

    def end_silence(self) -> None:
        """Wait no longer for clients that have sent nothing."""
        self._is_silence_over = True
        for each in self._silent:
            each.cancel()

    def close(self) -> None:
        """Send everybody away."""
        self._nursery.cancel_scope.cancel()

    async def receive(self, client: socket.socket, listener_fd: int, silent_seconds_max: float) -> None:
        """Take over the socket of a new client, find out whether it uses TLS, and if so, shake hands."""
        port = self._ports[listener_fd]
        why_not = ""
        if not port.allow_plain:
            silent_seconds_max = min(silent_seconds_max, HANDSHAKE_SECONDS)
        waiter = _WaitingClient()
        try:
            with waiter.eviction:
                if not port.allow_plain:
                    self._limiter.arrive(waiter)
                if await self._uses_tls(client, silent_seconds_max):
                    if port.allow_plain:  # Until now, it could have been an idle client without TLS.
                        self._limiter.arrive(waiter)
                    await self._wait_for_place(waiter)
                    encrypted = await shake_hands(client, port.context, patience_seconds=HANDSHAKE_SECONDS)
                    self._leave(encrypted, listener_fd, None, "")
                    return
            if waiter.eviction.cancelled_caught:
                why_not = "too many newer clients are in their TLS handshake"
        except trio.TooSlowError:
            why_not = "the TLS handshake took too long"
        except OSError as error:
            why_not = explain(error)
        except Exception as error:  # noqa: BLE001 - only this client is sent away
            why_not = repr(error)
        except trio.Cancelled:
            client.close()
            raise
        finally:
            self._limiter.leave(waiter)
        self._leave(client, listener_fd, None if port.allow_plain else NEEDS_TLS, why_not)

    async def _wait_for_place(self, waiter: _WaitingClient) -> None:
        self._limiter.note_input(waiter)
        if self._limiter.waiting_count and not self._is_advancing:
            self._is_advancing = True
            self._nursery.start_soon(self._advance)
        await waiter.admitted.wait()

    async def _advance(self) -> None:
        """Pass on the places whose grace period ends, until nobody waits. An idle server needs no timer."""
        while self._limiter.waiting_count:
            await trio.sleep(_ADVANCE_SECONDS)
            self._limiter.advance()
        self._is_advancing = False

    async def refuse(self, client: socket.socket, listener_fd: int, reply: bytes, done: Callable[[], None]) -> None:
        """Take over the socket of a client that only gets this reply."""
        try:
            with contained("refusing a client"), client, suppress(OSError), trio.move_on_after(_FAREWELL_SECONDS):
                connection: socket.socket | TlsSocket = client
                if await self._uses_tls(client, _GREETING_SECONDS):
                    connection = await shake_hands(client, self._ports[listener_fd].context)
                connection.send(reply)
                connection.shutdown(socket.SHUT_WR)
                # Closing a socket with unread input resets the connection, and the client could lose the reply.
                await trio.lowlevel.wait_readable(client)
                while client.recv(RECORD_BYTES_MAX):
                    await trio.lowlevel.wait_readable(client)
        finally:
            done()

    async def _uses_tls(self, client: socket.socket, patience_seconds: float) -> bool:
        """Wait for the first byte, and return whether it is TLS. A client that says nothing doesn't use TLS."""
        with trio.CancelScope(deadline=trio.current_time() + patience_seconds) as waiting:
            if self._is_silence_over:
                waiting.cancel()
            self._silent.add(waiting)
            try:
                await trio.lowlevel.wait_readable(client)
            finally:
                self._silent.remove(waiting)
        try:
            return client.recv(1, socket.MSG_PEEK) == bytes([FIRST_RECORD])
        except BlockingIOError:
            return False
