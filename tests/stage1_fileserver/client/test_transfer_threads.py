"""Blocking calls of ``put`` and ``get``."""

import asyncio
import os
import threading

import pytest

from fileserver.client.sync.threads import in_thread


def test_the_task_gets_the_error_of_the_call(tmp_path) -> None:
    with pytest.raises(FileNotFoundError):
        asyncio.run(in_thread(os.stat, tmp_path / "missing"))


def test_a_cancelled_task_leaves_no_call_running() -> None:
    may_return = threading.Event()
    threads = []

    def call() -> None:
        threads.append(threading.current_thread())
        may_return.wait(60)

    async def cancel_during_call() -> None:
        task = asyncio.create_task(in_thread(call))
        await asyncio.sleep(0)
        task.cancel()
        threading.Timer(0.05, may_return.set).start()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert [each.is_alive() for each in threads] == [False]

    asyncio.run(cancel_during_call())
