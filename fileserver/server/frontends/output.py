"""The replies that a client has yet to read.

The output of a connection is *open* until it has the last reply, and *closed* from then on: it is still sent, but
nothing more is added. It is *lost* once the client has disconnected, and then it is both closed and empty.

Replies with content that is on disk wait in a backlog, and so does everything behind them, to keep the order. Content
is loaded only a little ahead of what the client has read, so a reply of any size takes little memory. What
the socket doesn't take counts against the server's budget (:mod:`fileserver.server.service.reply_budget`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence, Sized
from functools import partial
from itertools import islice
from typing import Final, Protocol, TypeAlias, TypeVar

from fileserver.model.content.blobs import BLOCK_BYTES, Extent
from fileserver.model.content.contents import Piece
from fileserver.server.service.backend import Load
from fileserver.server.service.caller import Caller
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX, Holder, ReplyBudget
from fileserver.server.service.scheduler import SENT_BYTES_PER_COST

SEND_BYTES: Final = 256 * 1024
"""Roughly how much to offer a socket at once."""
_COPIED_BYTES_MAX: Final = 2 * OUTPUT_BYTES_MAX
"""Longer output is content that the store has in memory anyway, or a listing, whose size is known."""
_SEND_BUFFERS: Final = 512  # Linux takes at most 1024.

Buffer: TypeAlias = bytes | memoryview
Reply: TypeAlias = bytes | Sequence[Piece]
"""A long reply comes in pieces, so that large content is never copied."""
_SizedT = TypeVar("_SizedT", bound=Sized)


class Writer(Caller, Holder, Protocol):
    """The conversation that writes the output. It is resumed when the client has read enough."""

    def end_unreadable(self, *, is_between_replies: bool) -> None:
        """Close the output, since content can't be loaded. The backlog has been dropped."""


class _Head(bytes):
    """The beginning of a reply. It waits for the first content, so that an error can still take its place."""

    __slots__ = ()


def as_whole(reply: Reply) -> Reply:
    """Mark pieces as a whole reply, as opposed to a chunk in the middle of one."""
    if len(reply) > 1 and isinstance(reply[0], bytes) and isinstance(reply[1], Extent):
        return [_Head(reply[0]), *reply[1:]]
    return reply


