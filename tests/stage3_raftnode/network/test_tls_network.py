"""Servers that talk to each other over TLS, and strangers that try to."""

from __future__ import annotations

import socket
import ssl
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from unittest.mock import Mock

import attrs
import pytest
import trio
import trio.testing

from raftnode.network.handshake import BadHello, Hello, receive_hello, send_hello
from raftnode.network.links import Address, Network
from raftnode.network.sockets.os_network import OsNetwork
from raftnode.network.sockets.tls_network import PeerTls, TlsNetwork
from raftnode.network.tls.certificates import client_context
from raftnode.network.tls.files import TlsFiles
from raftnode.network.tls.names import is_named, names_of
from raftnode.network.tls.tls_socket import RECORD_BYTES_MAX, TlsSocket, shake_hands
from tests.stage3_raftnode.network.transports import Member, start_on_ports
from tests.support.raft.tls_network import HOSTS, PATIENCE_SECONDS, network

INVALID = "its certificate isn't valid: "
UNTRUSTED = "its certificate isn't signed by a trusted authority"


async def knock(network: Network, address: Address) -> Hello:
    """Say hello as server 2, and return the answer."""
    link = await network.dial(address)
    try:
        send_hello(link, Hello(cluster="demo", server_id=2))
        return await receive_hello(link)
    finally:
        link.close()


@pytest.mark.full
async def test_messages_of_any_size_arrive(certificates: Path) -> None:
    messages = [b"small", b"x" * 1_000_000, b"", b"y" * 30 * 1024 * 1024, *(b"%d" % n for n in range(1000)), b"last"]
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 3, lambda number: network(certificates, f"server-{number}"))
            for message in messages:
                assert members[1].transport.send(2, message)
                members[2].transport.send(3, message)
            members[3].broadcast(b"to all")
            received = await members[2].wait_received(len(messages) + 1)
            assert [message for sender, message in received if sender == 1] == messages
            assert await members[1].wait_received(1) == [(3, b"to all")]
            assert [message for _, message in await members[3].wait_received(len(messages))] == messages
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("place", "name", "why"),
    [
        (".", "anna", "its certificate is for a client, and not for the host of a server"),
        ("other", "server-1", UNTRUSTED),
        ("expired", "server-1", f"{INVALID}certificate has expired"),
        ("", "", "it has sent no certificate"),
    ],
)
async def test_strangers_are_refused_with_a_reason(
    certificates: Path, place: str, name: str, why: str, caplog: pytest.LogCaptureFixture
) -> None:
    trusting = client_context(TlsFiles(ca=certificates / "ca.pem"))
    if name:
        trusting.load_cert_chain(certificates / place / f"{name}.pem", certificates / place / f"{name}.key")
    stranger = TlsNetwork(PeerTls(accepting=trusting, dialling=trusting, hosts=lambda: HOSTS))
    assert await refusal(network(certificates), stranger, caplog) == why


@pytest.mark.linux("127.0.0.2")
async def test_a_name_may_also_lead_to_other_machines(certificates: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    peers = {2: Address("127.0.0.1", 1)}
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            wrong = await nursery.start(Member(3, peers, network(certificates / "other"), Address("127.0.0.2", 0)).run)
            right = await nursery.start(Member(1, peers, network(certificates), Address("127.0.0.1", 0)).run)
            answers = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", tuple(each)) for each in (wrong, right)]
            monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answers)
            assert (await knock(network(certificates, "server-2"), right)).server_id == 1
            nursery.cancel_scope.cancel()


async def test_plain_connections_are_refused(certificates: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert await refusal(network(certificates), OsNetwork(), caplog) == "it doesn't use TLS"


async def refusal(ours: Network, theirs: Network, caplog: pytest.LogCaptureFixture) -> str:
    """Return why a server refuses a connection."""
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            member = Member(1, {2: Address("127.0.0.1", 1)}, ours, Address("127.0.0.1", 0))
            address = await nursery.start(member.run)
            with pytest.raises(OSError):  # noqa: PT011 - the server has the reason
                await knock(theirs, address)
            subject = "refused a connection from 127.0.0.1"
            # The log wakes nobody.
            while not (reasons := [line.why for line in caplog.records if line.getMessage() == subject]):  # noqa: ASYNC110
                await trio.sleep(0.001)
            nursery.cancel_scope.cancel()
    return str(reasons[0]).removesuffix(", but this port is only for servers of the cluster")


@pytest.mark.parametrize(
    ("place", "host", "why"),
    [
        ("other", "127.0.0.1", UNTRUSTED),
        ("expired", "127.0.0.1", f"{INVALID}certificate has expired"),
        pytest.param(
            ".",
            "127.0.0.2",
            "its certificate isn't valid: IP address mismatch, certificate is not valid for '127.0.0.2'",
            marks=pytest.mark.linux("several loopback addresses"),
        ),
    ],
)
async def test_servers_that_cannot_prove_who_they_are_are_left_alone(
    certificates: Path, place: str, host: str, why: str
) -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        listener = await network(certificates / place).listen(Address(host, 0))
        async with trio.open_nursery() as nursery:

            async def accept() -> None:
                link = await listener.accept()
                with suppress(BadHello):
                    await receive_hello(link)
                link.close()

            nursery.start_soon(accept)
            with pytest.raises(ConnectionAbortedError) as caught:
                await network(certificates).dial(listener.address)
        listener.close()
    assert str(caught.value) == why


async def test_servers_with_and_without_tls_talk_during_a_transition(certificates: Path) -> None:
    def make_network(server_id: int) -> Network:
        return OsNetwork() if server_id == 1 else network(certificates, allow_plain=True)

    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 3, make_network)
            for member in members.values():
                member.broadcast(b"x" * 100_000)
            for member in members.values():
                assert len(await member.wait_received(2)) == 2
            nursery.cancel_scope.cancel()


