"""A multiset of blob ids that takes about 25 bytes for each. In a `set`, an id would take almost ten times as much."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from struct import Struct
from typing import Final

from fileserver.model.blobs import PACKED_ID, BlobId, as_blob_id

SLICES: Final = 150
"""Tables are divided by the numbers of the blobs. Copying or enlarging one of a million would stall the server."""
_NUMBERS_PER_BUCKET: Final = 64 * SLICES
_COUNT: Final = Struct("<I")
_ONCE: Final = _COUNT.pack(1)
_ITEM: Final = Struct(f"{PACKED_ID.format}{_COUNT.size}x")
"""An id, followed by its count."""
_RAW_ITEM: Final = Struct(f"{PACKED_ID.size}s{_COUNT.size}x")


class BlobCounts:
    """Keeps the ids in *buckets*: byte arrays that are short enough to search from end to end."""

    def __init__(self, ids: Iterable[BlobId] = ()) -> None:
        self._slices: Final[list[dict[int, bytearray]]] = [{} for _ in range(SLICES)]
        self.size_bytes = 0
        """The total size of the distinct blobs."""
        self._distinct = 0
        for blob_id in ids:
            self.add(blob_id)

    def __len__(self) -> int:
        """Count the distinct ids."""
        return self._distinct

    def __contains__(self, blob_id: BlobId) -> bool:
        """Return whether an id was added more often than removed."""
        number = blob_id.number
        bucket = self._slices[number % SLICES].get(number // _NUMBERS_PER_BUCKET)
        return bucket is not None and _find(bucket, PACKED_ID.pack(*blob_id)) >= 0

    def __iter__(self) -> Iterator[BlobId]:
        """Yield each id once. An id that is added or removed meanwhile may or may not appear."""
        return chain.from_iterable(map(self.in_slice, range(SLICES)))

    def in_slice(self, number: int) -> Iterator[BlobId]:
        """Iterate over one of the `SLICES`."""
        for bucket in [*self._slices[number].values()]:
            yield from map(as_blob_id, _ITEM.iter_unpack(bytes(bucket)))

    def has_any_in(self, number: int) -> bool:
        """Return whether one of the `SLICES` has an id."""
        return bool(self._slices[number])

    def difference_in(self, number: int, others: Sequence[BlobCounts]) -> Iterator[BlobId]:
        """Yield the ids of a slice that none of the others has. This is far cheaper than looking up each."""
        for key in [*self._slices[number]]:
            items = {*self._packed_ids(number, key)}
            for other in others:
                items.difference_update(other._packed_ids(number, key))  # noqa: SLF001 - the same class
            for (packed,) in sorted(items):
                yield as_blob_id(PACKED_ID.unpack(packed))

    def _packed_ids(self, number: int, key: int) -> Iterator[tuple[bytes]]:
        return _RAW_ITEM.iter_unpack(self._slices[number].get(key, b""))

    def add(self, blob_id: BlobId, *, only_once: bool = False) -> None:
        """Count an id once more, unless it is there and should count ``only_once``."""
        number, size, checksum = blob_id
        buckets = self._slices[number % SLICES]
        key = number // _NUMBERS_PER_BUCKET
        bucket = buckets.get(key)
        if bucket is None:
            bucket = buckets[key] = bytearray()
        packed = PACKED_ID.pack(number, size, checksum)
        offset = _find(bucket, packed)
        if offset < 0:
            bucket += packed + _ONCE
            self._distinct += 1
            self.size_bytes += size
        elif not only_once:
            _add_to_count(bucket, offset, 1)

    def remove(self, blob_id: BlobId) -> None:
        """Count an id once less. It must be there."""
        buckets = self._slices[blob_id.number % SLICES]
        key = blob_id.number // _NUMBERS_PER_BUCKET
        bucket = buckets[key]
        offset = _find(bucket, PACKED_ID.pack(*blob_id))
        assert offset >= 0, "only an id that was added is removed"
        if _add_to_count(bucket, offset, -1) == 0:
            del bucket[offset : offset + _ITEM.size]
            self._distinct -= 1
            self.size_bytes -= blob_id.size
        if not bucket:
            del buckets[key]

    def pop_some(self) -> list[BlobId]:
        """Remove a few ids, whatever their counts, and return them. The multiset must not be empty."""
        buckets = next(filter(None, self._slices))
        _, bucket = buckets.popitem()
        ids = [*map(as_blob_id, _ITEM.iter_unpack(bucket))]
        self._distinct -= len(ids)
        self.size_bytes -= sum(blob_id.size for blob_id in ids)
        return ids

    def count(self, blob_id: BlobId) -> int:
        """Return how often an id is there."""
        if blob_id not in self:
            return 0
        bucket = self._slices[blob_id.number % SLICES][blob_id.number // _NUMBERS_PER_BUCKET]
        return _add_to_count(bucket, _find(bucket, PACKED_ID.pack(*blob_id)), 0)


def _find(bucket: bytearray, packed_id: bytes) -> int:
    """Return the offset of an item, or -1."""
    offset = bucket.find(packed_id)
    while offset > 0 and offset % _ITEM.size:  # A match can straddle two items.
        offset = bucket.find(packed_id, offset + 1)
    return offset


def _add_to_count(bucket: bytearray, offset: int, amount: int) -> int:
    """Change the count of the item at an offset, and return the result."""
    count: int = _COUNT.unpack_from(bucket, offset + PACKED_ID.size)[0] + amount
    _COUNT.pack_into(bucket, offset + PACKED_ID.size, count)
    return count
