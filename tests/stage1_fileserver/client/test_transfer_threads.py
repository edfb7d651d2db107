"""Blocking calls of ``put`` and ``get``."""

import asyncio
import os
import threading
from contextlib import closing

import pytest

from fileserver.client.transfer.file_systems import FileSystems
from fileserver.client.transfer.local import Directory
from fileserver.client.transfer.target import Replacement, Target
from fileserver.client.transfer.threads import in_thread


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


def test_downloads_are_kept_if_their_flush_is_cancelled(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(FileSystems, "can_flush_whole", lambda *_: True)
    monkeypatch.setattr("fileserver.client.transfer.target.flush_whole", lambda _: None)
    monkeypatch.setattr("fileserver.client.transfer.target._FEW_FILES", 0)
    outcomes: list[OSError | None] = []

    async def download(target: Target) -> None:
        target.open(None)
        async with target.replacing(Replacement(b"file", None, None, None, outcomes.append)) as file:
            file.write(b"content")
        flushing = asyncio.create_task(target.publish_group())
        await asyncio.sleep(0)
        flushing.cancel()
        await asyncio.wait([flushing])
        await target.publish_group()
        target.tidy()

    with closing(Directory(bytes(tmp_path))) as directory:
        asyncio.run(download(Target(directory, pytest.fail, may_unlock=False)))
    assert (outcomes, (tmp_path / "file").read_text()) == ([None], "content")
