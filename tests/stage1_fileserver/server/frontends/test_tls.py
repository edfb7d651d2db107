"""Ports with TLS: clients with and without it, in good faith and not."""

from __future__ import annotations

import shutil
import socket
import ssl
import time
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from fileserver.host.ports import tls_acceptor
from fileserver.host.ports.tls_acceptor import NEEDS_TLS, TlsPort
from fileserver.local_cluster.certificates import make_certificates
from fileserver.protocol.replies import encode_error
from fileserver.server.frontends.limits import Limits
from raftnode.network.tls.certificates import client_context, server_context
from raftnode.network.tls.files import TlsFiles
from tests.stage1_fileserver.server.frontends.loop_server import STOPPING, Server
from tests.stage1_fileserver.server.frontends.tls_tools import connect_with_tls, files
from tests.support.protocol_client import connect

pytestmark = pytest.mark.full


async def start(
    nursery: trio.Nursery,
    certificates: Path,
    *,
    allow_plain: bool = False,
    client_cert: ssl.VerifyMode = ssl.CERT_NONE,
    limits: Limits | None = None,
    buffer_bytes: int | None = None,
) -> Server:
    context = server_context(files(certificates, "server-1"), client_cert)
    server = Server(limits or Limits(max_connections=200), tls=TlsPort(context, allow_plain))
    if buffer_bytes is not None:
        server.limit_buffers(buffer_bytes, socket.SO_SNDBUF)
    return await server.start(nursery)


@pytest.fixture
def trusting(certificates: Path) -> ssl.SSLContext:
    """The context of a client without a certificate."""
    return client_context(TlsFiles(ca=certificates / "ca.pem"))


async def test_requests_of_any_size(certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery) -> None:
    server = await start(nursery, certificates)
    client = await connect_with_tls(server.port, trusting)
    for size in (0, 1, 16_384, 65_536, 1_000_000):
        content = bytes(size % 251 for _ in range(size))
        assert (await client.ask(b"write x %d\r\n%b\r\n" % (size, content))).startswith(b"OK ")
        assert (await client.ask(b"read x\r\n")).split(b"\r\n", 1)[1] == content + b"\r\n"
    await client.send(b"write y 1\r\n1\r\nread y\r\n" * 500)
    assert len({*await client.replies(1000)}) == 1000
    assert await client.ask(b"quit\r\n") == b"OK\r\n"
    assert await client.ends()


async def test_the_first_request_may_come_with_the_end_of_the_handshake(
    certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery
) -> None:
    server = await start(nursery, certificates)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = trusting.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    client = await connect(server.port)
    while True:
        try:
            tls.do_handshake()
            break
        except ssl.SSLWantReadError:
            await client.send(outgoing.read())
            incoming.write(await client.stream.receive_some())
    tls.write(b"stat x\r\n")
    await client.send(outgoing.read())
    incoming.write(await client.stream.receive_some())
    assert tls.read(100) == b"ERR_FILE_NOT_FOUND\r\n"


async def test_a_client_that_ends_its_input_gets_its_replies(
    certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery
) -> None:
    """TLS has an end of its own, which can come in one piece with the last request while TCP goes on."""
    server = await start(nursery, certificates)

    def talk() -> list[bytes]:
        with socket.create_connection(("127.0.0.1", server.port)) as plain:
            incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            tls = trusting.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
            while True:
                try:
                    tls.do_handshake()
                    break
                except ssl.SSLWantReadError:
                    plain.sendall(outgoing.read())
                    incoming.write(plain.recv(65536))
            tls.write(b"write x 1\r\na\r\nread x")
            with pytest.raises(ssl.SSLWantReadError):
                tls.unwrap()
            plain.sendall(outgoing.read())
            while received := plain.recv(65536):
                incoming.write(received)
            said = b""
            with suppress(ssl.SSLZeroReturnError):  # The server says goodbye as well.
                while True:
                    said += tls.read(65536)
            return said.splitlines()

    said = await trio.to_thread.run_sync(talk)
    assert said[0] == b"OK 1"
    assert said[1].startswith(b"ERR_CMD_ERR the last request is incomplete")


