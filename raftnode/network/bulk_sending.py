"""Encrypts and sends the large messages of a background lane in a worker thread."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import attrs

from raftnode.buffers import Chunk, skip_bytes
from raftnode.eventloop.polling import WRITABLE
from raftnode.eventloop.workers import Worker
from raftnode.network.links import BULK_BYTES_MIN, ThreadableLink

QUEUED_BYTES_MAX: Final = 32 << 20
"""The queue takes nothing more beyond this. It mostly refers to blocks that are in memory anyway."""


@attrs.define(eq=False)
class BulkSender:
    """Sends on a link like the link itself, but hands large writes to a worker, and all writes that follow them."""

    _link: ThreadableLink
    _worker: Worker
    _on_room: Callable[[], object]
    """Called by the loop when the queue has emptied after refusing data."""
    _on_broken: Callable[[], None]
    """Called by the loop when the worker couldn't send."""
    _taken_bytes: int = attrs.field(default=0, init=False)
    _sent_bytes: int = attrs.field(default=0, init=False)
    """Only the worker changes this counter, and only the loop changes the other one."""
    _is_broken: bool = attrs.field(default=False, init=False)
    is_full: bool = attrs.field(default=False, init=False)
    """Whether data is refused until ``on_room``."""

    @property
    def queued_bytes(self) -> int:
        """The size of the writes that the worker hasn't finished."""
        return self._taken_bytes - self._sent_bytes

    def send_parts(self, parts: Sequence[Chunk]) -> int:
        """Send or queue some of the parts, which must never change, and return their size. Raises OSError."""
        size_bytes = sum(map(len, parts))
        queued_bytes = self.queued_bytes
        if queued_bytes >= QUEUED_BYTES_MAX and not self.is_full:
            self.is_full = True
            self._worker.submit(partial(self._worker.call_soon, self._report_room))
        if self.is_full:
            return 0
        if not queued_bytes and (size_bytes < BULK_BYTES_MIN or not self._worker.start()):
            return self._link.send_parts(parts)
        self._taken_bytes += size_bytes
        self._worker.submit(partial(self._send_all, parts, size_bytes))
        return size_bytes

    def receive_into(self, room: memoryview) -> int | None:
        """Receive between two of the worker's steps, since OpenSSL's state isn't thread-safe."""
        return self._worker.step(self._link.receive_into, room)

    def stop(self) -> None:
        """Drop what is queued. Call this before closing the link."""
        self._worker.stop()
        self._link.shut_down()

    def _report_room(self) -> None:
        self.is_full = False
        self._on_room()

    def _send_all(self, parts: Sequence[Chunk], size_bytes: int) -> None:
        """Send the parts in the worker. After a failure they stay counted as queued, so nothing follows the gap."""
        if self._is_broken:
            return
        try:
            while parts:
                sent_bytes = self._worker.step(self._link.send_parts, parts)
                parts = skip_bytes(parts, sent_bytes)
                if parts:
                    self._link.block_until(WRITABLE)
        except OSError:
            self._is_broken = True
            self._worker.call_soon(self._on_broken)
        else:
            self._sent_bytes += size_bytes
