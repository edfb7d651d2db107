"""Lasting objects are hidden from the garbage collector once they make it slow."""

from __future__ import annotations

import gc
import weakref
from itertools import count

import pytest

from fileserver.host.process.collector import INTERVAL_SECONDS, MANY_OBJECTS, Collector, loading
from fileserver.model.content.blobs import BlobId
from fileserver.store.content.blob_table import BlobTable


def is_visited(container: object) -> bool:
    return any(each is container for each in gc.get_objects())


def slow_collector() -> Collector:
    """Return a collector for which each collection takes a second."""
    return Collector(count().__next__)


def test_blobs_are_hidden_after_a_slow_collection_and_still_freed() -> None:
    table, collector = BlobTable(), slow_collector()
    blob = table.open(BlobId(1, 1, 0))
    collector.tick()
    collector.tick()
    assert not is_visited(blob)
    del blob
    table.forget_freed()
    assert table.ids() == []


def test_a_table_of_plain_tuples_stays_hidden_while_it_changes() -> None:
    files, collector = {}, slow_collector()
    for version in range(3):
        collector.tick()
        files[version] = version, b"content"
    assert not is_visited(files)


def test_garbage_is_collected_before_it_could_be_frozen() -> None:
    class Cycle:
        def __init__(self) -> None:
            self.itself = self

    collector = slow_collector()
    for _ in range(2):
        garbage = weakref.ref(Cycle())
        collector.tick()
        assert garbage() is None


def test_fast_collections_freeze_nothing() -> None:
    now = [0.0]
    collector = Collector(lambda: now[0])
    for _ in range(5):
        now[0] += INTERVAL_SECONDS * 0.6
        collector.tick()
    assert is_visited(now)


@pytest.mark.parametrize("objects", [10, 2 * MANY_OBJECTS])
def test_loading_freezes_only_many_objects(objects: int) -> None:
    with loading():
        loaded = [[] for _ in range(objects)]
    assert gc.isenabled()
    assert is_visited(loaded) == (objects == 10)
