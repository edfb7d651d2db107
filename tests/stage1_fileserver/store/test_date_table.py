"""What the store concludes from dates that leap ahead of the cluster clock."""

from __future__ import annotations

from fileserver.model.keeping.kept import DAY_US
from fileserver.store.tables.date_table import LEAPS_MAX, PROBATION_US, DateTable

TODAY_US = 20_000 * DAY_US


def after_leaps(*sizes_us: int) -> DateTable:
    table = DateTable()
    date_us = table.date_batch(0, TODAY_US, 0)
    for size_us in sizes_us:
        date_us = table.date_batch(0, date_us + size_us, date_us)
    return table


def test_a_leap_is_believed_only_after_its_probation() -> None:
    table = after_leaps(DAY_US)
    assert table.passed_us(PROBATION_US - 1) == TODAY_US + PROBATION_US - 1
    assert table.passed_us(PROBATION_US) == TODAY_US + PROBATION_US + DAY_US


def test_only_changes_shortly_before_a_leap_may_be_younger_than_their_dates() -> None:
    table = after_leaps(DAY_US)
    assert table.at_latest_us(TODAY_US - 1) == TODAY_US - 1 + DAY_US
    assert table.at_latest_us(TODAY_US - DAY_US) == TODAY_US - DAY_US


def test_all_doubtful_dates_before_a_leap_may_be_behind() -> None:
    table = after_leaps()
    for day in (1, 2, 3):
        table.date_batch(day * DAY_US, TODAY_US + day * DAY_US, table.date_us, is_doubtful=True)
    table = DateTable.from_numbers(table.numbers())
    table.date_batch(3 * DAY_US, TODAY_US + 43 * DAY_US, table.date_us)
    assert [table.at_latest_us(TODAY_US + day * DAY_US) - TODAY_US for day in (0, 1)] == [0, 41 * DAY_US]


def test_the_smallest_leap_makes_room_for_a_new_one() -> None:
    table = after_leaps(DAY_US, DAY_US // 2, *[DAY_US] * (LEAPS_MAX - 1))
    assert [leap.size_us for leap in table.leaps] == [DAY_US] * LEAPS_MAX
