"""What is wrong with the links of a network now, by fault. Pure.

Several faults may affect a link at once. It is cut if any of them cuts it, and otherwise has the longest delay, the
highest loss and the lowest bandwidth.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

import attrs

from lab.torture.network.shapes import Link


@attrs.frozen(slots=True)
class Impairment:
    """What is wrong with a link."""

    cut: bool = False
    """Whether nothing arrives."""
    delay_us: int = 0
    """The least delay of each packet."""
    jitter_us: int = 0
    """The greatest additional delay. It is random for each packet, so packets overtake each other."""
    loss: float = 0.0
    """The share of packets that are lost."""
    bytes_per_second: float = inf
    """The bandwidth, which all connections on the link share."""

    def joined(self, other: Impairment) -> Impairment:
        """Return the combination of two impairments."""
        return Impairment(
            self.cut or other.cut,
            max(self.delay_us, other.delay_us),
            max(self.jitter_us, other.jitter_us),
            max(self.loss, other.loss),
            min(self.bytes_per_second, other.bytes_per_second),
        )


NONE = Impairment()
CUT = Impairment(cut=True)


class Impairments:
    """The impairments of all links, by the number of the fault that causes them."""

    def __init__(self) -> None:
        self._by_fault: dict[int, Mapping[Link, Impairment]] = {}
        self.now: dict[Link, Impairment] = {}
        """The combined impairment of each affected link."""

    def impose(self, fault: int, links: Mapping[Link, Impairment]) -> None:
        """Set the impairments that a fault causes, instead of its earlier ones."""
        self._by_fault[fault] = links
        self._join()

    def lift(self, fault: int) -> None:
        """Remove the impairments that a fault causes."""
        self._by_fault.pop(fault, None)
        self._join()

    def of(self, link: Link) -> Impairment:
        """Return the impairment of a link."""
        return self.now.get(link, NONE)

    def _join(self) -> None:
        joined: dict[Link, Impairment] = {}
        for links in self._by_fault.values():
            for link, impairment in links.items():
                joined[link] = joined.get(link, NONE).joined(impairment)
        self.now = joined
