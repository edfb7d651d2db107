"""Receives and decrypts in a worker thread while a background lane carries large messages.

The worker and the loop take turns with the lane's decoder: one fills its buffer, and the other delivers the messages.
So no queue forms, and TCP slows down a sender that is faster than the loop.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import attrs

from raftnode.buffers import Chunk
from raftnode.eventloop.polling import READABLE
from raftnode.eventloop.workers import Worker
from raftnode.network.frames import BadFrame, FrameDecoder
from raftnode.network.links import BULK_BYTES_MIN, ThreadableLink

_REPORT_SECONDS: Final = 0.02
"""The loop learns of a partial message after this long. Otherwise a slow link would look like a dead one."""
SMALL_BATCHES_MAX: Final = 4
"""The loop takes the lane back after this many batches without a large message. One may just be the end of a file."""


class Batch(NamedTuple):
    """What the worker has received in one turn."""

    size_bytes: int
    """0 if the connection has ended."""
    messages: list[Chunk]
    bad_frame: str = ""
    """Why it has ended, if the peer is to blame."""


@attrs.define(eq=False)
class BulkReceiver:
    """Decides which thread reads a link, and reads it on the worker's turns."""

    _link: ThreadableLink
    _worker: Worker
    _decoder: FrameDecoder
    _small_batches: int = attrs.field(default=SMALL_BATCHES_MAX, init=False)

    def takes_next(self, delivered: list[Chunk]) -> bool:
        """Note the latest messages, and return whether the worker should receive the next ones."""
        if max(map(len, delivered), default=0) >= BULK_BYTES_MIN:
            self._small_batches = 0
        elif delivered:
            self._small_batches += 1
        return self._small_batches < SMALL_BATCHES_MAX and self._worker.start()

    def receive(self, done: Callable[[Batch], None]) -> None:
        """Leave the link and the decoder to the worker, until the loop calls ``done``."""
        self._worker.submit(partial(self._report_batch, done))

    def stop(self) -> None:
        """Stop receiving. Call this before closing the link."""
        self._worker.stop()
        self._link.shut_down()

    def _report_batch(self, done: Callable[[Batch], None]) -> None:
        try:
            batch = self._receive_batch()
        except OSError:
            batch = Batch(0, [])
        except BadFrame as why:
            batch = Batch(0, [], str(why))
        self._worker.call_soon(partial(done, batch))

    def _receive_batch(self) -> Batch:
        total_bytes = 0
        report_at = 0.0
        while True:
            size_bytes = self._worker.step(self._link.receive_into, self._decoder.room())
            if size_bytes == 0:
                return Batch(0, [])
            if not total_bytes:
                report_at = time.monotonic() + _REPORT_SECONDS
            if size_bytes is not None:
                total_bytes += size_bytes
                if messages := self._decoder.received(size_bytes):
                    return Batch(total_bytes, messages)
            if not total_bytes:
                self._link.block_until(READABLE)
            elif (left_seconds := report_at - time.monotonic()) > 0:
                self._link.block_until(READABLE, left_seconds)
            else:
                return Batch(total_bytes, [])
