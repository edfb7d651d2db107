"""When a server builds the history's index."""

from __future__ import annotations

import pytest
import trio

from fileserver.server.resources import indexer
from fileserver.store.tables.history import search
from tests.support.store.commands import new_store, run, write


async def sleep(time_us):
    await trio.sleep(time_us / 1e6)


@pytest.mark.parametrize("is_busy", [True, False])
async def test_the_index_is_built_only_while_writers_leave_time(nursery, autojump_clock, monkeypatch, is_busy):
    monkeypatch.setattr("fileserver.store.tables.history.name_index.CHUNK_CHANGES", 10)
    monkeypatch.setattr(indexer, "BUSY_CHANGES", 50)
    store = new_store()
    nursery.start_soon(indexer.index_history, store, sleep)
    await trio.sleep(0.5)
    for turn in range(3):
        run(store, *[write(b"a")] * (50 if is_busy or not turn else 5))
        await trio.sleep(1)
    assert search.extend_index(store.history) == is_busy
