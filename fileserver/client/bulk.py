"""A client for whole clusters: reads dumps as they arrive, and sends many changes at once.

Its memory doesn't depend on how many files there are. `bin/fs` uses it to back up, restore and copy clusters.
"""

from __future__ import annotations

import io
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NamedTuple, TypeVar, cast

from fileserver.client.arguments import ServerList, check_timeout, encode_name, parse_servers
from fileserver.client.dumps import Dump
from fileserver.client.errors import BadRequestError, NotAppliedError
from fileserver.client.transport.failures import AttemptError
from fileserver.client.transport.messages import Request, content_size, error_of
from fileserver.client.transport.retries import Patience, Retries
from fileserver.client.transport.servers import Auth, Servers
from fileserver.config import Address

if TYPE_CHECKING:
    from fileserver.client.transport.encryption import Tls

_REPLICATED_BYTES_PER_SECOND: Final = 2 << 20
"""How fast a slow cluster replicates large content."""
_BUFFER_BYTES: Final = 256 * 1024
_LINE_BYTES_MAX: Final = 8192
_ANSWERS: Final = (b"OK", b"ERR_VERSION", b"ERR_FILE_NOT_FOUND")

Result = TypeVar("Result")


class Change(NamedTuple):
    """A change of a file."""

    name: bytes
    request: Sequence[bytes]
    """The request line and the content, in pieces."""


class Interrupted(AttemptError, NotAppliedError):
    """A server refused a request, or stopped in the middle of a dump."""


