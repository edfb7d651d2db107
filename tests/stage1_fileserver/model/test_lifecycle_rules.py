"""The limits of a lifecycle rule's numbers. Servers apply them to log entries, so they must never change."""

import pytest

from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle, parse_lifecycle

NUMBERS = [field for field, default in LifecycleRule._field_defaults.items() if type(default) is int]


@pytest.mark.parametrize("field", NUMBERS)
def test_each_number_is_accepted_exactly_within_its_range(field):
    lowest = -1 if field == "size_above" else 0
    highest = lowest + VERSION_MAX
    for number in (lowest, highest):
        rule = LifecycleRule("id", **{field: number})
        assert parse_lifecycle(encode_lifecycle([rule])) == (rule,)
    for number in (lowest - 1, highest + 1, 1.5, True):
        with pytest.raises(ValueError, match=r"out of range|instead of int"):
            parse_lifecycle(encode_lifecycle([LifecycleRule("id", **{field: number})]))
