"""A blocking connection of the line protocol. Unlike Quintet's client, it never retries, so it hides no outcome."""

from __future__ import annotations

import socket
from typing import Final, Self

from lab.replies import Reply, ReplyBuffer
from tests.stage5_evidence.power_cuts.failures import PATIENCE_SECONDS, Violation

_TEMPORARY_ERRORS: Final = (b"ERR_INTERNAL", b"ERR_REDIRECT")


class ServerBusy(ConnectionError):
    """The server is running, but refuses requests for now, as it does until a restore is complete."""


def request(line: str, content: bytes | None = None) -> bytes:
    """Encode a request. The size of its content is appended to the line."""
    if content is None:
        return b"%b\r\n" % line.encode()
    return b"%b %d\r\n%b\r\n" % (line.encode(), len(content), content)


class Connection:
    """A connection to a server. Its methods raise OSError if the server is gone or can't serve at the moment."""

    def __init__(self, port: int, timeout_seconds: float = PATIENCE_SECONDS) -> None:
        self._socket: Final = socket.create_connection(("127.0.0.1", port), timeout_seconds)
        self._replies: Final = ReplyBuffer()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def send(self, requests: bytes) -> None:
        """Send encoded requests."""
        self._socket.sendall(requests)

    def receive(self) -> Reply:
        """Return the next reply."""
        while (reply := self._replies.next()) is None:
            data = self._socket.recv(1 << 20)
            if not data:
                raise ConnectionError("the server has closed the connection")
            self._replies.feed(data)
        if reply.word == b"ERR_BUSY":
            raise ServerBusy(reply.line.decode())
        if reply.word in _TEMPORARY_ERRORS:
            raise ConnectionError(reply.line.decode())
        return reply

    def receive_success(self) -> int:
        """Return the number at the end of the next reply, or 0. Raises Violation if the reply is an error."""
        reply = self.receive()
        if reply.word.startswith(b"ERR"):
            raise Violation(f"a request that should succeed gets {reply.line.decode()}")
        return int(reply.fields[-1]) if reply.fields else 0

    def execute(self, line: str, content: bytes | None = None) -> int:
        """Send a request that must succeed, and return the number in its reply."""
        self.send(request(line, content))
        return self.receive_success()

    def read_version(self, name: str, version: int) -> bytes | None:
        """Return an earlier version of a file, or None if it is gone."""
        self.send(request(f"read {name} {version}"))
        reply = self.receive()
        return reply.content if reply.word == b"CONTENTS" else None

    def dump(self) -> dict[str, bytes]:
        """Return all files."""
        self.execute("dump")
        files = {}
        while (reply := self.receive()).word == b"FILE":
            _version, _size, _seconds_left, name, *_ = reply.fields
            files[name.decode()] = reply.content
        if reply.line != b"END":
            raise Violation(f"a dump ends with {reply.line.decode()}")
        return files
