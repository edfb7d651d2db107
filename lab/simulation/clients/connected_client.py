"""What all simulated clients have in common: a connection to one server at a time."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import pairwise
from random import Random

from fileserver.model.content.contents import PIECE_BYTES
from lab.replies import Reply, ReplyBuffer
from lab.simulation.checks.model import IDLE_SECONDS
from lab.simulation.cluster.server import AnyConnection, SimulatedServer
from lab.simulation.environment import Environment

LATENCY_US = (50, 500)
"""From a client to a server."""
SLOW_PAUSE_US = 300_000
"""The longest pause within a large request."""
READING_PAUSE_US = 3_000_000
"""Long enough for a server to take the client for silent."""
STALL_US = (IDLE_SECONDS + 1) * 1_000_000
"""A pause that is a corner case: the cluster drops what it has got so far."""


class ConnectedClient:
    """Connects to any server that runs, and to another one if it waits for too long or loses the connection."""

    _may_dawdle = True

    def __init__(
        self, environment: Environment, servers: Mapping[int, SimulatedServer], rng: Random, patience_us: int
    ) -> None:
        """Prepare a client of these servers."""
        self._environment = environment
        self._servers = servers
        self._rng = rng
        self._patience_us = patience_us
        self._server: SimulatedServer | None = None
        self._connection: AnyConnection | None = None
        self._replies = ReplyBuffer()
        self._link = 0
        """The number of connections. Tells replies on an earlier connection apart."""
        self._sent = 0
        """The number of times that something was sent. Tells a timeout whether it is still wanted."""
        self._arrival_us = 0
        """When the last data arrives at the server: what is sent later can't overtake it."""
        self._abandoned_link: int | None = None
        """The link that ends within a request. A server may refuse the request early, but nothing can follow."""
        self._thinks = False
        self.stopped = False

    # What subclasses define

    @property
    def is_idle(self) -> bool:
        """Whether it knows everything that it wants to know."""
        raise NotImplementedError

    @property
    def _is_waiting(self) -> bool:
        """Whether a reply is missing."""
        raise NotImplementedError

    def _pause_us(self) -> int:
        """Return how long to wait before `_act`."""
        raise NotImplementedError

    def _act(self) -> None:
        """Send something; there is a connection."""
        raise NotImplementedError

    def _replied(self, reply: Reply) -> None:
        """Take a reply."""
        raise NotImplementedError

    # Connecting

    def think(self) -> None:
        """Do the next thing after a pause."""
        if not self._thinks:
            self._thinks = True
            self._environment.loop.after(self._pause_us(), self._stop_thinking)

    def _stop_thinking(self) -> None:
        self._thinks = False
        if self._connection is not None or self._connect():
            self._act()
        else:
            self.think()

    def _connect(self) -> bool:
        up = [server for server in self._servers.values() if server.up and self._can_reach(server)]
        if not up:
            return False
        self._server = server = self._choose(up)
        self._link = link = self._link + 1
        self._connection = self._open(server, lambda data: self._take(link, data))
        if self._may_dawdle and self._environment.free_bytes is not None:
            server.reading_pauses[self._connection] = self._reading_pause_us
        self._replies = ReplyBuffer()
        return True

    def _reading_pause_us(self) -> int:
        return 0 if self.stopped or self._rng.random() < 0.7 else self._rng.randrange(READING_PAUSE_US)

    def _can_reach(self, server: SimulatedServer) -> bool:
        return not server.is_abandoned

    def _choose(self, up: list[SimulatedServer]) -> SimulatedServer:
        return self._rng.choice(up)

    def _open(self, server: SimulatedServer, take: Callable[[bytes], None]) -> AnyConnection:
        return server.connect(take)

    def _lose_connection(self) -> None:
        self._server = self._connection = None
        self._link += 1
        self.think()

    def _disconnect(self) -> None:
        if self._server is not None and self._connection is not None:
            self._server.disconnect(self._connection)
            self._lose_connection()

    # Talking

    def _send(self, data: bytes) -> None:
        """Send something, and expect a reply."""
        if self._link == self._abandoned_link:
            return  # The client is about to disconnect.
        stall_us = 0
        if len(data) > PIECE_BYTES and self._may_dawdle and self._rng.random() < 0.5:
            if self._environment.load.corner_cases and not self.stopped and self._rng.random() < 0.3:
                stall_us = STALL_US
            self._send_slowly(data, stall_us)
        else:
            self._send_after(self._rng.randint(*LATENCY_US), data)
        self._expect_reply(stall_us)

    def _send_slowly(self, data: bytes, stall_us: int) -> None:
        """Send data in parts, and stall before the last one. Sometimes disconnect instead of sending it."""
        rng = self._rng
        link = self._link
        delay_us = 0
        parts = [*pairwise((0, *sorted(rng.sample(range(1, len(data)), 3)), len(data)))]
        is_abandoned = rng.random() < 0.3
        for start, end in parts[: len(parts) - is_abandoned]:
            self._send_after(delay_us, data[start:end])
            delay_us += rng.randrange(SLOW_PAUSE_US) + stall_us * (end == parts[-1][0])

        def abandon() -> None:
            if link == self._link:
                self._disconnect()

        if is_abandoned:
            self._abandoned_link = link
            self._environment.loop.after(delay_us, abandon)

    def _expect_reply(self, stall_us: int = 0) -> None:
        """Disconnect if no reply comes in time."""
        self._sent = sent = self._sent + 1
        self._environment.loop.after(stall_us + self._patience_us, lambda: self._run_out_of_patience(sent))

    def _send_after(self, delay_us: int, data: bytes) -> None:
        server = self._server
        connection = self._connection
        assert server is not None, "there is a connection"
        assert connection is not None, "there is a connection"
        boots = server.boots

        def arrive() -> None:
            if server.up and server.boots == boots:
                server.soon(lambda: server.receive_from_client(connection, data))

        self._arrival_us = max(self._arrival_us, self._environment.loop.now_us + delay_us)
        self._environment.loop.at(self._arrival_us, arrive)

    def _run_out_of_patience(self, sent: int) -> None:
        if self._is_waiting and self._sent == sent:
            self._disconnect()

    def _take(self, link: int, data: bytes) -> None:
        """Receive replies, or no data when the connection is lost."""
        if link != self._link:
            return
        if not data:
            self._lose_connection()
            return
        replies = self._replies
        replies.feed(data)
        while link == self._link and (reply := replies.next()) is not None:
            self._replied(reply)
