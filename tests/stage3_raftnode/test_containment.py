"""Background tasks that fail."""

import pytest
import trio

from raftnode.containment import PAUSE_SECONDS_MAX, keep_running


async def test_a_chore_begins_again_until_it_returns(caplog: pytest.LogCaptureFixture) -> None:
    pauses: list[float] = []

    async def chore() -> None:
        if len(pauses) < 10:
            raise ValueError("a negative timeout")

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    await keep_running(chore, sleep)
    assert (pauses[:3], pauses[-1]) == ([0.25, 0.5, 1], PAUSE_SECONDS_MAX)
    assert caplog.text.count("ValueError: a negative timeout") == 10


async def test_a_chore_can_be_cancelled(caplog: pytest.LogCaptureFixture) -> None:
    with trio.move_on_after(0):
        await keep_running(trio.sleep_forever, trio.sleep)
    assert not caplog.records
