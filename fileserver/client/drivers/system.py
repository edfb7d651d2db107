"""What both drivers do in the same way, because it never waits."""

from __future__ import annotations

import os
import socket
import struct
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from fileserver.client.core.failures import raise_if_from_alarm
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
RECORD_BYTES: Final = 16 * 1024
"""The plaintext of a full TLS record. One read from a TLS socket never returns more."""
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
        self._failure: OSError | None = None
        """An error that followed the data of the last `receive`. The next one raises it."""
        self._poll: Final = portable.input_poller(connected)

    def is_quiet(self) -> bool:
        if self._unread or self._failure:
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

    def _take_unread(self) -> bytes:
        """Return the data, or raise the error, that an earlier call has left for `receive`."""
        if self._failure:
            raise self._failure
        data, self._unread = self._unread, b""
        return data

    def _collect_records(self, first: bytes) -> bytes:
        """Return a full TLS record together with those that have already arrived behind it. Never waits.

        A pass through the client costs more than decrypting a record. A short record usually ends the reply, so no
        system call is spent on looking beyond one.
        """
        if self._encryption is None:
            return first
        timeout_seconds = self._socket.gettimeout()
        if timeout_seconds != 0:
            self._socket.settimeout(0)
        records = [first]
        try:
            while len(records[-1]) == RECORD_BYTES and len(records) < RECEIVE_BYTES // RECORD_BYTES:
                records.append(self._socket.recv(RECORD_BYTES))
        except OSError as error:
            if error.errno != _SSL_WANT_READ:
                raise_if_from_alarm(error)
                if not _is_empty_wait(error):
                    self._failure = error
        if timeout_seconds != 0:
            self._socket.settimeout(timeout_seconds)
        return b"".join(records)

    def _raise_refusal(self, error: OSError) -> None:
        """Raise the server's objection to our certificate, if that is why receiving has failed."""
        if self._encryption is not None and (refusal := self._encryption.refusal(error, self._server)):
            raise refusal from error


def _is_empty_wait(error: OSError) -> bool:
    """Return whether an error only means that nothing has arrived. Eventlet reports that as a timeout."""
    return isinstance(error, TimeoutError) and error.errno is None


def prepare(connected: socket.socket) -> None:
    """Set up a new connection. Raises OSError."""
    refuse_self_connection(connected)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