def test_certificates_name_hosts() -> None:
    names = names_of(
        {"subjectAltName": (("DNS", "Files.example"), ("DNS", "*.lan"), ("IP Address", "0:0:0:0:0:0:0:1"))}
    )
    assert all(is_named(host, names) for host in ("FILES.example.", "a.lan", "::1", "0::1"))
    assert not any(is_named(host, names) for host in ("example", "lan", "a.b.lan", "x.files.example", "::2"))


async def test_bytes_that_arrive_just_as_the_time_is_up(certificates: Path, mock_clock: trio.testing.MockClock) -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)

    async def be_late() -> None:
        await trio.testing.wait_all_tasks_blocked()
        theirs.send(b"\x16\x03")
        mock_clock.jump(31)

    with ours, theirs:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(be_late)
            with pytest.raises(trio.TooSlowError):
                await shake_hands(ours, network(certificates).tls.accepting, patience_seconds=30)


@pytest.mark.parametrize("ends", [False, True])
def test_a_large_upload_doesnt_enlarge_the_buffer_that_openssl_never_shrinks(certificates: Path, ends: bool) -> None:
    contexts, content, sizes = network(certificates).tls, bytes(range(256)) * 600, []
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = contexts.accepting.wrap_bio(to_server, to_client, server_side=True)
    client = contexts.dialling.wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    for side in (client, server) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.write(content)
    if ends:
        with suppress(ssl.SSLWantReadError):
            client.unwrap()

    class Incoming:
        pending = property(lambda _self: to_server.pending)

        def write(self, data: bytes) -> None:
            to_server.write(data)
            sizes.append(to_server.pending)

    connection = Mock(socket.socket, recv=Mock(side_effect=[to_server.read()]))  # Real ones may deliver it in parts.
    assert TlsSocket(connection, server, Incoming(), to_client).recv(1 << 20) == content
    assert max(sizes) < 100_000
    assert connection.shutdown.called == ends


async def test_a_clone_is_told_that_its_original_is_running(certificates: Path) -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 2, lambda number: network(certificates, f"server-{number}"))
            for number, member in members.items():
                member.transport.identity = attrs.evolve(member.transport.identity, cluster_id=7, nonce=number)
            link = await network(certificates, "server-2").dial(members[2].transport.peers[1])
            with closing(link):
                send_hello(link, attrs.evolve(members[2].transport.identity, nonce=99, recipient=1))
                answer = await receive_hello(link)
            nursery.cancel_scope.cancel()
    assert answer.found_original


@pytest.mark.parametrize("seed", range(3))
async def test_random_writes_survive_full_buffers_and_split_records(certificates: Path, seed: int) -> None:
    random = Random(seed)
    tls = network(certificates).tls
    ends: dict[str | None, TlsSocket] = {}

    async def begin(plain: socket.socket, context: ssl.SSLContext, host: str | None) -> None:
        plain.setblocking(False)
        ends[host] = await shake_hands(plain, context, host=host)

    dialling, accepting = socket.socketpair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(begin, dialling, tls.dialling, "127.0.0.1")
        nursery.start_soon(begin, accepting, tls.accepting, None)
    content = random.randbytes(2_000_000)
    sent_bytes = 0
    received = bytearray()
    with closing(ends["127.0.0.1"]) as sender, closing(ends[None]) as receiver:
        while len(received) < len(content):
            middle = sent_bytes + random.choice([0, 1, 100, 70_000])
            end = middle + random.choice([1, 20_000, 200_000])
            buffer = memoryview(bytearray(RECORD_BYTES_MAX + random.choice([1, 5_000, 100_000])))
            with suppress(BlockingIOError):
                sent_bytes += sender.sendmsg([content[sent_bytes:middle], content[middle:end]])
            with suppress(BlockingIOError):
                size_bytes = receiver.recv_into(buffer)
                assert size_bytes, "the connection is open"
                received += buffer[:size_bytes]
        assert received == content
        with pytest.raises(BlockingIOError):
            receiver.recv_into(memoryview(bytearray(1)))