class Output:
    """The conversation calls `add`. The owner of the socket sends the `buffers`, and then calls `sent`."""

    def __init__(self, writer: Writer, load: Load, budget: ReplyBudget, notify: Callable[[], None]) -> None:
        """``notify`` tells the owner that there are buffers again."""
        self._writer = writer
        self._load: Final = load
        self._budget: Final = budget
        self._notify: Final = notify
        self.buffers: Final[deque[Buffer]] = deque()
        self._backlog: Final[deque[Piece]] = deque()
        self._backlog_bytes = self._unloaded_bytes = 0
        self._listing_bytes = self._input_bytes = 0
        self._is_counted = self._is_loading = self._awaits_room = False
        self.unsent_bytes = 0
        """The size of the buffers and the backlog together."""
        self.is_closed = False
        self.is_lost = False

    def add(self, reply: Reply) -> None:
        """Add a reply or a chunk of one, unless the output is closed."""
        if not reply or self.is_closed:
            return
        if not self.buffers:
            self._notify()
        if isinstance(reply, bytes) and not self._backlog:
            self.buffers.append(reply)
            size = len(reply)
            self.unsent_bytes += size
        else:
            size = self._add_pieces((reply,) if isinstance(reply, bytes) else reply)
        if size >= SENT_BYTES_PER_COST:
            self._writer.account.cost += size // SENT_BYTES_PER_COST
        if self._is_counted:
            self._count()

    def _add_pieces(self, pieces: Sequence[Piece]) -> int:
        size = sum(map(len, pieces))
        self.unsent_bytes += size
        if not self._backlog and Extent not in map(type, pieces):
            # A search leaves an empty piece for each page without a match. If only those were offered to the socket,
            # it would take nothing, for ever.
            self.buffers.extend(filter(None, pieces))  # type: ignore[arg-type]  # all are bytes
            return size
        self._backlog.extend(filter(None, pieces))
        self._backlog_bytes += size
        self._unloaded_bytes += sum([len(piece) for piece in pieces if type(piece) is Extent])
        self._refill()
        return size

    def next_buffers(self) -> Collection[Buffer]:
        """Return the buffers to send next: about `SEND_BYTES`, and at least one if there is any."""
        if self.unsent_bytes <= SEND_BYTES and len(self.buffers) <= _SEND_BUFFERS:
            return self.buffers
        return take_chunk(islice(self.buffers, _SEND_BUFFERS))

    def sent(self, size: int) -> None:
        """Remove ``size`` bytes from the start of the buffers."""
        self.unsent_bytes -= size
        if self._awaits_room and self.unsent_bytes <= self._budget.room_bytes:
            self._awaits_room = False
            self._input_bytes = 0
            self._writer.resume()
        buffers = self.buffers
        if not self.unsent_bytes:
            buffers.clear()
            if self._is_counted:
                self._count()
            return
        if size:
            self.note_progress()
        while size > 0:
            buffer = buffers.popleft()
            if len(buffer) > size:
                buffers.appendleft(memoryview(buffer)[size:])
            size -= len(buffer)
        if self._backlog:
            self._refill()
        self._count()

    def lose(self) -> None:
        """Drop everything, and ignore what is being loaded."""
        self._drop_backlog()
        self.buffers.clear()
        self.unsent_bytes = 0
        self._awaits_room = False
        self._is_counted = False
        if not self.is_lost:
            self._budget.hold(self._writer, 0)
            del self._writer  # A cycle that is frozen (:mod:`fileserver.host.process.collector`) would never be freed.
        self.is_lost = self.is_closed = True

    # The budget

    def wait_for_room(self, input_bytes: int) -> None:
        """Resume the writer when the client has read enough. Until then its further requests take this much memory."""
        self._awaits_room = True
        self._input_bytes = input_bytes
        self._count()

    def hold_listing(self, size_bytes: int) -> bool:
        """Count a listing that is being collected or read. Return False, and count none, if memory is short."""
        self._listing_bytes = size_bytes
        if self.is_lost:
            return False
        self._count()
        self.note_progress()
        if size_bytes > OUTPUT_BYTES_MAX and self._budget.is_exhausted:  # Shorter ones help to find what to delete.
            self.hold_listing(0)  # At once, so that the other listings can finish.
            return False
        return True

    def note_progress(self) -> None:
        """Tell the budget that the client reads."""
        self._budget.reading.add(self._writer)

    def _count(self) -> None:
        copied_bytes = min(self.unsent_bytes - self._unloaded_bytes, _COPIED_BYTES_MAX)
        size_bytes = max(copied_bytes, self._listing_bytes) + self._input_bytes
        self._is_counted = size_bytes > 0
        self._budget.hold(self._writer, size_bytes)

    # The backlog

    def _refill(self) -> None:
        """Move what the client is about to need from the backlog to the buffers, and begin to load what follows."""
        backlog = self._backlog
        was_empty = not self.buffers
        while backlog and not self._is_loading and self.unsent_bytes - self._backlog_bytes < self._budget.room_bytes:
            first = backlog[0]
            place = 1 if type(first) is _Head else 0
            extent = backlog[place]
            if isinstance(extent, Extent):
                self._expand(place, extent)
            else:
                assert isinstance(first, bytes), "it is a head, or the piece that was just looked at"
                self.buffers.append(first)
                backlog.popleft()
                self._backlog_bytes -= len(first)
        if was_empty and self.buffers:
            self._notify()

    def _expand(self, place: int, extent: Extent) -> None:
        """Replace the beginning of an extent by its bytes, now or later."""
        blocks = max(self._budget.room_bytes // BLOCK_BYTES, 1)
        beginning = extent[: blocks * BLOCK_BYTES - extent.start % BLOCK_BYTES]
        if loaded := beginning.from_memory():
            self._replace(place, loaded)
        else:
            self._is_loading = True
            self._load(beginning, partial(self._loaded, place))

    def _replace(self, place: int, loaded: list[bytes]) -> None:
        backlog = self._backlog
        *head, extent = [backlog.popleft() for _ in range(place + 1)]
        size = sum(map(len, loaded))
        self._unloaded_bytes -= size
        if rest := extent[size:]:
            backlog.appendleft(rest)
        backlog.extendleft(reversed([*head, *loaded]))

    def _loaded(self, place: int, loaded: list[bytes] | None) -> None:
        self._is_loading = False
        if self.is_lost:
            return
        if loaded is None:
            self._drop_backlog()
            self.is_closed = False  # If there was a last reply, it has been dropped with the backlog.
            self._writer.end_unreadable(is_between_replies=place > 0)
        else:
            self._replace(place, loaded)
            self._refill()

    def _drop_backlog(self) -> None:
        self._backlog.clear()
        self.unsent_bytes -= self._backlog_bytes
        self._backlog_bytes = self._unloaded_bytes = 0


def take_chunk(pieces: Iterator[_SizedT]) -> list[_SizedT]:
    """Take pieces until they add up to `SEND_BYTES`, or none are left."""
    chunk = []
    size = 0
    for piece in pieces:
        chunk.append(piece)
        size += len(piece)
        if size >= SEND_BYTES:
            break
    return chunk
