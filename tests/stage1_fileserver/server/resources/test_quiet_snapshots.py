"""A large store gets one snapshot after a bulk upload, and none during it."""

import pytest
import trio

from fileserver.server.resources import quiet_snapshots
from tests.support.store.commands import run, write
from tests.support.store.packing import EAGER, NEVER, store_with


@pytest.mark.parametrize(
    ("limits", "covered", "writes_per_look", "expected"),
    [
        (EAGER, 0, [60, 60, 60, 1, 1, 0], [181]),
        (EAGER, 0, [9] * 25, [108, 216]),
        (EAGER, 0, [60, 0, 0], []),
        (EAGER, 120, [60, 60, 60, 0], []),
        (NEVER, 0, [60, 60, 60, 0], []),
    ],
    ids=["bulk upload", "slow growth", "few changes", "recent snapshot", "small store"],
)
async def test_when_snapshots_are_requested(monkeypatch, limits, covered, writes_per_look, expected):
    monkeypatch.setattr(quiet_snapshots, "BUSY_CHANGES", 10)
    monkeypatch.setattr(quiet_snapshots, "CHANGES_MIN", 100)
    store = store_with(limits)
    remaining = [*writes_per_look]
    requested = []

    async def write_meanwhile(_duration_us):
        if not remaining:
            scope.cancel()
        await trio.lowlevel.checkpoint()
        for _ in range(remaining.pop(0)):
            run(store, write(b"%d" % store.version))

    with trio.CancelScope() as scope:
        await quiet_snapshots.snapshot_when_quiet(
            store, lambda: store.version - covered, lambda: requested.append(store.version), write_meanwhile
        )
    assert requested == expected
