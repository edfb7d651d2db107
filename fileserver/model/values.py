"""The decorator for the model's types."""

from __future__ import annotations

from typing import TypeVar, dataclass_transform

import attrs

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def value(cls: type[T]) -> type[T]:
    """Turn a class into an immutable value with named fields.

    Only mypy enforces the immutability. Every request creates several values, and ``attrs.frozen`` would take twice as
    long to construct them.
    """
    return attrs.define(cls, unsafe_hash=True, weakref_slot=False)


def replace(original: T, /, **fields: object) -> T:
    """Return a copy of a value with some fields replaced. mypy doesn't let ``attrs.evolve`` take values."""
    return attrs.evolve(original, **fields)  # type: ignore[misc]
