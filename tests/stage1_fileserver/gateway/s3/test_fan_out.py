"""One request works on a bounded number of its items at a time."""

import asyncio

import pytest

from fileserver.gateway.s3.api.fan_out import TASKS_MAX, for_each


def test_items_are_begun_in_order_with_a_bounded_number_of_tasks() -> None:
    begun = []
    task_counts = []

    async def double(number: int) -> int:
        begun.append(number)
        task_counts.append(len(asyncio.all_tasks()) - 1)
        await asyncio.sleep(0)
        return 2 * number

    assert asyncio.run(for_each(double, range(1000))) == [*range(0, 2000, 2)]
    assert begun == [*range(1000)]
    assert max(task_counts) == TASKS_MAX


def test_no_batch_begins_after_a_failure() -> None:
    begun = []

    async def invert(number: int) -> float:
        begun.append(number)
        return 1 / number

    with pytest.raises(ZeroDivisionError):
        asyncio.run(for_each(invert, range(1000)))
    assert len(begun) == TASKS_MAX
