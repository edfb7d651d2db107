"""Cuts work on many blobs into batches. A trip to a thread or a server costs far more than a small blob's bytes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

_T = TypeVar("_T")


class BatchLimits(NamedTuple):
    """How large a batch may be. An item that is too large by itself is a batch of one."""

    items_max: int
    bytes_max: int

    def split(self, items: Iterable[_T], size_of: Callable[[_T], int]) -> Iterator[list[_T]]:
        """Yield all items in order, in batches that aren't empty."""
        batch: list[_T] = []
        batch_bytes = 0
        for item in items:
            size_bytes = size_of(item)
            if batch and (len(batch) == self.items_max or batch_bytes + size_bytes > self.bytes_max):
                yield batch
                batch = []
                batch_bytes = 0
            batch.append(item)
            batch_bytes += size_bytes
        if batch:
            yield batch
