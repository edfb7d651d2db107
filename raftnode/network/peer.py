"""Another server as the transport sees it: its connections, and which of them a message takes."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

import attrs
import trio

from raftnode.network.bulk_receiving import BulkReceiver
from raftnode.network.frames import MESSAGE_BYTES_MAX, FrameDecoder
from raftnode.network.handshake import Hello, Lane
from raftnode.network.inflow import Inflow
from raftnode.network.links import Address, Link
from raftnode.network.sender import LinkSender

_BACKLOG_BYTES_MAX = 8 * 1024
"""How much data an urgent message may wait behind. This takes 65 ms at 1 Mbit/s."""
_BURST_BYTES_MAX = 32 * 1024
"""A larger burst counts as congestion even if it was acknowledged, since it may be waiting in a proxy or a tunnel."""
_CONGESTION_SECONDS = 10
"""How long to avoid a connection after the last sign of congestion."""


@attrs.frozen(slots=True, kw_only=True)
class TransportLimits:
    """Sizes and times; the defaults suit a cluster within one data center."""

    message_bytes_max: int = MESSAGE_BYTES_MAX
    """Largest message to send or receive."""
    outbox_bytes_max: int = 64 * 1024 * 1024
    """Most bytes to queue for one peer, urgent messages not included."""
    outbox_urgent_count_max: int = 256
    """Most urgent messages to queue for one peer."""
    hello_timeout_us: int = 5_000_000
    """Timeout for connecting and the handshake."""
    retry_min_us: int = 50_000
    """First pause before dialling again."""
    retry_max_us: int = 1_000_000
    """Longest pause before dialling again."""
    strangers_count_max: int = 64
    """Most incoming connections before their handshake. Further ones replace the oldest."""


@attrs.define(eq=False)
class Peer:
    """Another server, and the connections to and from it."""

    server_id: int
    main: LinkSender
    """The main outgoing connection."""
    lanes: dict[Lane, LinkSender]
    """The other ones; see :mod:`raftnode.network.lanes`."""
    uncongested_until_bytes: int = attrs.field(default=_BACKLOG_BYTES_MAX, init=False)
    """Until the main connection was offered this much, urgent messages can take it without `route_urgent`."""
    _checked_bytes: int = attrs.field(default=0, init=False)
    _congested_at: float = attrs.field(default=-inf, init=False)
    protocol_version: int | None = attrs.field(default=None, init=False)
    """The version agreed on for the main connection."""
    incoming: Incoming | None = attrs.field(default=None, init=False)
    """The main incoming connection."""
    incoming_lanes: dict[int, Incoming] = attrs.field(factory=dict, init=False)
    process: tuple[int, int, str] | None = attrs.field(default=None, init=False)
    """The process that completed the latest handshake."""
    left_at: float = attrs.field(default=-inf, init=False)
    """When a connection from the peer was last lost."""
    cluster_id: int = attrs.field(default=0, init=False)
    """What the peer said in the latest handshake."""
    addresses: str = attrs.field(default="", init=False)
    """What it said about its addresses."""
    supported_version: int = attrs.field(default=1, init=False)
    """The highest cluster version that it supports, according to the latest handshake."""
    dialled: Address | None = attrs.field(default=None, init=False)
    """Where the latest outgoing connection leads."""
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    """Ends the peer's task."""

    @property
    def is_connected(self) -> bool:
        """Whether a connection is open in either direction."""
        return self.main.link is not None or self.incoming is not None

    def greeted(self, hello: Hello) -> None:
        """Note what the peer has said in a handshake."""
        self.process = hello.process
        self.cluster_id = hello.cluster_id
        self.addresses = hello.addresses
        self.supported_version = hello.supported_version

    def route_urgent(self) -> LinkSender:
        """Return the connection for an urgent message."""
        main = self.main
        lane = self.lanes[Lane.URGENT]
        if main.link is None or lane.link is None:
            return main
        now = trio.current_time()
        burst_bytes = main.offered_bytes - self._checked_bytes
        self._checked_bytes = main.offered_bytes
        is_overflowing = burst_bytes > _BURST_BYTES_MAX or not main.outbox.is_empty
        if is_overflowing or main.link.unacknowledged_bytes() > _BACKLOG_BYTES_MAX:
            self._congested_at = now
        if now < self._congested_at + _CONGESTION_SECONDS:
            return lane
        self.uncongested_until_bytes = main.offered_bytes + _BACKLOG_BYTES_MAX
        return main

    def send_in_background(self, parts: Sequence[bytes]) -> bool:
        """Send a message that all others overtake. Return False if it was dropped."""
        lane = self.lanes[Lane.BACKGROUND]
        if lane.link is not None or lane.keeps_messages:
            return lane.send_parts(parts)
        return self.main.send_in_background(b"".join(parts))


@attrs.define(slots=True, eq=False)
class Incoming:
    """A connection on which a peer sends messages to this server."""

    peer: Peer
    link: Link
    decoder: FrameDecoder
    hello: Hello
    inflow: Inflow | None
    """Set if the connection carries the peer's background messages."""
    is_open: bool = True
    is_active: bool = False
    """Whether messages have arrived since the peer's urgent lane was last read."""
    had_background_lane: bool = False
    bulk: BulkReceiver | None = None
    """Set if a worker thread may receive."""
    is_polled: bool = True
    """False while the worker has the link and the decoder."""

    def note_progress(self, size_bytes: int) -> None:
        """Count the received bytes, if this is the background lane."""
        if self.inflow is not None:
            self.inflow.received(size_bytes, is_halfway=not self.decoder.is_between_messages)
