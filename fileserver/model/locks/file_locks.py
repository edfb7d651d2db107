"""Locks on ranges of files, as mounts take them for ``flock`` and ``fcntl``.

A *lease* is a random word that its mount has to renew. The mount's name may follow, after a colon. The lease's *claim*
on a file is all the ranges that it has locked there. Claims name files by identity, so they follow renames. They end
with their lease, and are advisory: only other claims, `RevertAll` and `CheckUnlocked` respect them.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import Name

END_MAX: Final = 1 << 64
SPANS_MAX: Final = 1000
"""The most spans of one lease on one file."""
SPANS_BYTES_MAX: Final = SPANS_MAX * len(b"x%d-%d," % (END_MAX, END_MAX))
LEASE_SECONDS_MAX: Final = 60
LEASE_BYTES_MAX: Final = 64
_SHOWN_NAME_BYTES_MAX: Final = 255
"""The store remembers the last result of each client, so an error has to be small."""
is_lease: Final = re.compile(rb"[!-~]{1,%d}" % LEASE_BYTES_MAX).fullmatch
_match_span: Final = re.compile(rb"([sxc])([0-9]{1,20})-([0-9]{1,20})").fullmatch


class Mode(Enum):
    """How a range is locked."""

    SHARED = b"s"
    EXCLUSIVE = b"x"
    CACHED = b"c"
    """Exclusive, but no process uses the lock: its mount gives it up when another one wants it."""


class Span(NamedTuple):
    """A locked range. The spans of one claim may overlap."""

    start: int
    end: int
    """Exclusive, and at most `END_MAX`."""
    mode: Mode


class Claim(NamedTuple):
    """What one lease has locked of one file."""

    lease: bytes
    spans: tuple[Span, ...]
    is_wanted: bool
    """Whether these spans have obstructed another lease since they were set."""


def machine_of(lease: bytes) -> str:
    """Describe the mount that has a lease. Mounts of release 0.5.0 don't tell their names."""
    name = lease.partition(b":")[2].decode()
    return f"the mount of {name}" if name else "a mount"


def in_use(name: Name, holder: str) -> Invalid:
    """Return the error for a file that can't be changed because it is locked."""
    shown = name if len(name) <= _SHOWN_NAME_BYTES_MAX else b"..." + name[-_SHOWN_NAME_BYTES_MAX:]
    return Invalid(Reason.IN_USE, (shown.decode(errors="ignore"), holder))


def conflict(a: Span, b: Span) -> bool:
    """Return whether two owners can't have these spans at the same time."""
    return a.start < b.end and b.start < a.end and not (a.mode is b.mode is Mode.SHARED)


def encode_spans(spans: Iterable[Span]) -> bytes:
    """Return spans as one word, such as ``s0-10,x20-21``."""
    return b",".join([b"%b%d-%d" % (mode.value, start, end) for start, end, mode in spans])


def parse_spans(encoded: bytes) -> tuple[Span, ...]:
    """Return what `encode_spans` was given. Raises ValueError, also for an empty span or too many."""
    if not encoded:
        return ()
    spans = []
    for word in encoded.split(b",", SPANS_MAX - 1):
        match = _match_span(word)
        if match is None or not int(match[2]) < int(match[3]) <= END_MAX:
            raise ValueError(f"not a span: {word!r:.50}")
        spans.append(Span(int(match[2]), int(match[3]), Mode(match[1])))
    return tuple(spans)


class _Ranges:
    """The union of some spans."""

    def __init__(self, spans: Iterable[Span]) -> None:
        self._edges: list[int] = []
        """The start and the end of each range, ascending. So an odd number of them precedes a locked byte."""
        for start, end in sorted(span[:2] for span in spans):
            if self._edges and start <= self._edges[-1]:
                self._edges[-1] = max(self._edges[-1], end)
            else:
                self._edges += start, end

    def overlap(self, span: Span) -> bool:
        before = bisect_right(self._edges, span.start)
        return before % 2 == 1 or before < bisect_left(self._edges, span.end)

    def contain(self, span: Span) -> bool:
        before = bisect_right(self._edges, span.start)
        return before % 2 == 1 and span.end <= self._edges[before]


class Coverage:
    """Compares a span with many others at once."""

    def __init__(self, spans: tuple[Span, ...]) -> None:
        self._all: Final = _Ranges(spans)
        self._exclusive: Final = _Ranges(span for span in spans if span.mode is not Mode.SHARED)

    def conflicts_with(self, span: Span) -> bool:
        """Return whether a span has a `conflict` with any of the others."""
        conflicting = self._exclusive if span.mode is Mode.SHARED else self._all
        return conflicting.overlap(span)

    def includes(self, span: Span) -> bool:
        """Return whether the others lock all bytes of a span, and at least as strongly."""
        strong_enough = self._all if span.mode is Mode.SHARED else self._exclusive
        return strong_enough.contain(span)
