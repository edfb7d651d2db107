"""Listen on a server's peer port before the server exists."""

from __future__ import annotations

import secrets
import selectors
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from fileserver.config import Address
from fileserver.host.ports.binding import listen
from raftnode.network.peer import TransportLimits
from raftnode.network.tls.tls_socket import FIRST_RECORD

_POLL_SECONDS: Final = 0.05
DIAL_SECONDS: Final = 1.2 * TransportLimits().retry_max_us / 1e6
"""Within this time, every running server dials each member to which it has no connection."""


def new_nonce() -> bytes:
    """Return random bytes that look like the beginning of a longer TLS record.

    Servers dial a new member at once. Any other answer would make them warn that the member doesn't use TLS.
    """
    return bytes([FIRST_RECORD, 3, 3, 0, 255]) + secrets.token_bytes(16)


@contextmanager
def answering(address: Address, nonce: bytes) -> Iterator[None]:
    """Send the nonce to everybody who connects during this context. Raises OSError."""
    is_over = threading.Event()

    def answer(listeners: list[socket.socket]) -> None:
        while not is_over.is_set():
            for connection in _accepted(listeners):
                with suppress(OSError), connection:
                    connection.sendall(nonce)

    with _listening(address) as listeners:
        thread = threading.Thread(target=answer, args=(listeners,))
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


def dialling_server(address: Address) -> str | None:
    """Return the host of a server that tries to connect to this address with TLS, if there is one. Raises OSError."""
    with _listening(address) as listeners:
        deadline = time.monotonic() + DIAL_SECONDS
        while time.monotonic() < deadline:
            for connection in _accepted(listeners):
                with suppress(OSError), connection:
                    connection.settimeout(DIAL_SECONDS)
                    if connection.recv(1) == bytes([FIRST_RECORD]):  # Port scans and health checks send nothing.
                        return str(connection.getpeername()[0])
    return None


@contextmanager
def _listening(address: Address) -> Iterator[list[socket.socket]]:
    with ExitStack() as stack:
        yield [stack.enter_context(each) for each in listen(address.host, address.port)]


def _accepted(listeners: list[socket.socket]) -> Iterator[socket.socket]:
    with selectors.DefaultSelector() as selector:  # select() fails for descriptors above 1,023.
        for listener in listeners:
            selector.register(listener, selectors.EVENT_READ, listener)
        ready = [key.data for key, _ in selector.select(_POLL_SECONDS)]
    for listener in ready:
        with suppress(OSError):
            yield listener.accept()[0]
