"""Connects to several addresses of a host in parallel, as RFC 8305 (Happy Eyeballs) describes.

The sockets are polled between short sleeps. That works under every driver, and leaves no thread or task behind.
"""

from __future__ import annotations

import selectors
import socket
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from typing import Final

from fileserver.client.core.failures import NoConnectionError, raise_if_from_alarm
from fileserver.client.drivers.system import prepare
from fileserver.config import Address
from raftnode.portable import socket_error, socket_for_ip

_ATTEMPT_DELAY_SECONDS: Final = 0.25
_POLL_SECONDS: Final = 0.002


async def race(
    endpoints: Sequence[Address], until: float, sleep: Callable[[float], Awaitable[None]]
) -> tuple[Address, socket.socket]:
    """Return the first endpoint that accepts a connection, with a non-blocking socket. Raises NoConnectionError."""
    waiting = deque(endpoints)
    next_at = time.monotonic()
    # However many addresses there are, the last one gets half of the time.
    delay_seconds = min(_ATTEMPT_DELAY_SECONDS, (until - next_at) / (2 * len(endpoints)))
    with closing(_Attempts()) as attempts:
        while waiting or attempts.pending:
            now = time.monotonic()
            if waiting and (now >= next_at or not attempts.pending):
                attempts.begin(waiting.popleft())
                next_at = now + delay_seconds
            elif now < until:
                await sleep(_POLL_SECONDS)
            else:
                raise NoConnectionError("timed out")
            if winner := attempts.take_winner():
                return winner
        raise NoConnectionError(attempts.why_failed) from attempts.error


class _Attempts:
    """The sockets that are connecting."""

    def __init__(self) -> None:
        self.pending: Final[dict[Address, socket.socket]] = {}
        self.why_failed = ""
        self.error: OSError | None = None

    def begin(self, endpoint: Address) -> None:
        try:
            connecting, address = socket_for_ip(endpoint.host, endpoint.port)
            self.pending[endpoint] = connecting
            connecting.setblocking(False)
            with suppress(BlockingIOError):
                connecting.connect(address)
        except OSError as error:
            self._fail(endpoint, error)

    def take_winner(self) -> tuple[Address, socket.socket] | None:
        """Hand over a socket that has connected, if any, and drop those that have failed."""
        for endpoint, connecting in [*self.pending.items()]:
            try:
                if _has_connected(connecting):
                    prepare(connecting)
                    return endpoint, self.pending.pop(endpoint)
            except OSError as error:
                self._fail(endpoint, error)
        return None

    def close(self) -> None:
        for loser in self.pending.values():
            loser.close()

    def _fail(self, endpoint: Address, error: OSError) -> None:
        raise_if_from_alarm(error)
        self.why_failed = str(error.strerror or error)
        self.error = error
        if endpoint in self.pending:
            self.pending.pop(endpoint).close()


def _has_connected(connecting: socket.socket) -> bool:
    """Return whether the handshake is complete. Raise OSError if it has failed."""
    with selectors.DefaultSelector() as selector:
        selector.register(connecting, selectors.EVENT_WRITE)
        is_ready = bool(selector.select(0))
    if number := connecting.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise socket_error(number)
    return is_ready
