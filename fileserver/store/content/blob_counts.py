"""A multiset of blob ids that takes about 17 bytes for each. In a `set`, an id would take over ten times as much."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from struct import Struct
from typing import Final

from fileserver.model.content.blobs import BlobId, IdFields, as_blob_id

SLICES: Final = 150
"""Tables are divided by the numbers of the blobs. Copying or enlarging one of a million would stall the server."""
_ROWS: Final = 64
_COUNT: Final = Struct("<I")
_ONCE: Final = _COUNT.pack(1)
_SHORT_ID: Final = Struct("<BII")
"""An id with only the *row* of its number within its bucket. The slice and the bucket's key imply the rest."""
_ITEM: Final = Struct(f"{_SHORT_ID.size}s{_COUNT.size}x")
"""A short id, followed by its count."""


class BlobCounts:
    """Keeps the ids in *buckets*: byte arrays that are short enough to search from end to end."""

    def __init__(self, ids: Iterable[IdFields] = ()) -> None:
        self._slices: Final[list[dict[int, bytearray]]] = [{} for _ in range(SLICES)]
        self.size_bytes = 0
        """The total size of the distinct blobs."""
        self._distinct = 0
        self.update(ids)

    def __len__(self) -> int:
        """Count the distinct ids."""
        return self._distinct

    def __contains__(self, blob_id: BlobId) -> bool:
        """Return whether an id was added more often than removed."""
        number, key, short_id = _split(blob_id)
        bucket = self._slices[number].get(key)
        return bucket is not None and _find(bucket, short_id) >= 0

    def __iter__(self) -> Iterator[BlobId]:
        """Yield each id once. An id that is added or removed meanwhile may or may not appear."""
        return chain.from_iterable(map(self.in_slice, range(SLICES)))

    def in_slice(self, number: int) -> Iterator[BlobId]:
        """Iterate over one of the `SLICES`."""
        return self.difference_in(number, ())

    def has_any_in(self, number: int) -> bool:
        """Return whether one of the `SLICES` has an id."""
        return bool(self._slices[number])

    def difference_in(self, number: int, others: Sequence[BlobCounts]) -> Iterator[BlobId]:
        """Yield the ids of a slice that none of the others has. This is far cheaper than looking up each."""
        for key in [*self._slices[number]]:
            items = {*self._short_ids(number, key)}
            for other in others:
                items.difference_update(other._short_ids(number, key))  # noqa: SLF001 - the same class
            for (short_id,) in sorted(items):
                yield _join(number, key, short_id)

    def _short_ids(self, number: int, key: int) -> Iterator[tuple[bytes]]:
        return _ITEM.iter_unpack(self._slices[number].get(key, b""))

    def add(self, blob_id: BlobId) -> None:
        """Count an id once more."""
        self.update((blob_id,))

    def update(self, ids: Iterable[IdFields], *, only_once: bool = False) -> None:
        """Count each id once more, unless it is there and should count ``only_once``."""
        for number, size, checksum in ids:
            # A start comes here twice for every blob, so `_split` is inlined and new ids skip `_find`.
            row = number // SLICES
            buckets = self._slices[number % SLICES]
            key = row // _ROWS
            short_id = _SHORT_ID.pack(row % _ROWS, size, checksum)
            bucket = buckets.get(key)
            if bucket is None:
                bucket = buckets[key] = bytearray()
            if bucket.find(short_id) < 0 or (offset := _find(bucket, short_id)) < 0:
                bucket += short_id + _ONCE
                self._distinct += 1
                self.size_bytes += size
            elif not only_once:
                _add_to_count(bucket, offset, 1)

    def remove(self, blob_id: BlobId) -> None:
        """Count an id once less. It must be there."""
        number, key, short_id = _split(blob_id)
        buckets = self._slices[number]
        bucket = buckets[key]
        offset = _find(bucket, short_id)
        assert offset >= 0, "only an id that was added is removed"
        if _add_to_count(bucket, offset, -1) == 0:
            del bucket[offset : offset + _ITEM.size]
            self._distinct -= 1
            self.size_bytes -= blob_id.size
        if not bucket:
            del buckets[key]

    def pop_some(self) -> list[BlobId]:
        """Remove a few ids, whatever their counts, and return them. The multiset must not be empty."""
        number = next(filter(self.has_any_in, range(SLICES)))
        key, bucket = self._slices[number].popitem()
        ids = [_join(number, key, short_id) for (short_id,) in _ITEM.iter_unpack(bucket)]
        self._distinct -= len(ids)
        self.size_bytes -= sum(blob_id.size for blob_id in ids)
        return ids

    def count(self, blob_id: BlobId) -> int:
        """Return how often an id is there."""
        if blob_id not in self:
            return 0
        number, key, short_id = _split(blob_id)
        bucket = self._slices[number][key]
        return _add_to_count(bucket, _find(bucket, short_id), 0)


def _split(blob_id: BlobId) -> tuple[int, int, bytes]:
    """Return the number of an id's slice, the key of its bucket, and its short form."""
    number, size, checksum = blob_id
    row = number // SLICES
    return number % SLICES, row // _ROWS, _SHORT_ID.pack(row % _ROWS, size, checksum)


def _join(slice_number: int, key: int, short_id: bytes) -> BlobId:
    """Undo `_split`."""
    row, size, checksum = _SHORT_ID.unpack(short_id)
    number = (key * _ROWS + row) * SLICES + slice_number
    return as_blob_id((number, size, checksum))


def _find(bucket: bytearray, short_id: bytes) -> int:
    """Return the offset of an item, or -1."""
    offset = bucket.find(short_id)
    while offset > 0 and offset % _ITEM.size:  # A match can straddle two items.
        offset = bucket.find(short_id, offset + 1)
    return offset


def _add_to_count(bucket: bytearray, offset: int, amount: int) -> int:
    """Change the count of the item at an offset, and return the result."""
    count: int = _COUNT.unpack_from(bucket, offset + _SHORT_ID.size)[0] + amount
    _COUNT.pack_into(bucket, offset + _SHORT_ID.size, count)
    return count