async def test_a_slow_reader_gets_everything(
    certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery
) -> None:
    server = await start(nursery, certificates, buffer_bytes=8192)
    client = await connect_with_tls(server.port, trusting, 4096)
    content = b"".join(b"%07d " % number for number in range(30_000))
    assert await client.ask(b"write x %d\r\n%b\r\n" % (len(content), content)) == b"OK 1\r\n"
    await client.send(b"read x\r\nstat x\r\n" * 3)
    await trio.sleep(0.05)
    for _ in range(3):
        assert (await client.reply()).split(b"\r\n", 1)[1] == content + b"\r\n"
        assert await client.reply() == b"STAT 1 %d 0\r\n" % len(content)


@pytest.mark.parametrize("said", [b"write x 1\r\na\r\n", b"GET / HTTP/1.1\r\n\r\n"])
async def test_clients_without_tls_are_told_what_is_wrong(
    said: bytes, certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery
) -> None:
    server = await start(nursery, certificates)
    client = await connect(server.port)
    assert await client.ask(said) == encode_error(NEEDS_TLS)
    assert await client.ends()
    assert await (await connect_with_tls(server.port, trusting)).ask(b"stat x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


async def test_silent_clients_are_told_as_well(
    certificates: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls_acceptor, "HANDSHAKE_SECONDS", 0.1)
    server = await start(nursery, certificates)
    silent, half = await connect(server.port), await connect(server.port)
    await half.send(b"\x16\x03\x01")
    assert await silent.reply() == encode_error(NEEDS_TLS)
    assert await half.ends()


async def test_a_port_can_accept_both_kinds(
    certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery
) -> None:
    server = await start(nursery, certificates, allow_plain=True)
    plain = await connect(server.port)
    encrypted = await connect_with_tls(server.port, trusting)
    assert await plain.ask(b"write x 1\r\na\r\n") == b"OK 1\r\n"
    assert await encrypted.ask(b"read x\r\n") == b"CONTENTS 1 1 0\r\na\r\n"


@pytest.mark.parametrize("name", ["josé+1", "corp\\anna", "a\u200cb"])
async def test_a_certificate_can_have_any_users_name(
    certificates: Path, tmp_path: Path, nursery: trio.Nursery, name: str
) -> None:
    own = shutil.copytree(certificates, tmp_path / "certificates")
    make_certificates(own, None, [name])
    server = await start(nursery, own, client_cert=ssl.CERT_REQUIRED)
    client = await connect_with_tls(server.port, client_context(files(own, name)))
    assert await client.ask(b"write x 1\r\na\r\n") == b"OK 1\r\n"
    assert (await client.ask(b"log\r\n")).endswith(f"\r\n1 write x 1 0 {name}\n\r\n".encode())


async def test_certificates_of_clients(certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery) -> None:
    server = await start(nursery, certificates, client_cert=ssl.CERT_REQUIRED)
    anna = await connect_with_tls(server.port, client_context(files(certificates, "anna")))
    assert await anna.ask(b"write x 1\r\na\r\n") == b"OK 1\r\n"
    assert await anna.ask(b"log\r\n") == b"LOG 19\r\n1 write x 1 0 anna\n\r\n"
    expired = client_context(files(certificates / "expired", "anna"))
    stranger = client_context(TlsFiles(ca=certificates / "ca.pem"))
    stranger.load_cert_chain(certificates / "other" / "anna.pem", certificates / "other" / "anna.key")
    for refused in (trusting, expired, stranger):
        client = await connect_with_tls(server.port, refused)  # In TLS 1.3 the client learns it afterwards.
        with pytest.raises((AssertionError, trio.BrokenResourceError)):
            assert await client.ask(b"stat x\r\n")


async def test_stopping(certificates: Path, trusting: ssl.SSLContext, nursery: trio.Nursery) -> None:
    server = await start(nursery, certificates, allow_plain=True)
    silent = await connect(server.port)
    client = await connect_with_tls(server.port, trusting)
    assert await client.ask(b"stat x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    started_at = time.monotonic()
    await server.loop.stop(20)
    assert time.monotonic() < started_at + 10
    assert await client.reply() == STOPPING
    assert await silent.reply() == STOPPING
