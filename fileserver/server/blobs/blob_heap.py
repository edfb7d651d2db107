"""A priority queue of blob ids that stays compact when it has millions, as it does after an interrupted catch-up."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from typing import Final

from fileserver.model.content.blobs import PACKED_ID, BlobId, pack_ids, unpack_ids

GROUP_NUMBERS: Final = 4096


class BlobHeap:
    """Returns the lowest id first. An id that is pushed repeatedly comes out at least once."""

    def __init__(self, ids: Iterable[BlobId]) -> None:
        self._heap: Final[list[BlobId]] = []
        self._groups: Final[dict[int, bytearray]] = {}
        """The packed ids that overflowed the heap, by the start of their range of numbers."""
        self._starts: Final[list[int]] = []
        """A heap of those starts."""
        for blob_id in ids:
            self.push(blob_id)

    def __bool__(self) -> bool:
        """Return whether any id is left."""
        return bool(self._heap or self._groups)

    def push(self, blob_id: BlobId) -> None:
        """Add an id."""
        if len(self._heap) < GROUP_NUMBERS:
            heappush(self._heap, blob_id)
            return
        start = blob_id.number - blob_id.number % GROUP_NUMBERS
        if start not in self._groups:
            self._groups[start] = bytearray()
            heappush(self._starts, start)
        group = self._groups[start]
        group += PACKED_ID.pack(*blob_id)
        if len(group) % (2 * GROUP_NUMBERS * PACKED_ID.size) == 0:  # Each failed catch-up pushes the same ids again.
            group[:] = pack_ids({*unpack_ids(bytes(group))})

    def lowest(self) -> BlobId:
        """Return the lowest id. There must be one."""
        self._refill()
        return self._heap[0]

    def pop(self) -> BlobId:
        """Remove the lowest id, and return it."""
        self._refill()
        return heappop(self._heap)

    def _refill(self) -> None:
        """Unpack the first group if it may have the lowest id."""
        if self._starts and (not self._heap or self._starts[0] <= self._heap[0].number):
            group = self._groups.pop(heappop(self._starts))
            for blob_id in unpack_ids(bytes(group)):
                heappush(self._heap, blob_id)
