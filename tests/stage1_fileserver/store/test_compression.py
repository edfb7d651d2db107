"""Compression of batches."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import content_in
from fileserver.store.formats.batches import BadBatch
from fileserver.store.formats.compression import CONTENT_BYTES_MIN, compress_block, decompress_block
from tests.support.old_batches import encode_batch
from tests.support.store.commands import cas, decoded, write

VERSIONS = pytest.mark.parametrize("version", [1, 2])
TEXT = b"".join(b"line %d of a text that tells something\n" % number for number in range(2000))
NOISE = random.Random(1).randbytes(1 << 16)


def batch(version: int, *contents: bytes, compress: bool = True) -> bytes:
    """Return a batch that writes each content; every tenth with a cas."""
    proposals = [cas(b"n", 0, each) if place % 10 == 1 else write(b"n", each) for place, each in enumerate(contents)]
    return encode_batch(proposals, version, compress=compress)


def contents_of(payload: bytes) -> list[bytes]:
    return [content_in(proposal.commands[0]) for proposal in decoded(payload)]


@VERSIONS
def test_text_shrinks_to_less_than_half(version: int) -> None:
    contents = [TEXT[:16384], TEXT[16384:50000]]
    payload = batch(version, *contents)
    assert len(payload) < 25_000
    assert contents_of(payload) == contents


@VERSIONS
def test_small_files_are_compressed_together(version: int) -> None:
    contents = [b'{"name": "server-%d", "role": "follower", "healthy": true}' % number for number in range(200)]
    payload = batch(version, *contents)
    assert len(payload) < sum(map(len, contents)) / 2
    assert contents_of(payload) == contents


@VERSIONS
def test_compression_can_be_switched_off(version: int) -> None:
    assert TEXT in batch(version, TEXT, compress=False)


@VERSIONS
@pytest.mark.parametrize(
    ("contents", "is_compressed"),
    [
        pytest.param([TEXT[:CONTENT_BYTES_MIN]], True, id="enough"),
        pytest.param([TEXT[: CONTENT_BYTES_MIN - 1]], False, id="too little"),
        pytest.param([TEXT[at : at + 64] for at in range(0, CONTENT_BYTES_MIN, 64)], True, id="many small ones"),
        pytest.param([NOISE], False, id="noise"),
        pytest.param([NOISE, bytes(9000)], False, id="too little saved"),
        pytest.param([NOISE, bytes(12000)], True, id="enough saved"),
        pytest.param([], False, id="nothing"),
    ],
)
def test_compression_is_used_only_if_it_saves_enough(version: int, contents: list[bytes], is_compressed: bool) -> None:
    assert (batch(version, *contents) != batch(version, *contents, compress=False)) == is_compressed


@VERSIONS
@given(
    st.lists(
        st.builds(
            lambda pool, start, size: pool[start : start + size],
            st.sampled_from([TEXT, NOISE, bytes(20_000)]),
            st.integers(0, 10_000),
            st.integers(0, 20_000),
        ),
        max_size=6,
    )
)
def test_content_comes_back(version: int, contents: list[bytes]) -> None:
    assert contents_of(batch(version, *contents)) == contents


def damaged(packed: bytes, place: int) -> bytes:
    return packed[:place] + bytes((packed[place] ^ 0xFF,)) + packed[place + 1 :]


PACKED = compress_block(TEXT) or b""


@pytest.mark.parametrize(
    ("packed", "total_bytes"),
    [
        pytest.param(PACKED, len(TEXT) - 1, id="longer"),
        pytest.param(PACKED, len(TEXT) + 1, id="shorter"),
        pytest.param(PACKED[:-1], len(TEXT), id="cut off"),
        pytest.param(damaged(PACKED, 0), len(TEXT), id="damaged"),
        pytest.param(b"", 0, id="nothing"),
        pytest.param(b"x" * 100, 100 * 255 + 1, id="more than there can be"),
        pytest.param(bytes(1 << 24), 1 << 31, id="more than LZ4 knows"),
    ],
)
def test_invalid_data_is_refused(packed: bytes, total_bytes: int) -> None:
    with pytest.raises(ValueError, match="compressed"):
        decompress_block(packed, total_bytes)


@VERSIONS
def test_a_batch_with_invalid_data_is_refused(version: int) -> None:
    payload = batch(version, TEXT)
    for bad in (payload[:-1], payload + b"x", payload[:-5000], payload[:12]):
        with pytest.raises(BadBatch):
            decoded(bad)


def test_a_large_block_is_judged_by_samples() -> None:
    noise = random.Random(2).randbytes(1 << 17)
    assert compress_block(noise) is None
    mixed = noise + TEXT + TEXT
    assert decompress_block(compress_block(mixed), len(mixed)) == mixed
