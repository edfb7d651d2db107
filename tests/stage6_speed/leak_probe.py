"""The ``sitecustomize`` of the servers and gateways in ``test_leaks.py``. A signal makes a process measure itself."""

import asyncio
import gc
import json
import os
import signal
import sys
from functools import _lru_cache_wrapper
from pathlib import Path

import trio

from fileserver.client.core import request_ids
from fileserver.server.service.accounting import activity
from fileserver.store.tables import amendments, clients
from fileserver.store.tables.history import history, trimming

IS_GATEWAY = "fileserver.gateway" in sys.orig_argv


def shrink_limits() -> None:
    """Keep bounded tables nearly empty, so that their size depends neither on the time nor on the machine's speed."""
    clients.REMEMBERED_US = 0
    request_ids._IDLE_SECONDS_MAX = -1  # noqa: SLF001 - a forgotten client has to choose a new name
    activity.WINDOW_US = 0
    amendments.AMENDMENTS_MAX = 8
    history.History.__init__.__defaults__ = (0, 8)
    trimming.FORGOTTEN_SLOTS_MIN = 8


def clear_bounded_caches() -> None:
    sys._clear_type_cache()  # noqa: SLF001
    for module in [*sys.modules.values()]:
        for value in [*vars(module).values()]:
            if type(value) is _lru_cache_wrapper and value.cache_info().maxsize:
                value.cache_clear()


def measure(*_) -> None:
    clear_bounded_caches()
    gc.collect()
    usage = {
        "blocks": sys.getallocatedblocks(),
        "tasks": len(asyncio.all_tasks()) if IS_GATEWAY else trio.lowlevel.current_statistics().tasks_living,
        "threads": len(os.listdir("/proc/self/task")),
        "descriptors": len(os.listdir("/proc/self/fd")),
    }
    if not IS_GATEWAY:
        gc.freeze()  # A server with many files does this at any moment. From now on, cycles among these objects leak.
    draft = Path(__file__).with_name(f"{os.getpid()}.draft")
    draft.write_text(json.dumps(usage))
    draft.rename(draft.with_suffix(".json"))


if __name__ == "sitecustomize":
    shrink_limits()
    signal.signal(signal.SIGRTMIN, measure)
