"""Comparisons that report the first difference."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import zip_longest
from typing import Any


class BrokenInvariant(AssertionError):
    """The store contradicts itself, because of a bug or faulty memory."""


def require(holds: bool, problem: str) -> None:
    """Raise `BrokenInvariant` unless a condition holds."""
    if not holds:
        raise BrokenInvariant(problem)


def require_equal(subject: str, stored: object, recomputed: object) -> None:
    """Compare a value that the store maintains with the one that follows from its data."""
    if stored != recomputed:
        raise BrokenInvariant(f"{subject}: found {stored!r:.200}, expected {recomputed!r:.200}")


def require_same_order(subject: str, stored: Iterable[object], recomputed: Iterable[object]) -> None:
    """Compare two sequences."""
    for found, expected in zip_longest(stored, recomputed):
        require_equal(subject, found, expected)


def require_same_entries(subject: str, stored: Mapping[Any, object], recomputed: Mapping[Any, object]) -> None:
    """Compare two mappings, whatever their order."""
    for key in sorted({*stored, *recomputed}):
        require_equal(subject, (key, stored.get(key)), (key, recomputed.get(key)))
