"""Medium files share log entries, without taking the time of other clients or unbounded memory."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress
from io import BytesIO

import pytest
import trio

from fileserver.model.access.users import ANYONE, BY_CERTIFICATE, Author
from fileserver.model.commands import Proposal, SetUser
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.server.frontends.client_loop import RECEIVE_BYTES, RELAYED_RECEIVE_BYTES
from fileserver.server.frontends.input import INPUT_BYTES_MAX
from fileserver.server.frontends.limits import Limits
from fileserver.server.service.scheduler import BUDGET_MIN, CYCLE_BUDGET, REPLICATED_BYTES_PER_COST
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from tests.stage1_fileserver.server.frontends import loop_server
from tests.support.fake_backend import Client, ManualBackend, Server

pytestmark = pytest.mark.full

MEDIUM_BYTES = 100 * 1024
GROUP_BYTES_MAX = 11 * PIECE_BYTES
RENEWAL = b"touch lock 10 1\r\n"


def write(size_bytes: int = MEDIUM_BYTES) -> bytes:
    return b"write photo %d\r\n%b\r\n" % (size_bytes, bytes(size_bytes))


def conditional_write() -> bytes:
    return b"begin\r\ncheck absent 0\r\n%bcommit\r\n" % write()


def gateway_of(server: Server) -> Client:
    gateway = Client(server)
    gateway.conversation.is_relayed = True
    return gateway


def complete_entries(server: Server) -> list[int]:
    """Execute all changes, and return how many each log entry had."""
    counts = []
    server.settle()
    while server.backend.batches:
        counts += [len(batch.proposals) for batch in server.backend.batches]
        server.backend.complete_changes()
        server.settle()
    return counts


def one_round(server: Server, clients: list[Client], request: bytes) -> None:
    """Let each client send a request, give one turn to those who had to wait, and replicate what has begun."""
    server.service.begin_pass()
    for client in clients:
        client.conversation.receive(request)
    server.service.end_pass()
    server.service.turn()
    server.backend.complete_changes()


def lock_holders(server: Server, count: int) -> list[Client]:
    holders = [Client(server) for _ in range(count)]
    assert holders[0].asks(b"write lock 0 10\r\n\r\n") == b"OK 1\r\n"
    return holders


@pytest.mark.parametrize("upload", [write(), conditional_write()], ids=["plain", "conditional"])
def test_sixteen_medium_uploads_take_two_log_entries(upload: bytes) -> None:
    server = Server()
    gateway = gateway_of(server)
    gateway.sends(upload * 16)
    assert complete_entries(server) == [11, 5]
    assert gateway.takes().endswith(b"OK 16\r\n")


@pytest.mark.parametrize("size_bytes", [1000, 16 * 1024, 16 * 1024 + 1, 50_000, PIECE_BYTES])
def test_a_group_is_bounded_whatever_the_size_of_its_files(size_bytes: int) -> None:
    server = Server()
    gateway_of(server).sends(write(size_bytes) * (2 * GROUP_BYTES_MAX // size_bytes))
    (batch,) = server.backend.batches
    assert batch.content_bytes <= GROUP_BYTES_MAX


def test_attributes_count_in_full_towards_a_group() -> None:
    server = Server()
    attributes = b'{"a":"%b"}' % (b"x" * 8000)
    upload = b"attributes %d\r\n%b\r\n%b" % (len(attributes), attributes, write())
    gateway_of(server).sends(upload * 16)
    assert complete_entries(server) == [8, 8]


@pytest.mark.parametrize(("holder_count", "budget"), [(2, CYCLE_BUDGET // 2), (63, BUDGET_MIN)])
def test_medium_uploads_pay_for_all_their_content(holder_count: int, budget: int) -> None:
    server = Server()
    holders = lock_holders(server, holder_count)
    gateway = gateway_of(server)
    gateway.sends(write() * 200)
    rounds = 50
    for _ in range(rounds):
        one_round(server, holders, RENEWAL)
        assert [holder.takes() for holder in holders] == [b"OK 1\r\n"] * holder_count
    uploaded_bytes = gateway.takes().count(b"OK") * MEDIUM_BYTES
    share_bytes = rounds * budget * REPLICATED_BYTES_PER_COST
    assert share_bytes // 2 < uploaded_bytes <= share_bytes + 2 * GROUP_BYTES_MAX


def test_a_renewal_waits_for_at_most_one_group_of_each_uploading_connection() -> None:
    server = Server()
    (holder,) = lock_holders(server, 1)
    gateways = [gateway_of(server) for _ in range(3)]
    server.service.begin_pass()
    for gateway in gateways:
        gateway.conversation.receive(write() * 100)
    holder.conversation.receive(RENEWAL)
    server.service.end_pass()
    assert server.backend.changes_waiting == 11, "the first group uses up the budget of the pass"
    for _ in gateways:
        one_round(server, [], b"")
    assert holder.takes() == b"OK 1\r\n"
    assert [gateway.takes().count(b"OK") for gateway in gateways] == [11, 11, 11]


def test_a_renewal_behind_uploads_on_a_throttled_connection_waits_less_than_a_second() -> None:
    """The light clients never finish a cycle, so the connection's debt is paid at the lowest rate."""
    server = Server()
    lock_holders(server, 1)
    gateway = gateway_of(server)
    gateway.sends(write() * 16 + RENEWAL)
    replies = b""
    while not replies.endswith(b"OK 1\r\n"):
        assert server.now_us < 1_000_000
        one_round(server, [Client(server)], RENEWAL)
        server.now_us += 1000
        replies += gateway.takes()
    assert replies.count(b"OK") == 17


