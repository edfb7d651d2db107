"""A server may crash between accepting a connection and its TLS handshake."""

import os
import select
import socket
import ssl

import pytest

from fileserver.client.core.failures import NoConnectionError
from fileserver.client.drivers.encryption import Encryption
from fileserver.config import Address


@pytest.mark.linux("the error that a reset connection reports")
def test_a_connection_that_is_reset_before_its_handshake_is_closed():
    encryption = Encryption(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = Address(*listener.getsockname())
        connected = socket.create_connection(listener.getsockname())
    descriptor = connected.fileno()
    reset = select.poll()
    reset.register(descriptor, select.POLLHUP)
    assert reset.poll(30_000)

    with pytest.raises(NoConnectionError) as failure:
        encryption.wrap(connected, server)

    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(descriptor)
    assert isinstance(failure.value.__cause__, ConnectionResetError)