class BulkClient:
    """A client of one cluster. All requests can raise NotAppliedError, BadRequestError and ProtocolError."""

    def __init__(
        self, servers: ServerList, timeout_seconds: float, tls: Tls | None = None, auth: Auth | None = None
    ) -> None:
        self._addresses = parse_servers(servers)
        self._timeout_seconds = check_timeout(timeout_seconds)
        self._servers = Servers(self._addresses, tls, auth)
        self._conversation: _Conversation | None = None

    def __enter__(self) -> BulkClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. A later request opens a new one."""
        if self._conversation is not None:
            self._conversation.close()
            self._conversation = None

    def dump(self, prefix: bytes = b"") -> Dump:
        """Return the files whose names begin with ``prefix``. Read all of them before the next request.

        Reading them raises Interrupted if the server stops before the end.
        """
        words = [b"dump", encode_name(prefix)] if prefix else [b"dump"]
        return self._call(Request([b"dump"]), lambda conversation: conversation.dump(words))

    def backup(self) -> Dump:
        """Return all files together with the users and quotas. Only admins of all files may do this."""
        return self._call(Request([b"dump"]), lambda conversation: conversation.dump([b"backup"]))

    def listing(self, prefix: bytes = b"") -> Iterator[bytes]:
        """Yield the lines about the files whose names begin with ``prefix``, as in the protocol, while they arrive.

        As with `dump`, read all of them before the next request.
        """
        prefixes = [encode_name(prefix)] if prefix else []
        return self._call(Request([b"list"]), lambda conversation: conversation.listing(prefixes))

    def change(self, changes: Sequence[Change]) -> list[bytes]:
        """Send changes together and return the lines of their replies: OK, ERR_VERSION or ERR_FILE_NOT_FOUND.

        If some get no reply, all are sent again. So each must have the same effect if it is made twice.
        """
        return self._call(Request([b"write"], changes=True), lambda conversation: conversation.change(changes))

    def _call(self, example: Request, ask: Callable[[_Conversation], Result]) -> Result:
        """Ask one server after the other. ``example`` tells what a server has to be able to do."""
        retries = Retries(Request([b"status"]), self._addresses, self._timeout_seconds, Patience())
        redirect: Address | None = None
        while True:
            try:
                if self._conversation is None:
                    self._conversation = self._connect(example, redirect, retries.check_until)
                return ask(self._conversation)
            except AttemptError as failure:
                self.close()
                failure.maybe_applied = False  # It makes no difference.
                retries.pause_after(failure)
                redirect = failure.redirect

    def _connect(self, example: Request, redirect: Address | None, until: float) -> _Conversation:
        connection = self._servers.connect(redirect, until)
        try:
            connection.check_server(example, until)
        except AttemptError:
            self._servers.avoid(connection)
            connection.close()
            raise
        return _Conversation(connection.detach(), connection.server, self._timeout_seconds)


class _Conversation:
    """A connection to one server."""

    def __init__(self, connected: socket.socket, server: Address, timeout_seconds: float) -> None:
        self._socket = connected
        self._timeout_seconds = timeout_seconds
        self._server = server
        self._received = cast("BinaryIO", io.BufferedReader(_Received(connected, server), _BUFFER_BYTES))

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def dump(self, words: Sequence[bytes]) -> Dump:
        """Send a request whose reply is a dump."""
        self._send([b" ".join(words), b"\r\n"])
        return Dump(self._received, self._error_of)

    def listing(self, prefixes: Sequence[bytes]) -> Iterator[bytes]:
        """Ask for a list, with one prefix or none."""
        self._send([b" ".join([b"list", *prefixes]), b"\r\n"])
        line = self._received.readline(_LINE_BYTES_MAX)
        word, *fields = line.split() or [line]
        if word != b"LIST":
            raise self._error_of(line)
        return self._lines(content_size(word, fields) or 0)

    def _lines(self, size_bytes: int) -> Iterator[bytes]:
        while size_bytes > 0:
            line = self._received.readline(_LINE_BYTES_MAX)
            size_bytes -= len(line)
            yield line
        self._received.readline(_LINE_BYTES_MAX)

    def change(self, changes: Sequence[Change]) -> list[bytes]:
        """Send changes and return the lines of their replies."""
        self._send(chain.from_iterable(each.request for each in changes))
        lines = []
        for change in changes:
            line = self._received.readline(_LINE_BYTES_MAX)
            if not line.startswith(_ANSWERS):
                error = self._error_of(line)
                if isinstance(error, BadRequestError):
                    raise type(error)(f"{change.name.decode('utf-8', 'replace')}: {error}")
                raise error
            lines.append(line)
        return lines

    def _send(self, pieces: Iterable[bytes]) -> None:
        """Send all pieces. If the server doesn't take them, its reply or the lack of one tells why.

        The cluster may need some time for large content before it replies.
        """
        sent_bytes = 0
        self._socket.settimeout(self._timeout_seconds)
        try:
            for buffer in _joined(pieces):
                left = memoryview(buffer)
                while left:
                    left = left[self._socket.send(left) :]
                sent_bytes += len(buffer)
        except OSError:
            pass
        self._socket.settimeout(self._timeout_seconds + sent_bytes / _REPLICATED_BYTES_PER_SECOND)

    def _error_of(self, line: bytes) -> Exception:
        """Return the exception for a line that isn't a successful reply."""
        word, *fields = line.split() or [line]
        error = error_of(word, fields, self._server)
        if isinstance(error, AttemptError):
            return Interrupted(str(error), pause_seconds=error.pause_seconds, redirect=error.redirect)
        return error


class _Received(io.RawIOBase):
    """What a server sends, as a file that never ends: if the connection does, Interrupted is raised."""

    def __init__(self, connected: socket.socket, server: Address) -> None:
        self._socket = connected
        self._server = server

    def readable(self) -> bool:
        """Return True; the buffer asks for it."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Receive what has arrived, at least one byte."""
        try:
            received_bytes = self._socket.recv_into(buffer)
        except OSError as error:
            raise Interrupted(f"{self._server}: {error.strerror or error}") from error
        if not received_bytes:
            raise Interrupted(f"{self._server}: the server closed the connection")
        return received_bytes


def _joined(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Join small pieces, since each call of the system takes time. Large ones aren't copied."""
    small: list[bytes] = []
    small_bytes = 0
    for piece in pieces:
        small.append(piece)
        small_bytes += len(piece)
        if small_bytes >= _BUFFER_BYTES:
            yield b"".join(small[:-1])
            yield piece
            small, small_bytes = [], 0
    yield b"".join(small)