# Receiving


def allow_anyone(store: Store, permission: bytes) -> None:
    commands = SetUser(b"root", b"admin ", exists=False), SetUser(ANYONE, permission, exists=True)
    proposals = [Proposal((each,), author=Author(b"root", BY_CERTIFICATE)) for each in commands]
    assert store.apply(0, 1, BytesIO(encode_batch(proposals, store.cluster_version))) == [0, 0]


@pytest.fixture
def sockets() -> Iterator[tuple[socket.socket, socket.socket]]:
    """The gateway's end and the server's end of a private connection."""
    gateways_end, servers_end = socket.socketpair()
    with gateways_end, servers_end:
        gateways_end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 512 * 1024)
        gateways_end.setblocking(False)
        yield gateways_end, servers_end


@pytest.mark.linux("large socket buffers")
async def test_a_batch_from_the_gateway_takes_one_log_entry(nursery: trio.Nursery, sockets) -> None:
    gateways_end, servers_end = sockets
    backend = ManualBackend()
    server = await loop_server.Server(Limits(), backend).start(nursery)
    gateways_end.sendall(write() * 3)
    server.loop.serve(servers_end.dup(), "", b"")
    await server.until(lambda: bool(backend.batches))
    assert [len(batch.proposals) for batch in backend.batches] == [3]


@pytest.mark.linux("large socket buffers")
@pytest.mark.parametrize(("permission", "receive_bytes"), [(b"read", RECEIVE_BYTES), (b"write", RELAYED_RECEIVE_BYTES)])
async def test_the_input_of_a_relayed_stranger_is_bounded(
    nursery: trio.Nursery, sockets, permission: bytes, receive_bytes: int
) -> None:
    gateways_end, servers_end = sockets
    backend = ManualBackend()
    server = await loop_server.Server(Limits(), backend).start(nursery)
    allow_anyone(backend.store, permission + b" public/")
    gateways_end.sendall(b"read public/a\r\n")
    server.loop.serve(servers_end.dup(), "", b"")
    await server.until(lambda: bool(backend.reads))  # It stays unanswered, so the following requests pile up.
    sent_bytes = 0
    for _ in range(8):
        with suppress(BlockingIOError):
            sent_bytes += gateways_end.send(b"read public/a\r\n" * 25_000)
        await server.receive_all()
    unread_bytes = len(servers_end.recv(sent_bytes, socket.MSG_PEEK))
    assert INPUT_BYTES_MAX <= sent_bytes - unread_bytes < INPUT_BYTES_MAX + receive_bytes
