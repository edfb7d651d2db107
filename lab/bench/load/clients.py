"""The connections of the load generator's clients, and new ones for clients that have lost theirs."""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from secrets import token_urlsafe
from typing import Final

from fileserver.config import Address
from fileserver.server.frontends.limits import raise_open_files_limit
from lab.bench.load.load import Kind, SignIn
from raftnode.network.tcp import is_self_connection

CONNECT_SECONDS: Final = 5.0
RECONNECT_SECONDS: Final = 2.0
RECONNECT_THREADS: Final = 8
NAME_BYTES: Final = 9
"""How many random bytes the name of a client has, as in `fileserver.client`."""
OTHER_FILES: Final = 200
"""How many files this process may have open in addition to its clients' sockets."""


class Client:
    """One client: its socket, the requests it has yet to send, and the replies it waits for."""

    __slots__ = ("fd", "missing", "number", "once", "received", "recv", "send", "server", "socket", "unsent", "waiting")

    def __init__(self, connected: socket.socket, server: int) -> None:
        """Take over a connection to the server with this position in the list."""
        self.socket = connected
        self.server = server
        self.fd = connected.fileno()
        self.recv = connected.recv
        self.send = connected.send
        self.once = b"once %b %%d %%b" % token_urlsafe(NAME_BYTES).encode()
        """The template for a numbered write."""
        self.number = 0
        self.unsent = b""
        self.received: list[bytes] = []
        """The parts of an incomplete reply."""
        self.missing = 0
        """The least number of bytes that this reply still lacks."""
        self.waiting: deque[tuple[Kind, int]] = deque()
        """For each request in flight its kind, and when it was sent or due, in nanoseconds."""


def connect_all(servers: Sequence[Address], count: int, sign_in: SignIn | None = None) -> list[Client]:
    """Connect ``count`` clients, spread evenly over the servers.

    Raises:
        OSError: a server can't be reached; the text names it. No connection stays open.
    """
    raise_open_files_limit(count + OTHER_FILES)
    clients: list[Client] = []
    try:
        clients.extend(_connect(servers, number % len(servers), CONNECT_SECONDS, sign_in) for number in range(count))
    except OSError:
        for client in clients:
            client.socket.close()
        raise
    return clients


def _connect(servers: Sequence[Address], server: int, timeout_seconds: float, sign_in: SignIn | None) -> Client:
    address = servers[server]
    try:
        connected = socket.create_connection((address.host, address.port), timeout=timeout_seconds)
        if is_self_connection(connected):
            connected.close()
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if sign_in is not None:
            connected = sign_in.at(connected, address)
    except OSError as error:
        raise OSError(error.errno, f"{address}: {error.strerror or error}") from error
    connected.setblocking(False)
    return Client(connected, server)


class Reconnector:
    """Connects clients again that have lost their connection, in threads, while the other clients go on."""

    def __init__(self, servers: Sequence[Address], sign_in: SignIn | None = None) -> None:
        self._servers = servers
        self._sign_in = sign_in
        self._threads = ThreadPoolExecutor(RECONNECT_THREADS)
        self._lost: list[int] = []
        """For each client that isn't connecting yet, the server to try."""
        self._attempts: list[tuple[int, Future[Client]]] = []
        """For each client that is connecting, the server and the result."""

    def __len__(self) -> int:
        """Return the number of clients without a connection."""
        return len(self._lost) + len(self._attempts)

    def add(self, server: int) -> None:
        """Connect a client to this server, or to the next one that accepts, beginning with the next `take`."""
        self._lost.append(server % len(self._servers))

    def take(self) -> Iterator[Client]:
        """Return the clients that are connected again, and go on with the others. Call this from time to time."""
        attempts, self._attempts = self._attempts, []
        for server in self._lost:
            attempt = self._threads.submit(_connect, self._servers, server, RECONNECT_SECONDS, self._sign_in)
            self._attempts.append((server, attempt))
        self._lost.clear()
        for server, attempt in attempts:
            if not attempt.done():
                self._attempts.append((server, attempt))
            elif attempt.exception() is None:
                yield attempt.result()
            else:
                self.add(server + 1)

    def close(self) -> None:
        """Stop trying, and close the connections that nobody has taken."""
        self._threads.shutdown(cancel_futures=True)
        for _, attempt in self._attempts:
            if not attempt.cancelled() and attempt.exception() is None:
                attempt.result().socket.close()
