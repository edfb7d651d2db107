"""A Unix time is told apart from a long expiry."""

import pytest

from fileserver.model.files import describe_timestamp, is_timestamp

pytestmark = pytest.mark.covered

NOW = 1_800_000_000
YEAR = 365 * 24 * 3600


@pytest.mark.parametrize("number", [NOW - 60, NOW + YEAR, (NOW + 60) * 1000])
def test_a_date_near_the_present_is_a_timestamp(number):
    assert is_timestamp(number, lambda: NOW)
    assert str(number) in describe_timestamp(number)


@pytest.mark.parametrize("number", [0, YEAR, 10 * YEAR, 100 * YEAR])
def test_a_long_expiry_is_not(number):
    assert not is_timestamp(number, lambda: NOW)
