"""The locks that the processes of one machine hold on one file, by the rules of POSIX."""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

from fileserver.model.locks.file_locks import Mode, Span, conflict
from fileserver.mount.interface import LAST_OFFSET, FileLock

FLOCK_START: Final = LAST_OFFSET + 1
"""``flock`` locks this byte, which is out of the reach of ``fcntl``."""


class OwnedSpan(NamedTuple):
    """A range that one owner has locked."""

    owner: int
    span: Span
    handle: int
    pid: int


LocalLocks: TypeAlias = tuple[OwnedSpan, ...]


def span_of(lock: FileLock) -> Span:
    """Return the range and the mode of a lock."""
    mode = Mode.EXCLUSIVE if lock.is_exclusive else Mode.SHARED
    if lock.is_flock:
        return Span(FLOCK_START, FLOCK_START + 1, mode)
    return Span(lock.start, lock.last + 1, mode)


def lock_of(span: Span, pid: int = 0) -> FileLock:
    """Return a span as ``F_GETLK`` reports it."""
    last = min(span.end - 1, LAST_OFFSET)
    return FileLock(owner=0, is_exclusive=span.mode is not Mode.SHARED, start=span.start, last=last, pid=pid)


def obstacle(holdings: LocalLocks, owner: int, span: Span) -> OwnedSpan | None:
    """Return a lock of another owner that conflicts with a span."""
    return next((each for each in holdings if each.owner != owner and conflict(each.span, span)), None)


def modes_within(holdings: LocalLocks, owner: int, span: Span) -> set[Mode]:
    """Return how an owner has locked parts of a range."""
    return {each.span.mode for each in holdings if each.owner == owner and _overlap(each.span, span)}


def without(holdings: LocalLocks, owner: int, span: Span) -> LocalLocks:
    """Return the locks after an owner has unlocked a range."""
    rest = []
    for each in holdings:
        if each.owner != owner or not _overlap(each.span, span):
            rest.append(each)
            continue
        for start, end in (each.span.start, span.start), (span.end, each.span.end):
            if start < end:
                rest.append(each._replace(span=Span(start, end, each.span.mode)))
    return tuple(rest)


def with_lock(holdings: LocalLocks, new: OwnedSpan) -> LocalLocks:
    """Return the locks after an owner has locked a range. The new lock absorbs the owner's equal neighbours."""
    rest = []
    start, end, mode = new.span
    for each in without(holdings, new.owner, new.span):
        is_equal = each.owner == new.owner and each.span.mode is mode and max(each.span.start, start) < FLOCK_START
        is_adjacent = each.span.end == start or each.span.start == end
        if is_equal and is_adjacent:
            start = min(start, each.span.start)
            end = max(end, each.span.end)
        else:
            rest.append(each)
    return (*rest, new._replace(span=Span(start, end, mode)))


def _overlap(a: Span, b: Span) -> bool:
    return a.start < b.end and b.start < a.end
