"""The queue of unused blobs keeps its order when it packs ids."""

from __future__ import annotations

from random import Random

from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs import blob_heap
from fileserver.server.blobs.blob_heap import BlobHeap


def test_ids_come_out_in_order_and_repetitions_do_not_pile_up(monkeypatch) -> None:
    monkeypatch.setattr(blob_heap, "GROUP_NUMBERS", 8)
    ids = [BlobId(number, 1, 0) for number in Random(0).sample(range(1, 300), 200)]
    heap = BlobHeap(10 * ids)
    popped = []
    while heap:
        popped.append(heap.lowest())
        assert heap.pop() == popped[-1]
    assert popped == sorted(popped)
    assert {*popped} == {*ids}
    assert len(popped) < 3 * len(ids)
