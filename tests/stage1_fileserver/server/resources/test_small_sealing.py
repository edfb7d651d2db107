"""A store that is short of memory and has nothing to seal is rarely swept."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from fileserver.model.commands import Write
from fileserver.server.resources import small_sealing
from fileserver.server.resources.small_sealing import SmallSealing
from fileserver.store.tables.kept.row_index import RowIndex
from tests.support.fake_backend import Client

CONTENT = b"x" * 2000


async def sleep(duration_us: int) -> None:
    await trio.sleep(duration_us / 1e6)


@pytest.mark.parametrize(
    ("is_memory_critical", "expected_seconds"), [(False, [10, 60, 110]), (True, [*range(10, 120, 10)])]
)
async def test_a_sweep_that_finds_nothing_is_repeated_sooner_only_if_memory_is_running_out(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, is_memory_critical: bool, expected_seconds: list[int]
) -> None:
    monkeypatch.setattr(small_sealing, "_VERSIONS_PER_PAUSE", 10)
    backend = Client().backend
    store = backend.store
    for number in range(40):
        backend.apply(Write(b"sessions/%d" % number, CONTENT, 3600))
    sweeps = []
    ranges_after = RowIndex.ranges_after

    def note_sweep(index: RowIndex, name: bytes, row_id: int) -> object:
        sweeps.append(round(trio.current_time()))
        return ranges_after(index, name, row_id)

    monkeypatch.setattr(RowIndex, "ranges_after", note_sweep)
    headroom = SimpleNamespace(
        is_memory_low=True,
        is_memory_critical=is_memory_critical,
        has_cold_files=False,
        until_memory_low=trio.lowlevel.checkpoint,
    )
    job = SimpleNamespace(may_propose=lambda: True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SmallSealing(store, job, headroom, sleep, 1 << 30).run)
        for _ in range(115):
            backend.apply(Write(b"counter", b"1"))
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert sweeps == expected_seconds
