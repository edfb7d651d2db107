"""Learn a cluster's certificate authority from one of its servers, before anything secret is sent.

Servers that ``init`` or ``join`` has prepared send the authority's certificate as the last of their chain. Anybody can
send any certificate, so the caller has to compare its fingerprint, and then connect again with verification.
"""

from __future__ import annotations

import socket
import ssl
from hashlib import sha256
from typing import Any


def fingerprint(der: bytes) -> str:
    """Return the text by which people compare a certificate."""
    return f"sha256:{sha256(der).hexdigest()}"


def unverified_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate, for connections that carry no secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def fetch_chain(host: str, port: int, timeout: float) -> list[bytes]:
    """Return the certificates that a server sends, its own first. Raises OSError."""
    with (
        socket.create_connection((host, port), timeout) as plain,
        unverified_context().wrap_socket(plain, server_hostname=host) as encrypted,
    ):
        connection: Any = encrypted
        # The public method came with Python 3.13.
        chain = connection._sslobj.get_unverified_chain()  # noqa: SLF001
    return [ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in chain]
