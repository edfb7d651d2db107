"""Sends bytes and receives items. Timeouts limit how long the server is silent, not how long it all takes."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from fileserver.client.core.driver import Channel, Driver
from fileserver.client.core.failures import LateReplyError, NoReplyError, raise_if_from_alarm
from fileserver.client.errors import ProtocolError
from fileserver.config import Address
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import Item, ReplyParser
from fileserver.protocol.requests import ASK_FOR_CODES

_LOOK_SECONDS: Final = 0.1
"""How often to look whether sent data still arrives."""
_JOINED_BYTES_MAX: Final = 256 * 1024
_LARGE_BYTES: Final = 128 * 1024
_SLOW_LINK_BYTES_PER_SECOND: Final = 32 * 1024
BUFFERED_BYTES_MAX: Final = 64 << 20
"""How much of an upload a server may have received, but not yet replicated."""
_WINDOW_BYTES: Final = 16 << 20
"""After this much, a server may stop reading until its peers have caught up."""
_WINDOW_SECONDS: Final = 120.0
_QUEUED_SECONDS_MAX: Final = 900.0
"""How long to wait behind other uploads. At a server that always has some, a broken connection looks the same."""
STALL_SECONDS: Final = 5.0
"""Any transfer that has lasted this long may pause as long, since TCP backs off for seconds under packet loss."""

Probe: TypeAlias = Callable[[float], Awaitable[bool]]
"""Asks a server something on another connection. Raises LateReplyError unless it replies within the given seconds."""


class Stream:
    """The bytes of one connection. Its methods raise NoReplyError; LateReplyError if the server is silent."""

    def __init__(self, driver: Driver, channel: Channel, server: Address) -> None:
        self.channel: Final = channel
        self.parser: Final = ReplyParser()
        self.flow_seconds = 0.0
        """How long content has flowed in either direction."""
        self.stall_seconds_max = 0.0
        """The server may be silent for as long as content has flowed, up to this.

        Servers pass large content on at the pace of their disks, and giving up on one throws that work away.
        """
        self.content_bytes = 0
        """How much content the current requests have sent."""
        self._now: Final = driver.now
        self._server: Final = server
        self._has_asked_for_codes = False
        self._heard_at = 0.0
        self.progress_at = 0.0
        """When the current wait began, or data last moved. The answer to a probe doesn't count."""
        self._in_flight: int | None = None
        """How many sent bytes were unacknowledged at the last look; None before the first."""
        self._queued_until = -math.inf

    @property
    def replication_seconds(self) -> float:
        """How long a working server may need to pass the content on, even if the timeout is shorter.

        Only the server sees that progress, and it replies with an error if there is none.
        """
        if self.content_bytes <= _LARGE_BYTES:
            return 0.0
        return min(self.content_bytes, BUFFERED_BYTES_MAX) / _SLOW_LINK_BYTES_PER_SECOND

    @property
    def backpressure_seconds(self) -> float:
        """How long a working server may read nothing. A broken connection looks the same, so this is shorter."""
        if self.content_bytes < _WINDOW_BYTES:
            return self.stall_seconds_max
        return max(self.stall_seconds_max, _WINDOW_SECONDS)

    async def run_probe(self, probe: Probe, silence_seconds: float, waited_seconds: float) -> bool:
        """Return the probe's answer. The link may be congested, so progress here overrules the probe's failure."""
        invested_seconds = min(self.flow_seconds + waited_seconds, max(self.stall_seconds_max, STALL_SECONDS))
        unacknowledged_bytes = self.channel.unacknowledged_bytes()
        try:
            return await probe(max(silence_seconds, invested_seconds))
        except LateReplyError:
            if self.channel.is_quiet() and self.channel.unacknowledged_bytes() >= unacknowledged_bytes:
                raise
            return True

    def note_backlog(self, replicating_bytes: int) -> None:
        """Record what a probe has found. After its backlog, a server still needs a moment to commit the change."""
        if replicating_bytes:
            self._queued_until = math.inf
        else:
            self._queued_until = min(self._queued_until, self._now() + STALL_SECONDS)

    async def is_queued(self, probe: Probe, waited_seconds: float) -> bool:
        """Ask whether overdue content may be waiting for the server's links, which all of its uploads share."""
        if self.content_bytes <= _LARGE_BYTES or waited_seconds >= _QUEUED_SECONDS_MAX:
            return False
        await self.run_probe(probe, _LOOK_SECONDS, waited_seconds)
        return self._now() < self._queued_until

    async def send(self, pieces: Sequence[bytes], silence_seconds: float, probe: Probe | None = None) -> None:
        """Send all of the pieces. A server that answers the probe may read nothing for a while."""
        if not self._has_asked_for_codes:
            self._has_asked_for_codes = True
            pieces = (ASK_FOR_CODES, *pieces)
        chunks = pieces if len(pieces) == 1 else joined(pieces)
        for data in chunks:
            left: bytes | memoryview = data
            while left:
                self._heard_at = self.progress_at = self._now()
                self._in_flight = None
                seconds = _LOOK_SECONDS if silence_seconds > _LOOK_SECONDS else silence_seconds  # noqa: FURB136 - faster
                count = 0
                while not count:
                    try:
                        count = await self.channel.send(left, seconds)
                    except OSError as error:
                        seconds = await self._next_send_wait(error, silence_seconds, probe)
                self.flow_seconds += self._now() - self.progress_at
                left = memoryview(left)[count:] if count < len(left) else b""

    async def fill(self, silence_seconds: float) -> None:
        """Wait for more bytes, and feed them to the `parser`. Cancelling this loses nothing."""
        self._heard_at = self.progress_at = self._now()
        self._in_flight = None
        seconds = _LOOK_SECONDS if silence_seconds > _LOOK_SECONDS else silence_seconds  # noqa: FURB136 - faster
        chunk = None
        while chunk is None:
            try:
                chunk = await self.channel.receive(seconds)
            except OSError as error:
                seconds = self._next_wait(error, silence_seconds)
        if not chunk:
            raise NoReplyError(f"{self._server}: the server closed the connection")
        self.parser.feed(chunk)

    def next_item(self, whole: bool = True) -> Item | None:
        """Return the next item that has arrived, as `ReplyParser.next_item` does. Raises ProtocolError."""
        try:
            return self.parser.next_item(whole)
        except MalformedReplyError as error:
            why = str(error) if error.line is None else f"not a reply: {error.line.partition(b' ')[0][:80]!r}"
            raise ProtocolError(why) from error

    async def receive(self, silence_seconds: float, whole: bool = True) -> Item:
        """Wait for the next item. Cancelling this loses nothing."""
        while (item := self.next_item(whole)) is None:
            await self.fill(silence_seconds)
            self.flow_seconds += self._now() - self._heard_at
        return item

    async def _next_send_wait(self, error: OSError, silence_seconds: float, probe: Probe | None) -> float:
        """Return how long to wait on, or raise. A server with many uploads reads each of them only now and then."""
        try:
            return self._next_wait(error, silence_seconds)
        except LateReplyError:
            stalled_seconds = self._now() - self.progress_at
            if probe is None:
                raise
            if stalled_seconds < self.backpressure_seconds:
                await self.run_probe(probe, silence_seconds, stalled_seconds)
            elif not await self.is_queued(probe, stalled_seconds):
                raise
        self._heard_at = self._now()
        return _LOOK_SECONDS

    def _next_wait(self, error: OSError, silence_seconds: float) -> float:
        """Return how long to wait on after a timeout, or raise. What the server acknowledges is a sign of life."""
        raise_if_from_alarm(error)
        why = f"{self._server}: {error.strerror or error}"
        if not isinstance(error, TimeoutError) or error.errno is not None:
            raise NoReplyError(why) from error
        now = self._now()
        before = self._in_flight
        self._in_flight = self.channel.unacknowledged_bytes()
        if before is not None and self._in_flight < before:
            self.flow_seconds += now - self.progress_at
            self._heard_at = self.progress_at = now
        stall_seconds = min(self.flow_seconds, self.stall_seconds_max)
        left_seconds = self._heard_at + max(silence_seconds, stall_seconds) - now
        if left_seconds <= 0:
            raise LateReplyError(why) from error
        return min(left_seconds, _LOOK_SECONDS) if self._in_flight else left_seconds


def joined(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Join small pieces, since each system call takes time. Large ones aren't copied."""
    small: list[bytes] = []
    small_bytes = 0
    for piece in pieces:
        small.append(piece)
        small_bytes += len(piece)
        if small_bytes >= _JOINED_BYTES_MAX:
            yield b"".join(small[:-1])
            yield piece
            small = []
            small_bytes = 0
    yield b"".join(small)
