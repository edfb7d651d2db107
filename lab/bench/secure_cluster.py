"""A temporary cluster as the manual recommends it: with TLS on all ports, and closed to all but its user."""

from __future__ import annotations

import socket
import ssl
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from hashlib import md5
from http.client import HTTPSConnection
from itertools import count
from pathlib import Path
from typing import Any, Final

import attrs

from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster.certificates import LOCAL_TLS
from fileserver.local_cluster.launcher import LocalCluster, NotReady
from lab.bench.load.load import Load, SignIn
from lab.bench.local import await_settled, local_servers
from lab.bench.s3 import presigned
from lab.replies import Reply, ReplyBuffer

USER: Final = "anna"
PATIENCE_SECONDS: Final = 120
"""A slow request is to be measured, not to time out."""
_RENAMED_FILES: Final = 2500
_RECEIVE_BYTES: Final = 1 << 16


@attrs.frozen
class SecureCluster:
    """A running cluster, and the credentials of an admin of all files."""

    servers: LocalCluster
    tls: ssl.SSLContext
    token: str
    key: str
    """For S3."""

    @property
    def sign_in(self) -> SignIn:
        """How the clients of a load get in."""
        return SignIn(self.tls, f"auth {USER} {self.token}\r\n".encode())

    def address(self, port: str) -> Address:
        """Return a port of the leader. Raises NotReady."""
        return self.servers.config.server(self.servers.leader()).addresses[port]

    def client(self) -> Client:
        """Return a client of the leader."""
        return Client([self.address("client")], tls=self.tls, auth=(USER, self.token), timeout_seconds=PATIENCE_SECONDS)

    def aimed(self, load: Load) -> Load:
        """Return a load whose clients sign in at the leader."""
        return attrs.evolve(load, servers=(self.address("client"),), sign_in=self.sign_in)

    @contextmanager
    def line(self) -> Iterator[Callable[..., list[Reply]]]:
        """Yield a function that sends a few thousand requests at most to the leader, and returns their replies."""
        address = self.address("client")
        buffer = ReplyBuffer()

        def ask(*requests: bytes) -> list[Reply]:
            connection.sendall(b"".join(requests))
            replies: list[Reply] = []
            while len(replies) < len(requests):
                if (reply := buffer.next()) is not None:
                    replies.append(reply)
                elif data := connection.recv(_RECEIVE_BYTES):
                    buffer.feed(data)
                else:
                    raise ConnectionError(f"{address} has closed the connection")
            return replies

        plain = socket.create_connection((address.host, address.port), PATIENCE_SECONDS)
        with self.sign_in.at(plain, address) as connection:
            yield ask

    def change(self, *requests: bytes) -> None:
        """Execute changes of the line protocol. Raises NotReady if one is refused."""
        with self.line() as ask:
            _checked(ask(*requests))

    @contextmanager
    def web(self, port: str) -> Iterator[Callable[..., tuple[int, bytes]]]:
        """Yield a function that sends a request to the leader's ``http`` or ``s3`` port, and returns the response."""
        address = self.address(port)

        def ask(
            method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None
        ) -> tuple[int, bytes]:
            target, fields = self.authorized(port, address, method, target, headers or {})
            digest = {"content-md5": b64encode(md5(body).digest()).decode()} if body and port == "s3" else {}
            connection.request(method, target, body or None, fields | digest)
            with connection.getresponse() as response:
                return response.status, response.read()

        connection = HTTPSConnection(address.host, address.port, timeout=PATIENCE_SECONDS, context=self.tls)
        with closing(connection):
            yield ask

    def authorized(
        self, port: str, address: Address, method: str, target: str, headers: Mapping[str, str]
    ) -> tuple[str, dict[str, str]]:
        """Return the target and the headers with which a request is the user's."""
        if port == "s3":
            signed = {name: value for name, value in headers.items() if name.startswith("x-amz-")}
            others = {name: value for name, value in headers.items() if name not in signed}
            return presigned(method, target, address, USER, self.key, signed.items()), others
        return target, {**headers, "Authorization": f"Bearer {USER}.{self.token}"}

    def fill_history(self, changes: Callable[[int], Iterable[bytes]]) -> None:
        """Send the changes that a function returns for 0, 1, 2 and so on, until all earlier ones are displaced."""
        with self.line() as ask:
            (first,) = _checked(ask(b"write before-the-history 1\r\nx\r\n"))
            for number in count():
                _checked(ask(*changes(number)))
                if ask(b"entry %b\r\n" % first.fields[0])[0].word != b"ENTRY":
                    break
        await_settled(self.servers, PATIENCE_SECONDS)

    def fill_history_with_renames(self) -> None:
        """Fill the history with as many changes as it can hold, each recorded by itself: the worst for a search."""
        self.change(*(b"write renamed-0/%d 1\r\nx\r\n" % number for number in range(_RENAMED_FILES)))
        self.fill_history(lambda turn: [b"rename-all renamed-%d/ renamed-%d/\r\n" % (turn, turn + 1)])


def _checked(replies: list[Reply]) -> list[Reply]:
    if refusals := [reply.line for reply in replies if reply.word != b"OK"]:
        raise NotReady(f"a change was refused: {refusals[0].decode()}")
    return replies


@contextmanager
def secure_cluster(servers: int, directory: Path, **settings: Any) -> Iterator[SecureCluster]:
    """Run a cluster without files in a ``with`` block; see `local_servers`. Raises NotReady and ClientError."""
    settings |= {"tls": LOCAL_TLS, "request_timeout_us": PATIENCE_SECONDS * 1_000_000}
    with local_servers(servers, directory, **settings) as cluster:
        tls = ssl.create_default_context(cafile=directory / LOCAL_TLS["ca"])
        leader = cluster.leader()
        operator = "operator", (cluster.directory_of(leader) / "operator-token").read_text().strip()
        with Client([cluster.config.server(leader).client], tls=tls, auth=operator) as client:
            token = client.users.add(USER, admin=[""])
            key = client.users.new_key(USER)
            client.users.remove("anyone")
        yield SecureCluster(cluster, tls, token, key)
