"""Certificates and clients for the tests of ports with TLS."""

from __future__ import annotations

import ssl
from pathlib import Path

import trio

from raftnode.network.tls.files import TlsFiles
from tests.support.protocol_client import ProtocolClient, connect


def files(directory: Path, name: str) -> TlsFiles:
    return TlsFiles(directory / f"{name}.pem", directory / f"{name}.key", directory / "ca.pem")


async def connect_with_tls(
    port: int, context: ssl.SSLContext, receive_buffer_bytes: int | None = None
) -> ProtocolClient:
    plain = await connect(port, receive_buffer_bytes)
    stream = trio.SSLStream(plain.stream, context, server_hostname="127.0.0.1", https_compatible=True)  # type: ignore[arg-type]
    await stream.do_handshake()
    return ProtocolClient(stream)
