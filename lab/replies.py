"""Replies of the line protocol, as the clients of the simulator and of the torture program receive them.

This shares no code with :mod:`fileserver.client`, because that could hide bugs.
"""

from __future__ import annotations

from typing import Final

import attrs

_SIZE_AT: Final = {
    b"CONTENTS": 1,
    b"LIST": 0,
    b"LOG": 0,
    b"FILE": 1,
    b"ENTRY": 2,
    b"EVENT": 2,
    b"STATUS": 0,
    b"INFO": 0,
    b"DIR": 0,
    b"BUCKET": 0,
    b"PARTS": 0,
    b"VERSIONS": 0,
    b"VALUE": 2,
    b"VA": 0,
}
"""Which field is the size of the content that follows the line. The last two are memcached's."""


class BadReply(Exception):
    """A reply that isn't valid, or doesn't fit the request: a bug of the server."""


@attrs.frozen(slots=True)
class Reply:
    """A reply, or an event."""

    line: bytes
    """Without its end."""
    content: bytes = b""

    @property
    def word(self) -> bytes:
        """The first word."""
        return self.line.partition(b" ")[0]

    @property
    def fields(self) -> list[bytes]:
        """The other words."""
        return self.line.split(b" ")[1:]


class ReplyBuffer:
    """Splits received data into replies."""

    def __init__(self) -> None:
        self._received = bytearray()

    def feed(self, data: bytes) -> None:
        """Add received data."""
        self._received += data

    def next(self) -> Reply | None:
        """Return the next reply; None if it isn't complete.

        Raises:
            BadReply: a size isn't a number, or a content has the wrong size.
        """
        received = self._received
        line_end = received.find(b"\r\n")
        if line_end < 0:
            return None
        reply = Reply(bytes(received[:line_end]))
        begin = line_end + 2
        size_at = _SIZE_AT.get(reply.word)
        if size_at is None:
            del received[:begin]
            return reply
        fields = reply.fields
        if len(fields) <= size_at or not fields[size_at].isdigit():
            raise BadReply(repr(reply.line))
        end = begin + int(fields[size_at])
        if len(received) < end + 2:
            return None
        if received[end : end + 2] != b"\r\n":
            raise BadReply(f"no line end after the content of {reply.line!r}")
        content = bytes(received[begin:end])
        del received[: end + 2]
        return Reply(reply.line, content)
