"""Remembers the watches and locks that end when their client is closed."""

from __future__ import annotations

import weakref
from typing import Final, Generic, TypeVar

T = TypeVar("T")


class Dependents(Generic[T]):
    """A set that doesn't keep its members alive. Unlike a ``WeakSet``, it can be read while another thread adds one."""

    def __init__(self) -> None:
        self._references: Final[set[weakref.ref[T]]] = set()

    def add(self, member: T) -> None:
        """Remember a member until it is garbage."""
        self._references.add(weakref.ref(member, self._references.discard))

    def members(self) -> list[T]:
        """Return the members that are alive."""
        return [member for reference in self._references.copy() if (member := reference()) is not None]
