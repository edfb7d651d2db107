"""The links between servers. Each direction can be slow, lossy or cut, and can repeat or reorder messages.

This network is worse than the product's own transport, which keeps the order, and loses only what was in flight when a
connection broke.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import attrs

from fileserver.lab.simulation.cluster.simulated_time import Loop
from fileserver.lab.simulation.watcher import Watcher
from fileserver.lab.sites import Sites
from fileserver.lab.torture.network.shapes import Links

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


class SimulatedNetwork:
    """See the module's docstring."""

    def __init__(self, loop: Loop, rng: Random, link_quality: LinkQuality, deliver: Deliver, watcher: Watcher) -> None:
        """Begin with no link cut."""
        self.link_quality = link_quality
        self.cut: Links = frozenset()
        """The links that are cut; each direction is a link."""
        self.sent = 0
        self.lost = 0
        self._loop = loop
        self._rng = rng
        self._deliver = deliver
        self._watcher = watcher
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

    def send(self, sender: int, receiver: int, message: bytes, leaves_us: int) -> None:
        """Carry a message that leaves its sender at ``leaves_us``, now or soon."""
        self.sent += 1
        link = (sender, receiver)
        link_quality = self.link_quality
        rng = self._rng
        if link in self.cut or (link_quality.loss and rng.random() < link_quality.loss):
            self._lose(link, message, leaves_us)
            return
        self._carry(link, message, leaves_us)
        if link_quality.repeats and rng.random() < link_quality.repeats:
            self._carry(link, message, leaves_us)

    def _carry(self, link: tuple[int, int], message: bytes, leaves_us: int) -> None:
        link_quality = self.link_quality
        rng = self._rng
        arrives_us = leaves_us + int(
            link_quality.delay_us_min + rng.random() * (link_quality.delay_us_max - link_quality.delay_us_min)
        )
        if self._sites is not None:
            arrives_us += self._sites.delay_us(link)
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
        self._watcher.cut(self._loop.now_us, links)
