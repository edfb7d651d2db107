"""Sends and receives on a socket. Timeouts limit how long the server is silent, not how long it all takes."""

from __future__ import annotations

import socket
import struct
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

if sys.platform == "linux":
    import fcntl
    import termios

T = TypeVar("T")
_RECEIVE_BYTES = 256 * 1024
_DROPPED_BYTES_MIN = 256 * 1024
_LOOK_SECONDS = 0.1
"""How often to look whether sent data still arrives."""
_SSL_WANT_READ = 2
"""What a socket with TLS says instead of BlockingIOError. Importing its constant would take time."""
_SOCKET_SECONDS_MAX = 1e6
"""Sockets don't support longer timeouts than a few weeks."""


class Stream:
    """A connected socket. All methods raise OSError; that is a TimeoutError if the server was silent for too long."""

    def __init__(self, connected: socket.socket) -> None:
        self.flow_seconds = 0.0
        """How long content has flowed in either direction."""
        self._socket = connected
        self._received = bytearray()

    @property
    def is_quiet(self) -> bool:
        """Whether the connection is open, and all that was received has been read."""
        if self._received:
            return False
        self._socket.settimeout(0)
        try:
            self._socket.recv(1)  # the end of the connection, or data that nobody asked for
        except BlockingIOError:
            return True
        except OSError as error:
            return error.errno == _SSL_WANT_READ
        return False

    def close(self) -> None:
        """Close the connection. If much of an abandoned request is still on its way, it is dropped."""
        with suppress(OSError, ValueError):  # It is closed already.
            if self._unacknowledged_bytes() > _DROPPED_BYTES_MIN:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._socket.close()

    def send(self, data: bytes, silence_seconds: float) -> None:
        """Send all of the data."""
        left = memoryview(data)
        while left:
            count, seconds = self._wait(partial(self._socket.send, left), silence_seconds)
            self.flow_seconds += seconds
            left = left[count:]

    def receive_line(self, bytes_max: int, silence_seconds: float) -> bytes:
        """Return the next line, with its end; or what there is of it, if that is longer than ``bytes_max``."""
        while (end := self._received.find(b"\n")) < 0 and len(self._received) <= bytes_max:
            self._receive(silence_seconds)
        return self._take(end + 1 or len(self._received))

    def receive_content(self, size_bytes: int, silence_seconds: float) -> bytes:
        """Return this many bytes."""
        while len(self._received) < size_bytes:
            self.flow_seconds += self._receive(silence_seconds)
        return self._take(size_bytes)

    def _take(self, size_bytes: int) -> bytes:
        taken = bytes(memoryview(self._received)[:size_bytes])
        del self._received[:size_bytes]
        return taken

    def _receive(self, silence_seconds: float) -> float:
        """Receive some data, and return how long that took."""
        chunk, seconds = self._wait(partial(self._socket.recv, _RECEIVE_BYTES), silence_seconds)
        if not chunk:
            raise ConnectionResetError("the server closed the connection")
        self._received += chunk
        return seconds

    def _wait(self, operation: Callable[[], T], silence_seconds: float) -> tuple[T, float]:
        """Carry out an operation, and return how long the server was silent. What it acknowledges is a sign of life."""
        heard_at = time.monotonic()
        on_its_way: int | None = None  # It isn't looked up for every reply.
        while True:
            left_seconds = heard_at + silence_seconds - time.monotonic()
            self._socket.settimeout(
                socket_timeout(left_seconds if on_its_way == 0 else min(left_seconds, _LOOK_SECONDS))
            )
            try:
                return operation(), time.monotonic() - heard_at
            except TimeoutError:
                now = time.monotonic()
                before, on_its_way = on_its_way, self._unacknowledged_bytes()
                if before is not None and on_its_way < before:
                    self.flow_seconds += now - heard_at
                    heard_at = now
                elif now >= heard_at + silence_seconds:
                    raise

    def _unacknowledged_bytes(self) -> int:
        """Return how much sent data the server's system hasn't acknowledged; 0 where that can't be found out."""
        if sys.platform != "linux":
            return 0
        return int.from_bytes(fcntl.ioctl(self._socket, termios.TIOCOUTQ, bytes(4)), sys.byteorder)


def socket_timeout(seconds: float) -> float:
    """Return a timeout for a socket; never 0, which would make it non-blocking."""
    return min(max(seconds, 0.001), _SOCKET_SECONDS_MAX)
