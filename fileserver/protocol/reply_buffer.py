"""What a server has sent and the client's parser has yet to read."""

from __future__ import annotations

import re
from collections import deque
from typing import Final

from fileserver.model.content.contents import PIECE_BYTES

LINE_BYTES_MAX: Final = 100_000
"""The longest line of a reply. Some have a file's attributes."""
_SHOWN_BYTES_MAX: Final = 80


class MalformedReplyError(ValueError):
    """The bytes aren't a reply of the line protocol."""

    def __init__(self, why: str, line: bytes | None = None) -> None:
        super().__init__(why)
        self.line: Final = line
        """The line that isn't valid where it is, if that is the cause."""


class NewerDumpError(MalformedReplyError):
    """A dump has a field that this release doesn't know. The text names the release that does."""


def malformed(line: bytes) -> MalformedReplyError:
    """Return the exception for a line that isn't valid where it is."""
    return MalformedReplyError(f"unexpected line in a reply: {_shown(line)}", line)


def _shown(data: bytes) -> str:
    return repr(data[:_SHOWN_BYTES_MAX].decode("utf-8", "replace"))


class ReplyBuffer:
    """Keeps chunks as they are until a line or content spans several, so that large content is rarely copied."""

    def __init__(self) -> None:
        self.in_reply = False
        """Set by the parser while it has read only a part of a reply."""
        self.collects = False
        """Whether the parser waits for all of a large content, instead of streaming it."""
        self.unread_bytes = 0
        self._data = b""
        self._position = 0  # Everything in _data before it has been read.
        self._later: Final[deque[bytes]] = deque()  # The chunks after _data.

    def feed(self, data: bytes) -> None:
        """Take more bytes."""
        if not self.unread_bytes:
            self._data = data
            self._position = 0
        elif data:
            self._later.append(data)
        self.unread_bytes += len(data)

    def line(self) -> bytes | None:
        """Read a line and return it without its end; None if it is incomplete. Raises MalformedReplyError."""
        while (end := self._data.find(b"\n", self._position, self._position + LINE_BYTES_MAX)) < 0:
            if len(self._data) - self._position >= LINE_BYTES_MAX:
                raise MalformedReplyError(f"the line of a reply is longer than {LINE_BYTES_MAX} bytes")
            if not self._later:
                return None
            self._data = self._data[self._position :] + self._later.popleft()
            self._position = 0
        line = self._data[self._position : end].removesuffix(b"\r")
        self.unread_bytes -= end + 1 - self._position
        self._position = end + 1
        if not line:
            raise malformed(line)
        return line

    def record(self, line: re.Pattern[bytes]) -> tuple[tuple[bytes, ...], bytes] | None:
        """Read a line and small content in one step, and return the line's groups and the content.

        The second group is the size. Read nothing and return None unless the present chunk has all of it.
        """
        data = self._data
        if match := line.match(data, self._position):
            groups = match.groups(b"")
            start = match.end()
            end = start + int(groups[1])
            if data[end : end + 2] == b"\r\n" and end - start <= PIECE_BYTES:
                self.unread_bytes -= end + 2 - self._position
                self._position = end + 2
                return groups, data[start:end]
        return None

    def piece(self, bytes_max: int) -> bytes:
        """Read up to this many bytes, or to the end of a chunk."""
        if self._position == len(self._data) and self._later:
            self._data = self._later.popleft()
            self._position = 0
        piece = self._data[self._position : self._position + bytes_max]
        self._position += len(piece)
        self.unread_bytes -= len(piece)
        return piece

    def content(self, size_bytes: int) -> bytes | None:
        """Read this many bytes and the CRLF after them; None if more has to arrive. Raises MalformedReplyError."""
        if self.unread_bytes < size_bytes + 2:
            return None
        end = self._position + size_bytes
        if self._data[end : end + 2] == b"\r\n":
            content = self._data[self._position : end]
            self._position = end + 2
            self.unread_bytes -= size_bytes + 2
            return content
        content = self._exactly(size_bytes)
        if (line_end := self._exactly(2)) != b"\r\n":
            raise MalformedReplyError(f"expected CRLF after the content, got {_shown(line_end)}")
        return content

    def _exactly(self, size_bytes: int) -> bytes:
        pieces = []
        while size_bytes:
            pieces.append(self.piece(size_bytes))
            size_bytes -= len(pieces[-1])
        return b"".join(pieces)
