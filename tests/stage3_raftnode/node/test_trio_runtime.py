"""The clock of the servers."""

from __future__ import annotations

import time

import pytest
import trio

from raftnode.eventloop.clock import WakingClock
from raftnode.node.trio_runtime import TrioRuntime, monotonic_us


@pytest.mark.linux("CLOCK_BOOTTIME")
def test_the_clock_advances_while_the_machine_is_suspended(monkeypatch: pytest.MonkeyPatch) -> None:
    now = {time.CLOCK_BOOTTIME: 5000.0, time.CLOCK_MONOTONIC: 100.0}
    monkeypatch.setattr(time, "clock_gettime", now.__getitem__)
    clock = WakingClock()
    assert clock.current_time() == 5000.0
    assert clock.deadline_to_sleep_time(5001.5) == 1.5


def test_the_runtime_uses_this_clock_in_microseconds() -> None:
    async def look() -> None:
        now_us = TrioRuntime().now_us
        before_us = monotonic_us()
        begun_us = now_us()
        await trio.sleep(0.001)
        assert before_us <= begun_us <= now_us() - 1000
        assert now_us() <= monotonic_us()

    trio.run(look, clock=WakingClock())
