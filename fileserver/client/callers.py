"""Identifies threads and tasks by their objects. Their ids won't do, because those are reused."""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress


def current_job() -> object:
    """Identify the running job of a ``ThreadPoolExecutor``, or else the thread.

    ``run_in_executor`` runs unrelated jobs in the same thread and context, so only their stack frames tell them apart.
    """
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_globals.get("__name__") == "concurrent.futures.thread":
            return frame
        frame = frame.f_back
    return threading.current_thread()


def current_task() -> object:
    """Return the running task of Trio or asyncio; None outside of a task."""
    for name in ("trio.lowlevel", "asyncio"):  # Trio comes first, since it can run as a guest of asyncio.
        if name in sys.modules:
            with suppress(RuntimeError):
                return sys.modules[name].current_task()
    return None


def all_tasks() -> Iterator[object]:
    """Yield the tasks of the running event loop."""
    import asyncio  # noqa: PLC0415 - blocking programs needn't wait for this

    import sniffio  # noqa: PLC0415 - likewise

    if sniffio.current_async_library() == "asyncio":
        yield from asyncio.all_tasks()
        return
    tasks = [sys.modules["trio.lowlevel"].current_root_task()]
    while tasks:
        task = tasks.pop()
        yield task
        for nursery in task.child_nurseries:
            tasks.extend(nursery.child_tasks)
