"""The links between servers. Each direction can be slow, lossy or cut, and can repeat or reorder messages.

This network is worse than the product's own transport, which keeps the order, and loses only what was in flight when a
connection broke. But it has unlimited bandwidth, and no message holds up another. So a link can also behave like TCP
(:mod:`lab.simulation.cluster.tcp`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from random import Random

import attrs

from lab.simulation.cluster.simulated_time import Loop
from lab.simulation.cluster.tcp import Channel, TcpLink, Transfer
from lab.simulation.watcher import Watcher
from lab.sites import Sites
from lab.torture.network.shapes import Links

Deliver = Callable[[int, int, bytes], bool]
"""``deliver(sender, receiver, message)``; False when the receiver doesn't run."""


@attrs.define(slots=True, kw_only=True)
class LinkQuality:
    """How links treat messages. Fractions are between 0 and 1."""

    delay_us_min: int = 200
    delay_us_max: int = 1_000
    loss: float = 0.0
    repeats: float = 0.0
    long_delays: float = 0.0
    """The fraction of messages that take up to ``long_delay_us_max``, and so are overtaken."""
    long_delay_us_max: int = 10_000_000
    in_order: bool = True
    sites: tuple[Sites, ...] = ()
    """The network picks one of these, and adds its steady delay to every message."""
    bytes_per_second: int | None = None
    """If set, links behave like TCP, and ``loss``, ``repeats``, ``long_delays`` and ``in_order`` don't apply."""
    packet_loss: float = 0.0
    """The fraction of packets that TCP has to retransmit."""


