"""Splits messages into frames for a byte stream, and reassembles them, without I/O.

A frame is a header of six bytes (size of the piece, channel, whether more pieces follow) and a piece of at most
``FRAME_BYTES_MAX`` bytes. A larger message is sent as several frames on the same channel.

There are two channels, so that a heartbeat (``URGENT``) can overtake the rest of a message of many megabytes
(``BULK``). Messages on one channel arrive in order.

:class:`FrameDecoder` accepts data in chunks of any size. It checks a size before it reserves memory for it. After the
first invalid frame it raises :exc:`BadFrame` for the rest of the stream.
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from typing import Final

import attrs

from raftnode.buffers import Chunk

FRAME_BYTES_MAX = 1024 * 1024
"""Largest piece: big enough for nearly every message, and small enough not to delay urgent ones."""
MESSAGE_BYTES_MAX = 128 * 1024 * 1024
"""Default limit for the size of a message."""

_HEAD = Struct(">IBB")
HEAD_BYTES = _HEAD.size
ROOM_BYTES_MIN = 32 * 1024
"""A decoder always has room for this many more bytes: more than a TLS record, which is decrypted as a whole."""
VIEW_BYTES_MIN = 16 * 1024
"""Messages of at least this size are returned as views of the decoder's buffer. Smaller ones are cheaper to copy."""
_BUFFER_BYTES_MIN = 2 * ROOM_BYTES_MIN
_BUFFER_BYTES_MAX = 2 * (HEAD_BYTES + FRAME_BYTES_MAX)
"""Room for two frames of the largest size."""
_pack_head = _HEAD.pack
_unpack_head = _HEAD.unpack_from


class Channel(IntEnum):
    """The two streams of messages within a connection."""

    BULK = 0
    URGENT = 1


_LAST_CHANNEL = int(max(Channel))
# Attribute access on an enum class is slow in Python 3.11, and every message needs one of these.
BULK: Final = Channel.BULK
URGENT: Final = Channel.URGENT


class BadFrame(ValueError):
    """The peer sent an invalid frame, or a message over the limit."""


def frame_head(size_bytes: int, channel: Channel, *, more: bool) -> bytes:
    """Return the header for a piece; ``more`` says that further pieces of the same message follow."""
    return _pack_head(size_bytes, channel, more)


def frame(message: bytes, channel: Channel = Channel.BULK) -> bytes:
    """Return the single frame for a message of at most ``FRAME_BYTES_MAX`` bytes."""
    return _pack_head(len(message), channel, 0) + message


@attrs.define(eq=False)
class FrameDecoder:
    """Reassembles messages from a stream.

    The caller receives data into the decoder's buffer (:meth:`room`), and then calls :meth:`received`. Large messages
    are returned as views of that buffer, without copying.

    Invariant: between two calls the decoder keeps less than one frame and, for each channel, less than
    ``message_bytes_max`` bytes of an unfinished message.
    """

    message_bytes_max: int = MESSAGE_BYTES_MAX
    _view: memoryview = attrs.field(factory=lambda: memoryview(bytearray(_BUFFER_BYTES_MIN)), init=False)
    _start: int = attrs.field(default=0, init=False)
    """Where the next frame begins in the buffer."""
    _end: int = attrs.field(default=0, init=False)
    _unfinished: dict[int, list[bytes]] = attrs.field(factory=lambda: {BULK: [], URGENT: []}, init=False)
    """The complete pieces of each channel's unfinished message."""
    _unfinished_bytes: dict[int, int] = attrs.field(factory=lambda: {BULK: 0, URGENT: 0}, init=False)
    _broken: str | None = attrs.field(default=None, init=False)

    @property
    def is_between_messages(self) -> bool:
        """Whether no part of another message has arrived."""
        return self._start == self._end and not any(self._unfinished.values())

    def room(self) -> memoryview:
        """Return at least ``ROOM_BYTES_MIN`` bytes to receive into. Earlier messages that are views become invalid."""
        if self._start == self._end:
            self._start = self._end = 0
        elif len(self._view) - self._end < ROOM_BYTES_MIN:
            rest = self._view[self._start : self._end]
            if len(self._view) < _BUFFER_BYTES_MAX:
                self._view = memoryview(bytearray(_BUFFER_BYTES_MAX))
            self._view[: len(rest)] = rest
            self._start = 0
            self._end = len(rest)
        return self._view[self._end :]

    def received(self, size_bytes: int) -> list[Chunk]:
        """Return the messages completed by ``size_bytes`` new bytes in the buffer. Views are valid until ``room``.

        Raises:
            BadFrame: the stream contains an invalid frame.
        """
        if self._broken is not None:
            raise BadFrame(self._broken)
        end = self._end = self._end + size_bytes
        view = self._view
        messages: list[Chunk] = []
        while end - self._start >= HEAD_BYTES:
            piece_bytes, channel, more = _unpack_head(view, self._start)
            if (
                more
                or channel > _LAST_CHANNEL
                or piece_bytes > self.message_bytes_max
                or piece_bytes > FRAME_BYTES_MAX
                or self._unfinished[channel]
            ):
                self._check_head(piece_bytes, channel, more)
            begin = self._start + HEAD_BYTES
            if begin + piece_bytes > end:
                break
            self._start = begin + piece_bytes
            piece = view[begin : self._start]
            if more:
                self._unfinished[channel].append(bytes(piece))
                self._unfinished_bytes[channel] += piece_bytes
            elif self._unfinished[channel]:
                messages.append(b"".join((*self._unfinished[channel], piece)))
                self._unfinished[channel].clear()
                self._unfinished_bytes[channel] = 0
            else:
                messages.append(piece if piece_bytes >= VIEW_BYTES_MIN else bytes(piece))
        return messages

    def _check_head(self, size_bytes: int, channel: int, more: int) -> None:
        if channel not in self._unfinished or more > 1:
            raise self._break(f"unknown channel or flag: {channel}, {more}")
        if size_bytes > FRAME_BYTES_MAX:
            raise self._break(f"a frame of {size_bytes} bytes, the limit is {FRAME_BYTES_MAX}")
        if more and not size_bytes:
            raise self._break("an empty piece with more to follow")
        total_bytes = self._unfinished_bytes[channel] + size_bytes
        if total_bytes > self.message_bytes_max:
            raise self._break(f"a message of at least {total_bytes} bytes, the limit is {self.message_bytes_max}")

    def _break(self, why: str) -> BadFrame:
        """Return the exception to raise now and for the rest of the stream."""
        self._broken = why
        return BadFrame(why)
