"""One outgoing connection, and the messages that wait for it."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import attrs
import trio

from raftnode.buffers import Chunk, skip_bytes
from raftnode.eventloop.workers import Worker, Workers
from raftnode.network.bulk_sending import BulkSender
from raftnode.network.frames import BULK, FRAME_BYTES_MAX, URGENT, frame_head
from raftnode.network.links import Link, Poller, ThreadableLink
from raftnode.network.outbox import LARGE_BYTES_MIN, URGENT_BYTES_MAX, Outbox

_PUMP_BYTES_MAX = 1024 * 1024
"""Most bytes to send to one peer before other tasks get a turn: less than a millisecond's worth."""


@attrs.define(eq=False)
class LinkSender:
    """Sends messages without waiting, and queues those that the network has no room for."""

    outbox: Outbox
    _message_bytes_max: int
    keeps_messages: bool = False
    """Whether to queue messages while there is no connection."""
    _workers: Workers | None = None
    """If set, large messages are sent by a thread."""
    _bulk: BulkSender | None = attrs.field(default=None, init=False)
    link: Link | None = attrs.field(default=None, init=False)
    work: trio.lowlevel.ParkingLot = attrs.field(factory=trio.lowlevel.ParkingLot, init=False)
    """Wakes the connection's task, which waits for messages to send or for the time to dial."""
    offered_bytes: int = attrs.field(default=0, init=False)
    """The total size of the messages passed to `send`."""
    _poller: Poller | None = attrs.field(default=None, init=False)  # Watches the link.
    _room: trio.lowlevel.ParkingLot = attrs.field(factory=trio.lowlevel.ParkingLot, init=False)
    """Wakes tasks that wait for room in the outbox."""

    @property
    def queued_bytes(self) -> int:
        """How much waits for the network, in the outbox or in the worker's queue."""
        worker_bytes = 0 if self._bulk is None else self._bulk.queued_bytes
        return self.outbox.queued_bytes + worker_bytes

    def send(self, message: bytes, *, urgent: bool) -> bool:
        """Send a message now, or queue it. See :meth:`raftnode.network.transport.Transport.send`."""
        size_bytes = len(message)
        self.offered_bytes += size_bytes
        link = self.link
        is_one_frame = size_bytes <= FRAME_BYTES_MAX and size_bytes <= self._message_bytes_max
        if link is not None and is_one_frame and self.outbox.is_empty:
            channel = URGENT if urgent and size_bytes <= URGENT_BYTES_MAX else BULK
            head = frame_head(size_bytes, channel, more=False)
            if size_bytes < LARGE_BYTES_MIN and self._bulk is None:
                self._send_now(link, head + message)
            else:
                self._send_parts_now(link, (head, message))
            return True
        return self._queue(message, urgent=urgent)

    def send_parts(self, parts: Sequence[bytes]) -> bool:
        """Send an ordinary message like `send`, and join its parts only if it has to wait in the outbox."""
        size_bytes = sum(map(len, parts))
        is_one_frame = size_bytes <= min(FRAME_BYTES_MAX, self._message_bytes_max)
        if self.link is None or not is_one_frame or not self.outbox.is_empty:
            return self.send(b"".join(parts), urgent=False)
        self.offered_bytes += size_bytes
        self._send_parts_now(self.link, (frame_head(size_bytes, BULK, more=False), *parts))
        return True

    def send_in_background(self, message: bytes) -> bool:
        """Send a message when no other is waiting. Return False if it was dropped."""
        if self.outbox.is_empty or self.link is None:
            return self.send(message, urgent=False)
        return self.outbox.put_background(message)

    def _send_now(self, link: Link, data: bytes) -> None:
        """Send a frame directly, and put the rest that the network has no room for into the empty outbox."""
        try:
            sent_bytes = link.send(data)
        except OSError:
            self.lose(link)
            return
        if sent_bytes < len(data):
            self.outbox.put_unsent(memoryview(data)[sent_bytes:])
            self.work.unpark_all()

    def _send_parts_now(self, link: Link, parts: Sequence[Chunk]) -> None:
        """Send a frame in several parts directly, and put the unsent rest into the empty outbox."""
        try:
            sent_bytes = (self._bulk or link).send_parts(parts)
        except OSError:
            self.lose(link)
            return
        if sent_bytes < sum(map(len, parts)):
            self.outbox.put_unsent(*skip_bytes(parts, sent_bytes))
            self.work.unpark_all()

    def _queue(self, message: bytes, *, urgent: bool) -> bool:
        if len(message) > self._message_bytes_max:
            raise ValueError(f"a message of {len(message)} bytes, the limit is {self._message_bytes_max}")
        link = self.link
        if link is None:
            return self.keeps_messages and self.outbox.put(message, urgent=urgent)
        was_empty = self.outbox.is_empty
        is_queued = self.outbox.put(message, urgent=urgent)
        if was_empty:
            self._pump(link)
            self.work.unpark_all()
        return is_queued

    def _pump(self, link: Link) -> bool:
        """Send from the outbox; return False if the network has no more room, or the connection is broken."""
        outbox = self.outbox
        budget_bytes = _PUMP_BYTES_MAX
        has_room = True
        while has_room and budget_bytes > 0:
            chunk = outbox.peek()
            if not chunk:
                break
            try:
                sent_bytes = (self._bulk or link).send_parts(chunk)
            except OSError:
                self.lose(link)
                return False
            has_room = sent_bytes == sum(map(len, chunk))
            outbox.advance(sent_bytes)
            budget_bytes -= sent_bytes
        if self._room:
            self._room.unpark_all()
        return has_room

    async def wait_for_room(self, size_bytes: int) -> None:
        """Wait until a message of this size can be queued, or the peer isn't connected."""
        while self.link is not None and not self.outbox.has_room(size_bytes):
            await self._room.park()
        await trio.lowlevel.checkpoint()

    def connected(self, link: Link, poller: Poller) -> None:
        """Send on this connection from now on. Close it and raise OSError if the poller can't watch it."""
        try:
            poller.add(link, partial(self._check_for_end, link))
        except OSError:
            link.close()
            raise
        if self.keeps_messages:
            self.outbox.restart()
        else:
            self.outbox.clear()
        self.link = link
        self._poller = poller
        if self._workers is not None and isinstance(link, ThreadableLink):
            link.expect_bulk()
            self._bulk = BulkSender(link, Worker(self._workers), self.work.unpark_all, partial(self.lose, link))

    async def send_queued(self, link: Link) -> None:
        """Send what is queued until the connection is lost."""
        try:
            while self.link is link:
                if self.outbox.is_empty:
                    await self.work.park()
                elif self._pump(link):
                    await trio.lowlevel.checkpoint()
                elif self._bulk is not None and self._bulk.is_full:
                    await self.work.park()
                elif self.link is link:
                    await link.wait_writable()
        except (trio.ClosedResourceError, OSError):
            pass  # `lose` closed the link while this task waited, or the system can't watch it.
        finally:
            self.lose(link)

    def lose(self, link: Link) -> None:
        """Close an outgoing connection. Its task reports that when it wakes up."""
        if self.link is link:
            assert self._poller is not None, "it has watched the link"
            self._poller.remove(link)
            if self._bulk is not None:
                self._bulk.stop()
                self._bulk = None
            link.close()
            self.link = None
            self.work.unpark_all()
            self._room.unpark_all()

    def _check_for_end(self, link: Link) -> None:
        """Look for the end of an outgoing connection, on which the peer sends nothing after the handshake."""
        if self.link is not link:
            return  # Closed after the poller reported it.
        try:
            is_lost = (self._bulk or link).receive_into(memoryview(bytearray(1))) is not None
        except OSError:
            is_lost = True
        if is_lost:
            self.lose(link)
