"""What a client has sent and its parser has yet to read: lines, and contents of a known size, each with a line end."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Final

from fileserver.model.content.contents import PIECE_BYTES, Content, content_of

_CRLF: Final = b"\r\n"


class InputBuffer(ABC):
    """The base of the parsers. It holds no more memory than has arrived, whatever size a request announces."""

    def __init__(self) -> None:
        self._data = b""
        self._position = 0  # Everything in _data before it has been parsed.
        # Parsers set these three when content begins.
        self._content_bytes = 0  # The size of the content.
        self._missing_bytes = 0  # How much of the content has not been parsed yet.
        self._is_discarding = False  # Whether the content belongs to a request that isn't executed.
        self._pieces: list[bytes] = []  # The rest of the content; each piece but the last has PIECE_BYTES.
        self._sink: Callable[[bytes], None] | None = None  # Gets the content instead.
        self._last_byte = b""  # The last byte of the content so far.
        self._stopped = False

    # What each parser defines

    @property
    @abstractmethod
    def in_request(self) -> bool:
        """Whether a request has begun to arrive and is not complete."""

    @property
    @abstractmethod
    def why_incomplete(self) -> str:
        """What is wrong with that request if nothing follows."""

    @abstractmethod
    def announced(self) -> tuple[Any, int] | None:
        """Return the request whose large content is arriving, and the content's size; None if it can't be diverted."""

    @abstractmethod
    def next_requests(self, count_max: int) -> list[Any]:
        """Return the next complete requests."""

    # What they share

    @property
    def unparsed_bytes(self) -> int:
        """Size of what has been fed and not yet parsed."""
        return len(self._data) - self._position

    @property
    def held_bytes(self) -> int:
        """How much input is in memory."""
        return len(self._data) + PIECE_BYTES * len(self._pieces)

    @property
    def large_content_bytes(self) -> int | None:
        """How much is held of the content that is being read; None if it is small, discarded or diverted."""
        if self._is_discarding or self._sink is not None or self._content_bytes <= PIECE_BYTES:
            return None
        return PIECE_BYTES * len(self._pieces) + self.unparsed_bytes

    @property
    def needs_all_permissions(self) -> bool:
        """Whether the content that is being read takes so long to parse that only an admin of all files may send it."""
        return False

    @property
    def discards_large_content(self) -> bool:
        """Whether large content is arriving for a request that has been refused."""
        return self._is_discarding and self._content_bytes > PIECE_BYTES

    def feed(self, data: bytes) -> None:
        """Take more bytes."""
        if self._sink is not None and self._missing_bytes:
            content = data[: self._missing_bytes]
            data = data[self._missing_bytes :]
            self._missing_bytes -= len(content)
            self._last_byte = content[-1:] or self._last_byte
            self._sink(content)
        if not self._stopped:
            self._data += data

    def divert(self, sink: Callable[[bytes], None]) -> None:
        """Pass the large content that is being read to ``sink``, as it arrives. Its request will have empty content."""
        pieces = self._pieces
        self._pieces = []
        self._sink = sink
        data = self._data[self._position :]
        self._data = b""
        self._position = 0
        for piece in pieces:
            sink(piece)
        self.feed(data)

    def close(self) -> None:
        """Drop everything that has been fed, and ignore what follows."""
        self._stopped = True
        self._data = b""
        self._position = 0
        self._pieces = []
        self._content_bytes = 0
        self._sink = None

    def _line_end_after_content(self) -> bytes | None:
        """Read the content piece by piece, so that no step copies much.

        Return the line end after it, which isn't read yet; empty if something else follows; None if more has to arrive.
        """
        while self._missing_bytes:
            size_bytes = min(self._missing_bytes, PIECE_BYTES)
            if self._is_discarding:
                size_bytes = min(size_bytes, self.unparsed_bytes)
            if self.unparsed_bytes < size_bytes or not size_bytes:
                return None
            start = self._position
            self._position += size_bytes
            self._missing_bytes -= size_bytes
            if not self._is_discarding:
                self._pieces.append(self._data[start : self._position])
                self._last_byte = self._pieces[-1][-1:]
        line_end = self._data[self._position : self._position + 2]
        if line_end == _CRLF:
            return line_end
        if line_end in (b"", b"\r"):
            return None
        return b"\n" if line_end.startswith(b"\n") else b""

    def _take_content(self, line_end: bytes) -> Content:
        """Return the content that has been read, and go on after its line end."""
        self._position += len(line_end)
        self._content_bytes = 0
        self._is_discarding = False
        self._sink = None
        self._last_byte = b""
        pieces = self._pieces
        self._pieces = []
        return content_of(pieces)
