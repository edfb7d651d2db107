"""The shapes of network partitions, as sets of links that are cut. Pure.

A shape is defined for places 0 to n - 1; the caller decides which server is at which place. Place 0 is special: it is
the isolated server, the bridge or the hub. If a fault aims at the leader, the leader is there.

Sources: Jepsen's nemeses (one, majority, majorities-ring, bridge), OmniPaxos (quorum-loss star, chain), openraft
issue 2111 (two leaves), FoundationDB (swizzle: links are cut one by one and restored in another order).
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from random import Random

Link = tuple[int, int]
"""The direction from the first server to the second."""
Links = frozenset[Link]


class Shape(enum.Enum):
    """Which places can't hear which others."""

    MAJORITY = "majority"
    """Two groups, with place 0 in the larger one."""
    MINORITY = "minority"
    """Two groups, with place 0 in the smaller one, which has other members if there are at least five servers."""
    ISOLATED = "isolated"
    """Place 0 is alone."""
    RING = "ring"
    """Each place hears its two neighbours. Of five servers, each hears a majority, and no two hear the same one."""
    BRIDGE = "bridge"
    """Two groups that both contain place 0, and share no other."""
    STAR = "star"
    """All others hear only place 0."""
    CHAIN = "chain"
    """Each place hears the one before it and the one after it."""
    TWO_LEAVES = "two-leaf"
    """Places 0 and 1 don't hear each other. All other links work."""
    DEAF = "one-way-deaf"
    """Place 0 hears nobody, but all others hear it."""
    MUTE = "one-way-mute"
    """Place 0 hears all others, but nobody hears it."""
    ONE_WAY = "one-way"
    """Places hear only those after them."""
    SWIZZLED = "swizzled"
    """All links of some servers are cut one server after the other, and restored in another order."""


def all_links(count: int) -> Links:
    """Return every link between ``count`` servers."""
    return frozenset((source, to) for source in range(count) for to in range(count) if source != to)


def cut_links(shape: Shape, count: int) -> Links:
    """Return the links that a shape cuts between ``count`` servers; for SWIZZLED, those of its middle stage.

    Raises:
        ValueError: there are fewer than three servers.
    """
    if count < 3:
        raise ValueError("a partition's shape needs three servers")
    everything = all_links(count)
    minority = (count - 1) // 2
    match shape:
        case Shape.MAJORITY:
            return _between(range(count - minority), range(count - minority, count))
        case Shape.MINORITY:
            return _between(range(minority), range(minority, count))
        case Shape.ISOLATED:
            return _between((0,), range(1, count))
        case Shape.RING if count > 3:
            return frozenset(link for link in everything if (link[0] - link[1]) % count not in {1, count - 1})
        case Shape.RING | Shape.CHAIN:  # In a ring of three, all would hear each other.
            return frozenset(link for link in everything if abs(link[0] - link[1]) > 1)
        case Shape.BRIDGE:
            middle = 1 + (count - 1) // 2
            return _between(range(1, middle), range(middle, count))
        case Shape.STAR:
            return frozenset(link for link in everything if 0 not in link)
        case Shape.TWO_LEAVES:
            return _between((0,), (1,))
        case Shape.DEAF:
            return frozenset((source, 0) for source in range(1, count))
        case Shape.MUTE:
            return frozenset((0, to) for to in range(1, count))
        case Shape.ONE_WAY:
            return frozenset(link for link in everything if link[0] < link[1])
        case _:  # SWIZZLED
            return _between(range(minority), range(count)) - frozenset((place, place) for place in range(count))


def _between(some: Iterable[int], others: Iterable[int]) -> Links:
    """Return the links between any of some and any of others, in both directions."""
    others = tuple(others)
    return frozenset(link for one in some for other in others if one != other for link in ((one, other), (other, one)))


def stages(shape: Shape, count: int, random: Random) -> tuple[Links, ...]:
    """Return the links that are cut in each of equally long stages. Only SWIZZLED has more than one."""
    if shape is not Shape.SWIZZLED:
        return (cut_links(shape, count),)
    places = list(range((count - 1) // 2 + 1))
    going = random.sample(places, len(places))
    coming = random.sample(places, len(places))
    gone: set[int] = set()
    found: list[Links] = []
    for place in going:
        gone.add(place)
        found.append(_between(gone, range(count)))
    for place in coming[:-1]:
        gone.remove(place)
        found.append(_between(gone, range(count)))
    return tuple(found)
