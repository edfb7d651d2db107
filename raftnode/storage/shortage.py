"""The states of a server's disk, from having free space to being unable to save."""

from __future__ import annotations

import enum


class Shortage(enum.IntEnum):
    """What a disk has run out of. It is *full* in every state but the first, and a later state is more severe."""

    NONE = 0
    FREE_SPACE = 1
    """The reserve is complete, but next to nothing is free beside it, or an attachment or a snapshot didn't fit."""
    RESERVE = 2
    """The reserve can't be topped up. From here on, it needs all space that becomes free."""
    ALLOWANCE = 3
    """The state must not grow any further, or its snapshots would outgrow the reserve."""
    SNAPSHOT = 4
    """The last snapshot didn't fit into the reserve."""
    LOG = 5
    """The last save didn't fit either."""
