"""TLS for connections to servers. This is only imported if it is needed, because that takes time."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from fileserver.client.core.failures import (
    CertificateRefusedError,
    NoConnectionError,
    NotAServerError,
    SlowSetupError,
    UntrustedServerError,
)
from fileserver.config import Address
from raftnode.network.tls.certificates import RenewedContext, client_context, explain, is_refusal
from raftnode.network.tls.files import TlsFiles
from raftnode.network.tls.names import certified_name

Tls: TypeAlias = ssl.SSLContext | TlsFiles
_DATE_ERRORS: Final = (9, 10)
"""OpenSSL's codes for "not yet valid" and "expired". A routine renewal or a corrected clock cures both."""


class Encryption:
    """Begins TLS on new connections, with the certificates that the files have by then."""

    def __init__(self, tls: Tls) -> None:
        """Read the files. Raises CertificateError."""
        self._tls: Final = tls
        self._context: Final = RenewedContext(tls, client_context) if isinstance(tls, TlsFiles) else tls

    def wrap(self, connected: socket.socket, server: Address) -> ssl.SSLSocket:
        """Return a socket that takes the place of a connected one. Its handshake checks that this is the server."""
        with self.handshake(connected.close, server):
            if isinstance(self._context, RenewedContext):
                self._context.renew()
                self._follow_patching(self._context)
            name = certified_name(server.host).encode()  # For a str, `ssl` would load the IDNA codec.
            try:
                return self._context.wrap_socket(connected, server_hostname=name, do_handshake_on_connect=False)
            except OSError as error:
                close_abandoned_socket(error)
                raise

    def _follow_patching(self, context: RenewedContext) -> None:
        """Replace a context that was created before gevent patched `ssl`, since it can't wrap sockets any more.

        That is the order under ``gunicorn --preload``, which imports the application first and patches each worker.
        """
        is_current: bool = isinstance(context.current, ssl.SSLContext)
        if not is_current and isinstance(self._tls, TlsFiles):
            context.current = client_context(self._tls)

    @contextmanager
    def handshake(self, close: Callable[[], None], server: Address) -> Iterator[None]:
        """Close the connection if the handshake in this context fails, and raise AttemptError instead of OSError."""
        try:
            yield
        except BaseException as error:
            close()
            if not isinstance(error, OSError):
                raise
            if refusal := self.refusal(error, server):
                raise refusal from error
            if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code not in _DATE_ERRORS:
                raise UntrustedServerError(f"{server}: {explain(error)}") from error
            if isinstance(error, ssl.SSLError):
                raise NotAServerError(f"{server}: {explain(error)}") from error
            if isinstance(error, TimeoutError):
                raise SlowSetupError(explain(error)) from error
            raise NoConnectionError(explain(error)) from error

    def refusal(self, error: OSError, server: Address) -> CertificateRefusedError | None:
        """Return the server's objection to our certificate, if that is the error.

        With TLS 1.3 it arrives after the handshake, in place of the first reply.
        """
        if not is_refusal(error):
            return None
        advice = "name a valid one with --cert and --key, or with TlsFiles(cert=..., key=...)"
        return CertificateRefusedError(f"{server}: {explain(error)}; {advice}")


def close_abandoned_socket(error: OSError) -> None:
    """Close the socket that a failed ``wrap_socket`` has created.

    Python 3.11.2, which Debian 12 ships, leaves that socket open if the connection has already been reset. Only the
    traceback refers to it.
    """
    traceback = error.__traceback__
    while traceback is not None:
        owner = traceback.tb_frame.f_locals.get("self")
        if isinstance(owner, ssl.SSLSocket):
            owner.close()
        traceback = traceback.tb_next
