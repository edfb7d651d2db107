"""Sends bytes and receives items. Timeouts limit how long the server is silent, not how long it all takes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from fileserver.client.core.driver import Channel, Driver
from fileserver.client.core.failures import LateReplyError, NoReplyError, raise_if_from_alarm
from fileserver.client.errors import ProtocolError
from fileserver.config import Address
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import Item, ReplyParser

_LOOK_SECONDS: Final = 0.1
"""How often to look whether sent data still arrives."""
_JOINED_BYTES_MAX: Final = 256 * 1024

Probe: TypeAlias = Callable[[float], Awaitable[object]]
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
        self._now: Final = driver.now
        self._server: Final = server
        self._heard_at = 0.0
        self._in_flight: int | None = None
        """How many sent bytes were unacknowledged at the last look; None before the first."""

    async def send(self, pieces: Sequence[bytes], silence_seconds: float, probe: Probe | None = None) -> None:
        """Send all of the pieces. A server that answers the probe may read nothing for up to `stall_seconds_max`."""
        chunks = pieces if len(pieces) == 1 else joined(pieces)
        for data in chunks:
            left: bytes | memoryview = data
            while left:
                self._heard_at = begun_at = self._now()
                self._in_flight = None
                seconds = _LOOK_SECONDS if silence_seconds > _LOOK_SECONDS else silence_seconds  # noqa: FURB136 - faster
                count = 0
                while not count:
                    try:
                        count = await self.channel.send(left, seconds)
                    except OSError as error:
                        may_stall = self._now() < begun_at + self.stall_seconds_max
                        seconds = await self._next_send_wait(error, silence_seconds, probe if may_stall else None)
                self.flow_seconds += self._now() - self._heard_at
                left = memoryview(left)[count:] if count < len(left) else b""

    async def fill(self, silence_seconds: float) -> None:
        """Wait for more bytes, and feed them to the `parser`. Cancelling this loses nothing."""
        self._heard_at = self._now()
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
            if probe is None:
                raise
        await probe(silence_seconds)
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
            self.flow_seconds += now - self._heard_at
            self._heard_at = now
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