class SimulatedNetwork:
    """See the module's docstring."""

    def __init__(self, loop: Loop, rng: Random, link_quality: LinkQuality, deliver: Deliver, watcher: Watcher) -> None:
        """Begin with no link cut."""
        self.link_quality = link_quality
        self.cut: Links = frozenset()
        """The links that are cut; each direction is a link."""
        self.sent = 0
        self.lost = 0
        self.on_sent: Callable[[int, int, bytes], None] | None = None
        """Called with the sender, the receiver and the message."""
        self.on_background_data: Callable[[int, int, int, bool], None] = lambda *_: None
        """Called with the sender, the receiver, the size of a burst, and whether its message is still incomplete."""
        self.on_connected: Callable[[int, int], None] = lambda *_: None
        """Called with the sender and the receiver whenever a TCP connection takes a message."""
        self.on_reset: Callable[[int, int], None] = lambda *_: None
        """Called with the sender and the receiver of TCP connections that have broken."""
        self._tcp_links: dict[tuple[int, int], TcpLink] = {}
        self._loop = loop
        self._rng = rng
        self._deliver = deliver
        self._watcher = watcher
        self.last_departure_us = 0
        """When the last message leaves that has been sent. It may wait for a slow disk, and hold up later ones."""
        self._last_arrival_us: dict[tuple[int, int], int] = {}
        self._calm_since_us = 0
        self._hung_up_us: dict[int, int] = {}
        self._clusters = 0
        self._sites = rng.choice(link_quality.sites) if link_quality.sites else None

    @property
    def round_trip_us(self) -> int:
        """The typical round trip between two servers."""
        steady_us = self._sites.round_trip_us if self._sites else 0
        return steady_us + self.link_quality.delay_us_min + self.link_quality.delay_us_max

    def calm(self) -> None:
        """Make all links fast and reliable. What is in flight arrives soon or not at all.

        Otherwise messages of an earlier leader would keep arriving for ten seconds, and delay elections.
        """
        self.link_quality = LinkQuality()
        self._sites = None
        self._calm_since_us = self._loop.now_us
        self._reset(list(self._tcp_links))

    def send(self, sender: int, receiver: int, message: bytes, leaves_us: int, channel: Channel = Channel.MAIN) -> None:
        """Carry a message that leaves its sender at ``leaves_us``, now or soon."""
        self.sent += 1
        self.last_departure_us = max(self.last_departure_us, leaves_us)
        link = (sender, receiver)
        link_quality = self.link_quality
        rng = self._rng
        if self.on_sent is not None:
            self.on_sent(sender, receiver, message)
        if link_quality.bytes_per_second and link not in self.cut:
            arrived = partial(self._arrive, link, message, leaves_us, self._clusters)
            transfer = Transfer(len(message), arrived, lost=partial(self._lose, link, message, leaves_us))
            self.on_connected(sender, receiver)
            tcp_link = self._tcp_link(link, link_quality.bytes_per_second)
            self._loop.at(leaves_us, partial(tcp_link.send, transfer, channel))
            return
        if link in self.cut or (link_quality.loss and rng.random() < link_quality.loss):
            self._lose(link, message, leaves_us)
            return
        self._carry(link, message, leaves_us)
        if link_quality.repeats and rng.random() < link_quality.repeats:
            self._carry(link, message, leaves_us)

    def _tcp_link(self, link: tuple[int, int], bytes_per_second: int) -> TcpLink:
        if link not in self._tcp_links:
            self._tcp_links[link] = TcpLink(
                loop=self._loop,
                rng=self._rng,
                bytes_per_second=bytes_per_second,
                packet_loss=self.link_quality.packet_loss,
                draw_delay_us=partial(self._draw_delay_us, link),
                background_arrived=partial(self.on_background_data, *link),
            )
        return self._tcp_links[link]

    def _reset(self, links: Iterable[tuple[int, int]]) -> None:
        for link in links:
            self._tcp_links.pop(link).close()
            self.on_reset(*link)

    def reset_connections(self, server: int) -> None:
        """Break the TCP connections from and to a server."""
        self._reset([link for link in self._tcp_links if server in link])

    def _draw_delay_us(self, link: tuple[int, int]) -> int:
        quality = self.link_quality
        delay_us = int(quality.delay_us_min + self._rng.random() * (quality.delay_us_max - quality.delay_us_min))
        if self._sites is not None:
            delay_us += self._sites.delay_us(link)
        return delay_us

    def _carry(self, link: tuple[int, int], message: bytes, leaves_us: int) -> None:
        link_quality = self.link_quality
        rng = self._rng
        arrives_us = leaves_us + self._draw_delay_us(link)
        if link_quality.long_delays and rng.random() < link_quality.long_delays:
            arrives_us += rng.randrange(link_quality.long_delay_us_max)
        elif link_quality.in_order:
            arrives_us = max(arrives_us, self._last_arrival_us.get(link, 0))
            self._last_arrival_us[link] = arrives_us
        cluster = self._clusters
        self._loop.at(arrives_us, lambda: self._arrive(link, message, leaves_us, cluster))

    def _arrive(self, link: tuple[int, int], message: bytes, left_us: int, cluster: int) -> None:
        is_late = left_us < self._calm_since_us < self._loop.now_us - self.link_quality.delay_us_max
        is_late = is_late or any(left_us <= self._hung_up_us.get(server, -1) for server in link)
        is_late = is_late or cluster != self._clusters
        if link not in self.cut and not is_late and self._deliver(link[0], link[1], message):
            self._watcher.arrived(left_us, self._loop.now_us, link[0], link[1], message)
        else:
            self._lose(link, message, left_us)

    def _lose(self, link: tuple[int, int], message: bytes, left_us: int) -> None:
        self.lost += 1
        if self.link_quality.bytes_per_second:  # TCP loses nothing silently.
            self.on_reset(*link)
        self._watcher.lost(left_us, self._loop.now_us, link[0], link[1], message)

    def hang_up(self, server: int, sends_until_us: int = 0) -> None:
        """Lose everything that is in flight from or to this server, or that it has sent and that has yet to leave."""
        self._hung_up_us[server] = max(self._loop.now_us, sends_until_us)

    def hang_up_all(self) -> None:
        """Lose everything that is in flight."""
        self._clusters += 1

    def cut_exactly(self, links: Links) -> None:
        """Cut exactly these links. Messages in flight there are lost."""
        self.cut = links
        self._reset([link for link in self._tcp_links if link in links])
        self._watcher.cut(self._loop.now_us, links)
