"""The TCP connections from one server to another, over a link with limited bandwidth and packet loss.

TCP loses and reorders nothing, so it turns all trouble into delay:

* The connections share the link's bandwidth equally.
* Nothing overtakes what is in a connection's send buffer.
* A lost packet is retransmitted, and everything behind it on its connection waits for it.

Messages are assigned to connections as in :mod:`raftnode.network.peer`.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

import attrs

from lab.simulation.cluster.simulated_time import Action, Loop

PACKET_BYTES: Final = 1_500
BURST_BYTES: Final = 3 * PACKET_BYTES
"""What a connection sends in one turn. Single packets would take too long to simulate."""
BACKLOG_BYTES: Final = 8 << 10
"""With more than this in flight on the main connection, urgent messages take their own."""
CONGESTED_US: Final = 10_000_000
"""How long urgent messages stay on their own connection."""
RETRANSMISSION_TIMEOUT_US: Final = 200_000
TIMEOUT_SHARE: Final = 0.25
"""This share of the lost packets waits for that timeout. Fast retransmit repairs the others in one round trip."""


class Channel(enum.Enum):
    """The priority of a message, and the connection for it."""

    URGENT = enum.auto()
    MAIN = enum.auto()
    BACKGROUND = enum.auto()


@attrs.frozen(slots=True)
class Transfer:
    """A message on its way."""

    size_bytes: int
    arrived: Action
    lost: Action


@attrs.define(slots=True, eq=False)
class _Connection:
    channel: Channel
    send_buffer: deque[Transfer] = attrs.Factory(deque)
    offset: int = 0
    """How much of the buffer's first message has left."""
    undelivered: deque[Transfer] = attrs.Factory(deque)
    """The messages in the buffer, and before them those on the wire."""
    undelivered_bytes: int = 0
    last_arrival_us: int = 0


@attrs.define(slots=True, eq=False, kw_only=True)
class TcpLink:
    """One direction between two servers."""

    _loop: Loop
    _rng: Random
    _bytes_per_second: int
    _packet_loss: float
    _draw_delay_us: Callable[[], int]
    _background_arrived: Callable[[int, bool], None]
    """Gets the size of each burst of background data, and whether its message is still incomplete."""
    _connections: dict[Channel, _Connection] = attrs.field(
        factory=lambda: {channel: _Connection(channel) for channel in Channel}, init=False
    )
    _turns: deque[_Connection] = attrs.field(factory=deque, init=False)
    """The connections that wait for the link."""
    _congested_until_us: int = attrs.field(default=0, init=False)
    _is_busy: bool = attrs.field(default=False, init=False)
    _is_closed: bool = attrs.field(default=False, init=False)

    def _choose(self, channel: Channel) -> Channel:
        """Return the connection for a message of this priority."""
        now_us = self._loop.now_us
        if self._connections[Channel.MAIN].undelivered_bytes > BACKLOG_BYTES:
            self._congested_until_us = now_us + CONGESTED_US
        if channel is Channel.URGENT and now_us >= self._congested_until_us:
            return Channel.MAIN
        return channel

    def send(self, transfer: Transfer, channel: Channel) -> None:
        """Put a message at the end of a send buffer."""
        if self._is_closed:
            transfer.lost()
            return
        connection = self._connections[self._choose(channel)]
        connection.send_buffer.append(transfer)
        connection.undelivered.append(transfer)
        connection.undelivered_bytes += transfer.size_bytes
        if len(connection.send_buffer) == 1:
            self._queue_up(connection)

    def close(self) -> None:
        """Lose everything that hasn't arrived."""
        self._is_closed = True
        for connection in self._connections.values():
            for transfer in connection.undelivered:
                transfer.lost()

    def _queue_up(self, connection: _Connection) -> None:
        self._turns.append(connection)
        if not self._is_busy:
            self._take_turn()

    def _take_turn(self) -> None:
        """Send one burst of the connection that has waited longest."""
        self._is_busy = bool(self._turns) and not self._is_closed
        if not self._is_busy:
            return
        connection = self._turns.popleft()
        pieces = self._take_burst(connection)
        size_bytes = sum(piece_bytes for piece_bytes, _ in pieces)
        sent_us = self._loop.now_us + size_bytes * 1_000_000 // self._bytes_per_second
        repaired_us = sent_us + self._draw_repair_us(size_bytes)
        connection.last_arrival_us = max(connection.last_arrival_us, repaired_us + self._draw_delay_us())
        self._loop.at(connection.last_arrival_us, partial(self._arrive, connection, pieces))
        if connection.send_buffer:  # A loss also closes the congestion window until it is repaired.
            self._loop.at(repaired_us, partial(self._queue_up, connection))
        self._loop.at(sent_us, self._take_turn)

    def _take_burst(self, connection: _Connection) -> list[tuple[int, bool]]:
        """Return the size of each piece of a message in the next burst, and whether it completes the message."""
        pieces = []
        room_bytes = BURST_BYTES
        while connection.send_buffer and room_bytes:
            rest_bytes = connection.send_buffer[0].size_bytes - connection.offset
            piece_bytes = min(rest_bytes, room_bytes)
            room_bytes -= piece_bytes
            connection.offset += piece_bytes
            is_last = piece_bytes == rest_bytes
            if is_last:
                connection.send_buffer.popleft()
                connection.offset = 0
            pieces.append((piece_bytes, is_last))
        return pieces

    def _draw_repair_us(self, size_bytes: int) -> int:
        """Return how long it takes to retransmit the lost packets of a burst; 0 if none is lost."""
        packets = range(0, size_bytes, PACKET_BYTES)
        if all(self._rng.random() >= self._packet_loss for _ in packets):
            return 0
        round_trip_us = 2 * self._draw_delay_us()
        if self._rng.random() < TIMEOUT_SHARE:
            return round_trip_us + RETRANSMISSION_TIMEOUT_US
        return round_trip_us

    def _arrive(self, connection: _Connection, pieces: list[tuple[int, bool]]) -> None:
        for piece_bytes, is_last in pieces:
            if self._is_closed:
                return
            connection.undelivered_bytes -= piece_bytes
            if connection.channel is Channel.BACKGROUND:
                self._background_arrived(piece_bytes, not is_last)
            if is_last:
                connection.undelivered.popleft().arrived()
