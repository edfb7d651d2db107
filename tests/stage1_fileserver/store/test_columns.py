"""Columns of numbers."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.store.formats.columns import pack_numbers, unpack_numbers


@given(st.lists(st.integers(0, 2**64 - 1)))
def test_numbers_come_back(numbers: list[int]) -> None:
    assert unpack_numbers(pack_numbers(numbers), len(numbers)) == numbers


def test_zeros_are_encoded_as_one_zero() -> None:
    assert pack_numbers([0, 0, 0]) == 0
    assert unpack_numbers(0, 3) == [0, 0, 0]


@pytest.mark.parametrize("column", [1, False, b"", bytes(7), bytes(16), [0], None])
def test_invalid_columns_are_refused(column: object) -> None:
    with pytest.raises(ValueError, match="column of numbers"):
        unpack_numbers(column, 1)
