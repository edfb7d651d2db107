"""Sends and receives on a socket. Timeouts limit how long the server is silent, not how long it all takes."""

from __future__ import annotations

import select
import socket
import struct
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from fileserver.client.transport.messages import joined, next_item
from fileserver.protocol.reply_parser import Item, ReplyParser

if sys.platform == "linux":
    import fcntl
    import termios

T = TypeVar("T")
_RECEIVE_BYTES = 120 * 1024
"""From 128 KiB on, malloc maps and unmaps memory for each reply."""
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
        self._parser = ReplyParser()
        self._readable = select.poll() if hasattr(select, "poll") else None  # Eventlet removes it.
        if self._readable is not None:
            self._readable.register(connected, select.POLLIN)

    @property
    def is_quiet(self) -> bool:
        """Whether the connection is open, and all that was received has been read."""
        if not self._parser.is_idle:
            return False
        if self._readable is not None and not self._readable.poll(0):  # This saves two system calls.
            return True
        self._socket.settimeout(0)  # What has arrived may concern only TLS.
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

    def shut_down(self) -> None:
        """End the connection for all threads and processes that have it, and wake those that wait for the server."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def send(self, pieces: Sequence[bytes], silence_seconds: float) -> None:
        """Send all of the pieces."""
        for data in pieces if len(pieces) == 1 else joined(pieces):
            left = memoryview(data)
            while left:
                count, seconds = self._wait(partial(self._socket.send, left), silence_seconds)
                self.flow_seconds += seconds
                left = left[count:]

    def wait_for_reply(self, silence_seconds: float) -> None:
        """Return when the next reply has begun to arrive."""
        if self._parser.is_idle:
            self._parser.feed(self._receive(silence_seconds, is_flowing=False))

    def receive(self, silence_seconds: float, *, whole: bool = True) -> Item:
        """Return the next item of a reply, as `next_item` does. Raises ProtocolError."""
        return next_item(self._parser, lambda: self._receive(silence_seconds, is_flowing=True), whole=whole)

    def _receive(self, silence_seconds: float, *, is_flowing: bool) -> bytes:
        chunk, seconds = self._wait(partial(self._socket.recv, _RECEIVE_BYTES), silence_seconds)
        if not chunk:
            raise ConnectionResetError("the server closed the connection")
        if is_flowing:
            self.flow_seconds += seconds
        return chunk

    def _wait(self, operation: Callable[[], T], silence_seconds: float) -> tuple[T, float]:
        """Carry out an operation, and return how long the server was silent. What it acknowledges is a sign of life."""
        heard_at = time.monotonic()
        on_its_way: int | None = None  # It isn't looked up for every reply.
        while True:
            left_seconds = heard_at + silence_seconds - time.monotonic()
            is_soon = on_its_way != 0 and left_seconds > _LOOK_SECONDS
            timeout_seconds = _LOOK_SECONDS if is_soon else socket_timeout(left_seconds)
            if timeout_seconds != self._socket.gettimeout():  # Setting it takes a system call.
                self._socket.settimeout(timeout_seconds)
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
