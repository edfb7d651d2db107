"""Ropes with extents behave like the bytes that they stand for."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.content.blobs import BLOCK_BYTES, Blob, BlobId, as_blocks
from fileserver.model.content.contents import bytes_of, extents_of, is_loose, join_all, join_contents, size_of, slice_of

DATA = Random(0).randbytes(3 * BLOCK_BYTES + 5)
offsets = st.builds(int.__add__, st.sampled_from(range(0, 4 * BLOCK_BYTES, BLOCK_BYTES)), st.integers(0, 6))


def new_blob() -> Blob:
    return Blob(BlobId(1, len(DATA), 0), dict(enumerate(as_blocks([DATA]))))


@given(st.lists(st.tuples(offsets, offsets, st.booleans()), min_size=1, max_size=4), offsets, offsets)
def test_joining_and_cutting(ranges: list[tuple[int, int, bool]], start: int, end: int) -> None:
    whole = (new_blob().whole(),)
    contents = [slice_of(whole, a, b) if is_sealed else DATA[a:b][:BLOCK_BYTES] for a, b, is_sealed in ranges]
    expected = b"".join(DATA[a:b] if is_sealed else DATA[a:b][:BLOCK_BYTES] for a, b, is_sealed in ranges)
    one_by_one = b""
    for content in contents:
        one_by_one = join_contents(one_by_one, content)
    for joined in one_by_one, join_all(contents):
        assert (size_of(joined), bytes_of(joined)) == (len(expected), expected)
        assert bytes_of(slice_of(joined, start, end)) == expected[start:end]
        assert is_loose(joined) == (not [*extents_of(joined)])
        assert isinstance(joined, bytes) or all(joined)


@given(st.lists(offsets, max_size=5))
def test_blocks_do_not_depend_on_how_bytes_were_cut(cuts: list[int]) -> None:
    bounds = [0, *sorted(cuts), 2 * len(DATA)]
    blocks = as_blocks(DATA[start:end] for start, end in zip(bounds, bounds[1:], strict=False))  # noqa: RUF007
    assert blocks == [DATA[start : start + BLOCK_BYTES] for start in range(0, len(DATA), BLOCK_BYTES)]


def test_blocks_are_not_copied() -> None:
    block = DATA[:BLOCK_BYTES]
    assert all(each is block for each in as_blocks([block, block]))


def test_an_extent_needs_only_its_own_blocks() -> None:
    blob = new_blob()
    assert blob.is_in_memory
    del blob.blocks[0]
    assert not blob.is_in_memory
    assert blob.whole()[BLOCK_BYTES - 1 :].from_memory() is None
    assert not blob.was_read
    assert blob.whole()[BLOCK_BYTES : BLOCK_BYTES + 3].from_memory() == [DATA[BLOCK_BYTES : BLOCK_BYTES + 3]]
    assert blob.was_read
    with pytest.raises(KeyError):
        bytes_of((blob.whole(),))


def test_the_sizes_of_blocks() -> None:
    blob_id = new_blob().id
    assert [*map(blob_id.block_bytes, blob_id.block_numbers)] == [BLOCK_BYTES] * 3 + [5]
