"""The budget and the deadline of connections that may write nothing and haven't signed in."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from pathlib import Path

import attrs
import pytest
import trio
import trio.testing

from fileserver.host.ports.tls_acceptor import HANDSHAKE_SECONDS, TlsPort
from fileserver.server.frontends.limits import Limits, raise_open_files_limit
from raftnode.network.tls.certificates import client_context, server_context
from raftnode.network.tls.files import TlsFiles
from tests.stage1_fileserver.server.frontends.loop_server import Server
from tests.stage1_fileserver.server.frontends.tls_tools import connect_with_tls, files
from tests.support.protocol.sessions import OK, user
from tests.support.protocol_client import ProtocolClient

pytestmark = pytest.mark.full

BUDGET_BYTES = 1 << 20
BURST_SECONDS = 600
UNFINISHED = b"write x 100000\r\n" + bytes(90_000)


async def start(
    nursery: trio.Nursery, for_anyone: bytes, tls: TlsPort | None = None, limits: Limits | None = None
) -> tuple[Server, ProtocolClient]:
    """Return a server with users, and its admin."""
    limits = limits or Limits(unauthenticated_bytes=BUDGET_BYTES)
    server = await Server(limits, tls=tls).start(nursery)
    root = await server.connect()
    change = b"change-user anyone %d\r\n%b\r\n" % (len(for_anyone), for_anyone)
    for request in (
        user(b"add-user", b"root", b"admin"),
        b"auth root token-of-root\r\n",
        change if for_anyone else b"remove-user anyone\r\n",
    ):
        await root.send(request)
        assert await root.reply() == OK
    return server, root


@pytest.mark.parametrize(("for_anyone", "is_limited"), [(b"", True), (b"read ", True), (b"write x", False)])
async def test_unfinished_requests_share_a_budget(
    nursery: trio.Nursery, for_anyone: bytes, *, is_limited: bool
) -> None:
    server, root = await start(nursery, for_anyone)
    await root.send(UNFINISHED)
    for _ in range(30):
        newest = await server.connect()
        await newest.send(UNFINISHED)
        await server.receive_all()
    strangers = server.loop.connections - 1
    assert strangers <= BUDGET_BYTES // len(UNFINISHED) if is_limited else strangers == 30

    await root.send(bytes(10_000) + b"\r\n")
    assert await root.reply() == b"OK 1\r\n"
    await newest.send(bytes(10_000) + b"\r\n")
    assert (await newest.reply()).startswith(b"ERR_DENIED" if is_limited else b"OK")


@pytest.fixture
def small_machine(monkeypatch: pytest.MonkeyPatch) -> Limits:
    """Return the limits of a server with 512 MiB."""
    if raise_open_files_limit() < 8192:
        pytest.skip("the limit on open files is too low")
    monkeypatch.setattr("fileserver.host.process.memory_shares.usable_bytes", lambda: 512 << 20)
    return Limits()


@pytest.mark.timeout(BURST_SECONDS)
async def test_a_thousand_users_sign_in_at_once(
    nursery: trio.Nursery, certificates: Path, small_machine: Limits, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The subject is capacity. All clients share a thread, so on a busy machine the first ones would miss the deadlines
    # while the last ones are still connecting.
    monkeypatch.setattr("fileserver.host.ports.tls_acceptor.HANDSHAKE_SECONDS", BURST_SECONDS)
    limits = attrs.evolve(small_machine, sign_in_seconds=BURST_SECONDS, request_progress_timeout_seconds=BURST_SECONDS)
    tls = TlsPort(server_context(files(certificates, "server-1")), allow_plain=True)
    server, _ = await start(nursery, b"", tls, limits)
    trust = client_context(TlsFiles(ca=certificates / "ca.pem"))
    clients = []

    async def connect() -> None:
        clients.append(await connect_with_tls(server.port, trust))

    async def write(client: ProtocolClient) -> None:
        await client.send(b"auth root token-of-root\r\n" + UNFINISHED + bytes(10_000) + b"\r\n")
        assert await client.reply() == OK
        assert (await client.reply()).startswith(b"OK ")

    async with trio.open_nursery() as burst:
        for _ in range(1000):
            burst.start_soon(connect)
    async with trio.open_nursery() as burst:
        for client in clients:
            burst.start_soon(write, client)


@pytest.mark.parametrize("first_bytes", [b"", b"\x16"], ids=["silent", "stalled handshakes"])
async def test_a_user_gets_through_a_flood(
    nursery: trio.Nursery, certificates: Path, small_machine: Limits, first_bytes: bytes
) -> None:
    tls = TlsPort(server_context(files(certificates, "server-1")))
    server = await Server(small_machine, tls=tls).start(nursery)
    trust = client_context(TlsFiles(ca=certificates / "ca.pem"))
    with ExitStack() as sockets:
        flood = [sockets.enter_context(trio.socket.socket()) for _ in range(2 * small_machine.handshakes + 100)]
        for each in flood:
            await each.connect(("127.0.0.1", server.port))
            await each.send(first_bytes)
        with trio.fail_after(HANDSHAKE_SECONDS - 5):  # Then the flood would time out anyway.
            client = await connect_with_tls(server.port, trust)
            assert (await client.ask(b"stat x\r\n")).startswith(b"ERR_FILE_NOT_FOUND")
            with suppress(ConnectionResetError):
                assert await flood[0].recv(1) == b""


@pytest.mark.parametrize(("for_anyone", "is_limited"), [(b"", True), (b"read ", False)])
async def test_idle_connections_count_only_if_they_may_do_nothing(
    nursery: trio.Nursery, for_anyone: bytes, *, is_limited: bool
) -> None:
    server, _ = await start(nursery, for_anyone)
    for _ in range(150):
        newest = await server.connect()
        await newest.send(b"stat x\r\n")
        await newest.reply()
    assert (server.loop.connections < 150) is is_limited
    await newest.send(b"auth root token-of-root\r\n")
    assert await newest.reply() == OK


@pytest.mark.parametrize(("for_anyone", "is_limited"), [(b"", True), (b"read ", True), (b"write x", False)])
async def test_a_trickle_does_not_extend_the_deadline(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock, for_anyone: bytes, *, is_limited: bool
) -> None:
    server, _ = await start(nursery, for_anyone)
    client = await server.connect()
    await client.send(b"write x 1000\r\n")
    for second in range(0, 40, 5):
        assert server.loop.connections == 2 or second > 30
        with suppress(trio.BrokenResourceError, OSError):
            await client.send(b"x")
        await trio.sleep(5)
    assert server.loop.connections == (1 if is_limited else 2)
