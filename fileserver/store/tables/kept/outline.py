"""The extremes of a leaf's rows, with which searches pass over protected versions without unpacking them."""

from __future__ import annotations

from typing import NamedTuple

from fileserver.model.files import Name


class Ends(NamedTuple):
    """The times on which the protection of a kept version depends."""

    until_us: int
    until_clock_us: int
    retained_until_us: int
    """The highest integer for a legal hold."""


class Outline(NamedTuple):
    """A cache, which each change of its leaf discards."""

    prefix: Name
    """What all names begin with."""
    earliest: Ends
    latest: Ends
    """The minima and the maxima among the kept versions."""
    has_tombstone: bool
    has_lone_tombstone: bool
    """Whether a tombstone is the oldest row of its name. For the leaf's first row, only the previous leaf can tell."""
    has_ended_tombstone: bool
