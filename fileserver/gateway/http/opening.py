"""The beginning of a connection: its first byte, the wait for a place, and the TLS handshake.

These steps run in the connection's task, where they take turns with other work. In the transport's callback, a thousand
handshakes would silence the gateway's heartbeat.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from fileserver.gateway.http.tls import Tls, TlsBuffers
from fileserver.gateway.http.unauthenticated import UnauthenticatedConnection
from fileserver.gateway.http.wire import Wire
from fileserver.host.http.errors import Problem
from fileserver.host.http.probes import NEEDS_HTTPS
from fileserver.host.ports.tls_acceptor import TlsPort, user_of
from raftnode.network.tls.tls_socket import FIRST_RECORD

READ_BYTES: Final = 4096
"""How much to read at a time, which is enough for a client's part of a usual handshake."""


class Opening:
    """Holds a connection's input until it can be parsed."""

    def __init__(self, wire: Wire, tls_port: TlsPort | None, buffers: TlsBuffers) -> None:
        self._wire: Final = wire
        self._tls_port: Final = tls_port
        self._buffers: Final = buffers
        self._input = b""

    def add(self, data: memoryview) -> None:
        """Keep input for the task."""
        self._input += data
        self._wire.set_reading(is_on=len(self._input) < READ_BYTES)
        self._wire.wake()

    async def run(self, unauthenticated: UnauthenticatedConnection | None) -> bytes | None:
        """Return the beginning of the first request, which may be empty; None if the connection must be closed."""
        wire = self._wire
        if not await self._wait_for_input():
            return None
        while unauthenticated is not None and not unauthenticated.has_place:
            await wire.next_event()
            if wire.must_close:
                return None

        port = self._tls_port
        if port is not None:
            if self._input[0] == FIRST_RECORD:
                return await self._shake_hands(Tls(port.context, self._buffers))
            if not port.allow_plain:
                wire.refuse_input(Problem(HTTPStatus.BAD_REQUEST, NEEDS_HTTPS))
        return self._take_input()

    async def _shake_hands(self, tls: Tls) -> bytes | None:
        wire = self._wire
        wire.tls = tls
        content = b""
        while not (tls.is_established or tls.has_failed):
            if not await self._wait_for_input():
                return None
            content = wire.decrypt(tls, self._take_input())
        if not tls.has_failed:
            certificate = tls.session.getpeercert() or {}
            wire.has_certificate = bool(certificate)
            wire.certified_user = user_of(certificate)
        return content

    async def _wait_for_input(self) -> bool:
        """Return whether input has arrived before the connection's end."""
        wire = self._wire
        while not (self._input or wire.has_eof or wire.must_close):
            await wire.next_event()
        return bool(self._input) and not wire.must_close

    def _take_input(self) -> bytes:
        data = self._input
        self._input = b""
        self._wire.set_reading(is_on=True)
        return data
