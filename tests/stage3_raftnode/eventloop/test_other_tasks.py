"""Under a server's clock the loop blocks in its own poller, but Trio's other tasks still run when they need to."""

from __future__ import annotations

import os
import signal
from collections.abc import Awaitable, Callable

import pytest
import trio

from raftnode.eventloop import loop as loop_module
from raftnode.eventloop.clock import WakingClock
from raftnode.eventloop.loop import EventLoop
from raftnode.eventloop.other_tasks import trio_descriptor

PATIENCE_SECONDS = 30


class Passes(trio.abc.Instrument):
    """Counts the passes of Trio's scheduler."""

    count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1


def beside_loop(task: Callable[[EventLoop], Awaitable[None]], turn: Callable[[], None] = lambda: None) -> int:
    """Run a task next to a loop that has no deadline of its own; return how many passes Trio's scheduler has made."""
    passes = Passes()

    async def main() -> None:
        loop = EventLoop(WakingClock.now_us)
        with trio.fail_after(PATIENCE_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(loop.run, turn)
                await task(loop)
                await trio.lowlevel.checkpoint()  # Raises if only the timeout has woken the loop.
                nursery.cancel_scope.cancel()
        loop.close()

    trio.run(main, clock=WakingClock(), instruments=[passes])
    return passes.count


@pytest.mark.linux("/proc")
async def test_the_descriptor_of_trios_epoll_is_found() -> None:
    """Otherwise servers still work, but much more slowly."""
    assert os.readlink(f"/proc/self/fd/{trio_descriptor()}") == "anon_inode:[eventpoll]"


@pytest.mark.parametrize(("find", "warnings"), [(trio_descriptor, 0), (lambda: None, 1)])
@pytest.mark.linux("epoll")
def test_a_server_warns_if_it_has_to_wait_through_trio(find, warnings, monkeypatch, caplog) -> None:
    monkeypatch.setattr(loop_module, "trio_descriptor", find)
    has_turned = trio.Event()

    async def task(loop: EventLoop) -> None:
        loop.wake()
        await has_turned.wait()

    beside_loop(task, has_turned.set)
    assert caplog.text.count("requests take more processor time") == warnings


@pytest.fixture(params=[trio_descriptor, lambda: None], ids=["blocking", "without epoll"])
def _both_ways(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop_module, "trio_descriptor", request.param)


@pytest.mark.usefixtures("_both_ways")
def test_deadlines_threads_and_signals_reach_other_tasks() -> None:
    async def task(_loop: EventLoop) -> None:
        with trio.open_signal_receiver(signal.SIGUSR1) as signals:
            for number in range(50):  # Trio runs tasks in a random order.
                await trio.sleep(0.0001)
                assert await trio.to_thread.run_sync(int, str(number)) == number
                await trio.to_thread.run_sync(os.kill, os.getpid(), signal.SIGUSR1)
                assert await anext(signals) == signal.SIGUSR1

    beside_loop(task)


@pytest.mark.usefixtures("_both_ways")
def test_tasks_and_turns_wake_each_other() -> None:
    turned = [trio.Event()]

    async def task(loop: EventLoop) -> None:
        for _ in range(100):
            turned[0] = trio.Event()
            loop.wake()
            await turned[0].wait()

    beside_loop(task, lambda: turned[0].set())  # noqa: PLW0108 - the event changes


@pytest.mark.usefixtures("_both_ways")
def test_other_tasks_run_while_the_loop_never_rests() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"never read")

    async def task(loop: EventLoop) -> None:
        loop.add(reading, loop.wake)
        await trio.to_thread.run_sync(lambda: None)
        await trio.sleep(0.001)

    beside_loop(task)
    os.close(reading)
    os.close(writing)


@pytest.mark.linux("epoll")
def test_messages_cost_no_passes_of_the_scheduler() -> None:
    """Not even messages that the loop has to wait for."""
    read_in, write_in = os.pipe()
    read_out, write_out = os.pipe()

    def converse() -> None:
        for _ in range(5_000):
            os.write(write_in, b"x")
            assert os.read(read_out, 1) == b"x"

    async def task(loop: EventLoop) -> None:
        loop.add(read_in, lambda: os.write(write_out, os.read(read_in, 1)))
        await trio.to_thread.run_sync(converse)

    assert beside_loop(task) < 30
    for descriptor in (read_in, write_in, read_out, write_out):
        os.close(descriptor)
