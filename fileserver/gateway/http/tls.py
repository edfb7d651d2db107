"""HTTPS: decides for each connection whether it uses TLS."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, Final, NamedTuple

from fileserver.config import ClusterConfig
from fileserver.gateway.http.unauthenticated import NEWCOMER_BYTES, PLAIN_BYTES, TLS_BYTES, Unauthenticated
from fileserver.host.http.limits import LINGER_SECONDS, REQUEST_SECONDS, ConnectionLimits
from fileserver.host.ports.listeners import POLL_SECONDS, other_machine
from fileserver.host.ports.tls import CHECK_SECONDS, Encryption, InUse
from fileserver.host.ports.tls_acceptor import REFUSALS_MAX, TlsPort
from fileserver.host.ports.unauthenticated import Evict
from raftnode.containment import contained
from raftnode.network.tls.tls_socket import FIRST_RECORD

_PAUSE_SECONDS: Final = 0.1
"""How long to accept nobody after the system ran out of files."""
_NEVER_SECONDS: Final = 365 * 24 * 3600
"""uvloop's timeout for closing would discard what a slow client hasn't read yet, so `Connection` has its own."""


def follow_certificates(config: ClusterConfig, server_id: int, in_use: InUse) -> Encryption:
    """Begin with the certificates that the server uses, and renew them in a thread for as long as the process runs."""
    encryption = Encryption(config, server_id, in_use)

    def follow() -> None:
        while True:
            time.sleep(CHECK_SECONDS)
            with contained("following the certificates"):
                encryption.renew()

    threading.Thread(target=follow, daemon=True).start()
    return encryption


class Handshake(NamedTuple):
    """What a connection has to act on as soon as it is made, before any data arrives."""

    end: Callable[[], None]
    """Stops counting the handshake, since the connection counts itself."""
    lacks_tls: bool
    """Whether the client has to be refused for that reason."""


class HttpsAcceptor:
    """Accepts connections, and tells by the first byte of each whether it uses TLS.

    Clients without TLS need an explanation, or are welcome during a transition.
    """

    def __init__(
        self,
        port: TlsPort,
        limits: ConnectionLimits,
        unauthenticated: Unauthenticated,
        make: Callable[[Handshake], asyncio.Protocol],
    ) -> None:
        self._unauthenticated: Final = unauthenticated
        self._port: Final = port
        self._limits: Final = limits
        self._make: Final = make
        self._over_limit: Final[set[socket.socket]] = set()  # A brief handshake lets these learn the reason.
        self._next_in_line: Final = asyncio.Lock()
        self._tasks: Final[set[asyncio.Task[None]]] = set()

    def start(self, listeners: Iterable[socket.socket]) -> None:
        """Start to accept connections on the sockets."""
        for each in listeners:
            self._begin(self._accept_from(each))

    def stop(self) -> None:
        """Accept no more connections, and end the handshakes."""
        for task in self._tasks:
            task.cancel()

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept_from(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        listener.setblocking(False)
        while True:
            if self._unauthenticated.budget.should_pause(NEWCOMER_BYTES):
                await asyncio.sleep(POLL_SECONDS)
                continue
            try:
                accepted, _ = await loop.sock_accept(listener)
            except OSError:
                await asyncio.sleep(_PAUSE_SECONDS)
            else:
                self._begin(self._serve_client(accepted))

    async def _serve_client(self, client: socket.socket) -> None:
        limits = self._limits
        address = other_machine(client)
        is_over_limit = limits.is_full(address)
        if is_over_limit and len(self._over_limit) >= REFUSALS_MAX:
            client.close()
            return
        loop = asyncio.get_running_loop()
        with suppress(OSError), ExitStack() as handshake:
            if is_over_limit:
                self._over_limit.add(client)
                handshake.callback(self._over_limit.remove, client)
            else:
                limits.add(address)
                handshake.callback(limits.remove, address)
            seconds = LINGER_SECONDS if is_over_limit else REQUEST_SECONDS
            task = asyncio.current_task()
            assert task is not None, "`_begin` has started it"
            handshake.callback(self._unauthenticated.budget.release, task.cancel)
            try:
                is_limited = self._unauthenticated.are_limited()
                if is_limited:
                    self._unauthenticated.budget.hold(task.cancel, PLAIN_BYTES)
                async with asyncio.timeout(min(seconds, limits.idle_seconds)):
                    beginning = await _first_byte(client)
                if is_limited:
                    await self._wait_for_room(task.cancel)
                uses_tls = beginning == bytes([FIRST_RECORD])
                await loop.connect_accepted_socket(
                    partial(self._make, Handshake(handshake.close, lacks_tls=not (uses_tls or self._port.allow_plain))),
                    client,
                    ssl=self._port.context if uses_tls else None,
                    ssl_handshake_timeout=seconds if uses_tls else None,
                    ssl_shutdown_timeout=_NEVER_SECONDS if uses_tls else None,
                )
            except BaseException:
                client.close()
                raise

    async def _wait_for_room(self, evict: Evict) -> None:
        """Make a client a newcomer once it may begin its handshake. Until then, it costs little and delays nobody."""
        budget = self._unauthenticated.budget
        async with self._next_in_line:
            # Thousands of first bytes can arrive in one turn of the loop, and an eviction frees nothing until the next.
            await asyncio.sleep(0)
            while budget.should_pause(NEWCOMER_BYTES):  # noqa: ASYNC110 - the pause also ends with time
                await asyncio.sleep(POLL_SECONDS)
            budget.hold(evict, TLS_BYTES)
            budget.add_newcomer(evict)


async def _first_byte(client: socket.socket) -> bytes:
    """Wait for the first byte, and leave it in the socket. Return nothing at the end of the connection."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(client, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(client)
    return client.recv(1, socket.MSG_PEEK)
