"""Handshakes that fail in unexpected ways."""

import socket
import ssl

import trio

from fileserver.host.ports.tls_acceptor import TlsAcceptor, TlsPort
from raftnode.network.tls.tls_socket import FIRST_RECORD

LISTENER = 7


class BrokenContext(ssl.SSLContext):
    def wrap_bio(self, *_: object, **__: object) -> ssl.SSLObject:
        raise ValueError("a precondition")


async def test_a_bug_in_a_handshake_costs_only_its_connection(nursery: trio.Nursery) -> None:
    acceptor = TlsAcceptor({LISTENER: TlsPort(BrokenContext(ssl.PROTOCOL_TLS_SERVER))}, lambda *_: None, 1)
    await nursery.start(acceptor.run)
    for _ in range(2):
        ours, theirs = socket.socketpair()
        with ours:
            ours.send(bytes([FIRST_RECORD]))
            acceptor.welcome(theirs, LISTENER, "")
            await trio.lowlevel.wait_readable(ours)
            assert (theirs.fileno(), acceptor.waiting) == (-1, {})
