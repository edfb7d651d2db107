"""The cache stays within its limit, and keeps what is being read."""

from __future__ import annotations

from fileserver.model.content.blobs import Blob, BlobId
from fileserver.server.blobs.cache import STEPS_MAX, BlobCache
from fileserver.store.content.blob_table import BlobTable


class Server:
    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.table = BlobTable()
        self.cache = BlobCache(self.table, lambda: self.limit_bytes)
        self.blobs: list[Blob] = []

    def add(self, count: int = 1) -> None:
        for _ in range(count):
            self.blobs.append(self.table.open(BlobId(len(self.blobs), 10, 0)))
            self.cache.add(self.blobs[-1], {0: bytes(10)})

    @property
    def in_memory(self) -> list[int]:
        return [blob.id.number for blob in self.blobs if blob.is_in_memory]


def test_the_oldest_unread_blob_goes_first() -> None:
    server = Server(30)
    server.add(3)
    assert not server.cache.has_room(1)
    server.blobs[0].whole().from_memory()
    server.add()
    assert (server.in_memory, server.cache.size_bytes) == ([0, 2, 3], 30)


def test_a_lower_limit_takes_effect_even_if_everything_was_read() -> None:
    server = Server(30)
    server.add(3)
    server.blobs.pop()
    for blob in server.blobs:
        blob.whole().from_memory()
    server.limit_bytes = -5
    server.cache.trim()
    assert (server.in_memory, server.cache.size_bytes) == ([], 0)


def test_a_blob_counts_once_and_stays_in_memory_when_it_is_forgotten() -> None:
    server = Server(10)
    server.add()
    server.cache.add(server.blobs[0])
    server.cache.forget(server.blobs[0].id)
    assert server.cache.has_room(10)
    server.add(2)
    assert server.in_memory == [0, 2]


def test_a_large_cache_shrinks_in_steps() -> None:
    server = Server(1 << 30)
    server.add(2 * STEPS_MAX)
    server.limit_bytes = 0
    assert (server.cache.trim(), len(server.in_memory)) == (False, STEPS_MAX)
    assert (server.cache.trim(), server.in_memory) == (True, [])


def test_one_eviction_does_not_search_a_large_cache_in_which_everything_was_read() -> None:
    server = Server(20 * STEPS_MAX)
    server.add(2 * STEPS_MAX)
    for blob in server.blobs:
        blob.whole().from_memory()
    server.add()
    assert sum(blob.was_read for blob in server.blobs) == STEPS_MAX
    assert server.cache.size_bytes == server.limit_bytes
