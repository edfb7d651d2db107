"""Contents and ropes."""

from __future__ import annotations

from itertools import accumulate, pairwise

from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.content.contents import (
    PIECE_BYTES,
    Content,
    add_piece,
    as_content,
    bytes_of,
    content_of,
    cut,
    join_all,
    join_contents,
    pieces_of,
    size_of,
    slice_from_end,
    slice_of,
)

LENGTHS = st.sampled_from([0, 1, 2, 1000, PIECE_BYTES // 2, PIECE_BYTES - 1, PIECE_BYTES])


def check_content(content: Content) -> bytes:
    """Check the invariants and return the content in one piece."""
    pieces = pieces_of(content)
    assert isinstance(content, bytes) == (len(pieces) == 1)
    assert all(len(piece) <= PIECE_BYTES for piece in pieces)
    for left, right in pairwise(pieces):
        assert len(left) + len(right) > PIECE_BYTES
    return b"".join(pieces)


@given(st.lists(LENGTHS, max_size=6))
def test_pieces_of_any_length_make_a_rope_without_small_neighbours(lengths: list[int]) -> None:
    pieces: list[bytes] = []
    for number, length in enumerate(lengths):
        add_piece(pieces, bytes([number]) * length)
    whole = b"".join(bytes([number]) * length for number, length in enumerate(lengths))
    assert check_content(content_of(pieces)) == whole


@given(st.integers(0, 3 * PIECE_BYTES), st.integers(0, 3 * PIECE_BYTES))
def test_joined_contents_keep_the_invariants(left_size: int, right_size: int) -> None:
    left, right = content_of(cut(b"l" * left_size)), content_of(cut(b"r" * right_size))
    joined = join_contents(left, right)
    assert check_content(joined) == b"l" * left_size + b"r" * right_size


def test_joining_shares_the_pieces() -> None:
    left, right = content_of(cut(b"l" * 2 * PIECE_BYTES)), content_of(cut(b"r" * 2 * PIECE_BYTES))
    joined = join_contents(left, right)
    assert [id(piece) for piece in joined] == [id(piece) for piece in (*left, *right)]


def test_an_empty_content_has_one_empty_piece() -> None:
    assert cut(b"") == (b"",)
    assert content_of([]) == b""


@given(st.integers(0, 3 * PIECE_BYTES), st.integers(0, 3 * PIECE_BYTES), st.integers(0, 3 * PIECE_BYTES))
def test_a_part_is_like_a_slice(size: int, start: int, end: int) -> None:
    data = (bytes(range(251)) * 2000)[:size]
    content = as_content(data)
    assert (check_content(content), size_of(content)) == (data, size)
    assert check_content(slice_of(content, start, end)) == data[start:end]


def test_content_in_one_piece() -> None:
    data = bytes(range(256)) * 1000
    assert bytes_of(data) is data
    assert bytes_of(cut(data)) == data


@given(st.lists(st.sampled_from([1, 70_000, PIECE_BYTES]), max_size=5), st.data())
def test_a_part_is_the_same_from_either_end(sizes: list[int], data: st.DataObject) -> None:
    content = join_all(bytes([number]) * size for number, size in enumerate(sizes))
    bounds = st.sampled_from([0, *accumulate(sizes)]) | st.integers(0, sum(sizes))
    start, end = sorted((data.draw(bounds), data.draw(bounds)))
    assert bytes_of(slice_from_end(content, sum(sizes), start, end)) == bytes_of(content)[start:end]
