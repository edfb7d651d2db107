"""What tests expect of a cluster whose network has a partition."""

from lab.torture.network.shapes import Links


def can_agree(links: Links, count: int) -> bool:
    """Return whether some server hears a majority and is heard by it, so that it could lead."""
    return any(
        1 + sum((place, other) not in links and (other, place) not in links for other in range(count) if other != place)
        > count // 2
        for place in range(count)
    )
