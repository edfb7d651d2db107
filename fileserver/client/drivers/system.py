"""What both drivers do in the same way, because it never waits."""

from __future__ import annotations

import os
import socket
import struct
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from fileserver.client.drivers.lookups import Lookups
from fileserver.client.forks import OriginalProcess
from fileserver.config import Address
from raftnode import portable
from raftnode.network.tcp import refuse_self_connection
from raftnode.network.tls.files import TlsFiles

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Encryption, Tls

RECEIVE_BYTES: Final = 120 * 1024
"""From 128 KiB on, malloc maps and unmaps memory for each reply."""
_DROPPED_BYTES_MIN: Final = 256 * 1024
_SSL_WANT_READ: Final = 2
"""What a socket with TLS says instead of BlockingIOError. Importing its constant would take time."""


class SystemDriver:
    """The clocks of this computer, and what is needed to reach servers. `Driver` explains the methods."""

    def __init__(self, tls: Tls | None = None) -> None:
        """Read the certificates, if any. Raises CertificateError."""
        self.now = time.monotonic
        self.random_bytes = os.urandom
        self.has_certificate = isinstance(tls, TlsFiles) and tls.cert is not None
        self._lookups: Final = Lookups()
        self._encryption: Encryption | None = None
        if tls is not None:
            from fileserver.client.drivers import encryption  # noqa: PLC0415 - it takes time, and few need it

            self._encryption = encryption.Encryption(tls)

    def lease_time(self) -> float:
        return portable.monotonic_with_sleep()


class SocketChannel:
    """A connected socket. `Channel` explains the methods."""

    def __init__(self, connected: socket.socket, server: Address, encryption: Encryption | None) -> None:
        self._socket: Final = connected
        self._origin: Final = OriginalProcess()
        self._server: Final = server
        self._encryption: Final = encryption
        self._unread = b""
        """Bytes that `is_quiet` has received, since TLS can't peek. `receive` returns them first."""
        self._poll: Final = portable.input_poller(connected)

    def is_quiet(self) -> bool:
        if self._unread:
            return False
        if self._poll is not None and not self._poll(0):  # This saves two system calls.
            return True
        self._socket.settimeout(0)  # What has arrived may concern only TLS.
        try:
            self._unread = self._socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return True
        except OSError as error:
            return error.errno == _SSL_WANT_READ
        return False

    def unacknowledged_bytes(self) -> int:
        return portable.queued_bytes(self._socket)

    def shut_down(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        # Drop the rest of an abandoned request. In a fork, the option would also apply to the parent's socket.
        if self.unacknowledged_bytes() > _DROPPED_BYTES_MIN and not self._origin.is_inherited:
            with suppress(OSError):
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._socket.close()

    def _raise_refusal(self, error: OSError) -> None:
        """Raise the server's objection to our certificate, if that is why receiving has failed."""
        if self._encryption is not None and (refusal := self._encryption.refusal(error, self._server)):
            raise refusal from error


def prepare(connected: socket.socket) -> None:
    """Set up a new connection. Raises OSError."""
    refuse_self_connection(connected)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
