"""When a connection gets a slot, and which one it replaces."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from raftnode.network.sockets.connection_limiter import ConnectionLimiter

pytestmark = pytest.mark.covered


async def connect(limiter: ConnectionLimiter, seconds: float, *, task_status: trio.TaskStatus[None]) -> None:
    """Occupy a slot for this long, unless replaced."""
    with limiter.occupy():
        task_status.started()
        await trio.sleep(seconds)


async def test_a_released_slot_is_available_at_once(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    limiter = ConnectionLimiter(2, guaranteed_seconds=10)
    began_at = trio.current_time()
    await nursery.start(connect, limiter, 20)
    await limiter.wait_for_slot()
    await nursery.start(connect, limiter, 3)
    assert trio.current_time() == began_at
    await limiter.wait_for_slot()
    assert trio.current_time() == began_at + 3


async def test_the_oldest_connection_is_replaced_after_its_time(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    limiter = ConnectionLimiter(1, guaranteed_seconds=10)
    began_at = trio.current_time()
    await nursery.start(connect, limiter, 1000)
    await limiter.wait_for_slot()
    assert trio.current_time() == began_at + 10
    await nursery.start(connect, limiter, 1)
    await limiter.wait_for_slot()
    assert trio.current_time() == began_at + 11


async def test_a_connection_too_many_does_not_cut_the_guaranteed_time(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    limiter = ConnectionLimiter(1, guaranteed_seconds=10)
    with limiter.occupy() as first:
        await nursery.start(connect, limiter, 1)
        await trio.sleep(9)
    assert not first.cancelled_caught


async def test_connections_too_many_do_not_add_up(autojump_clock: MockClock) -> None:
    limiter = ConnectionLimiter(4, guaranteed_seconds=10)
    async with trio.open_nursery() as connections:
        for _ in range(4):
            await connections.start(connect, limiter, 1000)
            await trio.sleep(2)
        for _ in range(20):
            await limiter.wait_for_slot()
            for _ in range(2):  # The second is accepted before the first is counted.
                await connections.start(connect, limiter, 1000)
            await trio.sleep(0.1)
            assert len(connections.child_tasks) <= 5
        connections.cancel_scope.cancel()
