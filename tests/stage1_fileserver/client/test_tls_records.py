"""A channel returns several TLS records at once, but only those that have already arrived."""

import socket
import ssl
from contextlib import closing, suppress

import pytest

from fileserver.client.drivers import asynchronous, blocking
from fileserver.client.drivers.encryption import Encryption
from fileserver.client.drivers.system import RECEIVE_BYTES, RECORD_BYTES
from fileserver.config import Address, local_cluster
from fileserver.local_cluster.certificates import make_certificates
from tests.support.clusters import noise

pytestmark = pytest.mark.linux("a socket pair that buffers ten records")

SERVER = Address("127.0.0.1", 8080)
FOREVER = 1000.0


class Link:
    """A client's channel, and a server whose ciphertext the test delivers."""

    def __init__(self, certificates, channel_class):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificates / "server-1.pem", certificates / "server-1.key")
        incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(incoming, self._outgoing, server_side=True)
        near, self.server = socket.socketpair()
        near.setblocking(False)
        encryption = Encryption(ssl.create_default_context(cafile=certificates / "ca.pem"))
        self.client = encryption.wrap(near, SERVER)
        for _ in range(2):
            with suppress(ssl.SSLWantReadError):
                self.client.do_handshake()
            incoming.write(self.server.recv(RECEIVE_BYTES))
            with suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
            self.server.sendall(self._outgoing.read())
        self.channel = channel_class(self.client, SERVER, encryption)

    def encrypt(self, data):
        self._tls.write(data)
        return self._outgoing.read()

    def send(self, data):
        self.server.sendall(self.encrypt(data))

    async def receive(self, seconds=FOREVER):
        return await self.channel.receive(seconds)

    def close(self):
        self.channel.close()
        self.server.close()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    directory = tmp_path_factory.mktemp("certificates")
    make_certificates(directory, local_cluster(nodes=1, host=SERVER.host, port=SERVER.port))
    return directory


@pytest.fixture(params=[blocking, asynchronous], ids=["blocking", "asynchronous"])
def link(request, certificates):
    with closing(Link(certificates, request.param._Channel)) as link:  # noqa: SLF001 - a driver would connect it
        yield link


async def test_ten_records_take_two_passes(link):
    content = noise(1, 10 * RECORD_BYTES)
    link.send(content)
    pieces = [await link.receive(), await link.receive()]
    assert b"".join(pieces) == content
    assert max(map(len, pieces)) <= RECEIVE_BYTES
    assert link.channel.is_quiet()


async def test_a_record_that_has_arrived_in_part_is_not_waited_for(link):
    content = noise(1, 3 * RECORD_BYTES)
    encrypted = link.encrypt(content)
    link.server.sendall(encrypted[:-100])
    assert await link.receive() == content[:-RECORD_BYTES]
    with pytest.raises(TimeoutError):
        await link.receive(0)
    link.server.sendall(encrypted[-100:])
    assert await link.receive() == content[-RECORD_BYTES:]


async def test_nothing_is_read_beyond_a_short_record(link):
    link.send(b"first")
    link.send(b"second")
    assert [await link.receive(), await link.receive()] == [b"first", b"second"]


async def test_the_end_of_the_connection_follows_the_data(link):
    content = noise(1, 2 * RECORD_BYTES)
    link.send(content)
    link.server.close()
    assert await link.receive() == content
    assert not link.channel.is_quiet()
    assert await link.receive() == b""


async def test_the_error_of_a_corrupt_record_follows_the_data(link):
    content = noise(1, 3 * RECORD_BYTES)
    encrypted = bytearray(link.encrypt(content))
    encrypted[-1] ^= 1
    link.server.sendall(encrypted)
    assert await link.receive() == content[:-RECORD_BYTES]
    assert not link.channel.is_quiet()
    with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
        await link.receive()
