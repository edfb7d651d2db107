"""Requests wait while due files expire, so a mass expiry has to finish well within the lease of a lock.

Whether it does also depends on how much CPU time the server gets, so these tests count work instead of holding a lock.
"""

from __future__ import annotations

import pytest

from fileserver.store.invariants.check import check_invariants
from fileserver.store.store import EXPIRED_AT_ONCE, Store
from fileserver.store.tables.history.history import History
from tests.stage6_speed.counting import lines_run
from tests.support.store.commands import SECOND_US, new_store, quota, restored, run, write
from tests.support.store.retention import keep

FILES = 3000


def fill(store: Store) -> None:
    """Write files that expire in a second, in an order that differs from that of their names."""
    run(store, *(write(b"cache/%d" % (number * 7919 % FILES), b"x", exptime=1) for number in range(FILES)))


def expire(store: Store) -> None:
    """Advance the clock by a second, in steps as a server does."""
    clock_us = store.clock_us + SECOND_US
    while not store.begin_to_advance(clock_us):
        pass
    store.advance(clock_us)


@pytest.mark.parametrize(
    ("settings", "history_bytes", "lines_max"),
    [
        pytest.param([], 64 << 20, 45, id="plain"),
        pytest.param([], 100_000, 65, id="full history"),
        pytest.param([quota(b"cache/", files=FILES)], 64 << 20, 52, id="quota"),
        pytest.param([keep(b"other/")], 64 << 20, 46, id="rule elsewhere"),
        pytest.param([keep(b"cache/", versions=3)], 64 << 20, 250, id="rule"),
    ],
)
def test_the_lines_per_expired_file(settings, history_bytes: int, lines_max: int) -> None:
    store = new_store(History(history_bytes))
    run(store, write(b"stays"), *settings)
    fill(store)
    lines = lines_run(lambda: expire(store))
    assert store.files == 1
    assert lines // FILES <= lines_max


def test_a_step_does_not_index_all_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    """That would make a mass expiry quadratic. It happens in C, where counting lines can't see it."""
    store = new_store()
    run(store, keep(b"other/"), write(b"later", exptime=9))
    fill(store)
    monkeypatch.setattr(store.table.deadlines, "_build_index", lambda: pytest.fail("indexed all deadlines"))
    while store.files > 2 * EXPIRED_AT_ONCE:
        assert not store.begin_to_advance(SECOND_US)


def test_a_snapshot_in_progress_is_unaffected_by_a_mass_expiry() -> None:
    """The snapshot shares the leaves of kept versions, which expiries and writes edit in place."""
    store = new_store()
    run(store, keep(b"cache/", versions=1), quota(b"cache/", files=2 * FILES))
    fill(store)
    fill(store)
    state_hash = store.state_hash()
    rows = [*store.kept.index.all_rows()]
    chunks = iter(store.snapshot())
    first_chunk = next(chunks)
    expire(store)
    fill(store)
    check_invariants(store)
    copy = restored([first_chunk, *chunks])
    assert copy.state_hash() == state_hash
    assert [*copy.kept.index.all_rows()] == rows
