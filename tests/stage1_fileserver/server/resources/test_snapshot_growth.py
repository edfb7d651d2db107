"""The reserve covers what deleting every file adds to a snapshot, even if the files are older than their rule."""

from random import Random

import pytest

from fileserver.model.commands import SetRule, Touch, TrackChanges, Write
from fileserver.model.keeping.kept import RuleState
from fileserver.server.backend.snapshot_sizes import (
    growth_from_deletes,
    growth_from_new_columns,
    growth_of_copy_records,
)
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.support.store.commands import delete_all, new_store, propose, restored, run

FILES = 200
NOW = {"clock_us": 10**13, "date_us": 1_800_000_000 * 10**6}


@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize(
    ("name_bytes", "content_bytes", "attribute_bytes"), [(8, 0, 0), (900, 5, 0), (8, 900, 0), (8, 5, 900)]
)
def test_the_estimate_covers_deleting_everything(name_bytes, content_bytes, attribute_bytes, is_packed):
    store = new_store()
    if is_packed:
        store.packing = PackingLimits(unpacked_min=1)
    attributes = (("note", "x" * attribute_bytes),) if attribute_bytes else ()
    for number in range(FILES):
        content = Random(number).randbytes(1) * content_bytes
        run(store, propose(Write(b"d/%0*d" % (name_bytes, number), content, 0, attributes)), **NOW)
    run(store, propose(SetRule(b"d/", RuleState.KEEPING.value, 0, 0)), **NOW)
    chunks = [*store.snapshot()]
    store = restored(chunks)
    assert bool(store.table.files.packed.files) == is_packed
    estimated_bytes = growth_from_deletes(store, disk_bytes=1 << 30)
    run(store, delete_all(b"d/"), **NOW)
    assert store.kept.tombstones == FILES
    grown_bytes = sum(map(len, store.snapshot())) - sum(map(len, chunks))
    assert grown_bytes <= estimated_bytes <= 3 * grown_bytes


def test_the_estimate_covers_the_names_that_a_standby_records():
    store = new_store()
    names = [b"d/%0300d" % number for number in range(FILES)]
    run(store, *(propose(Write(name, b"", 100)) for name in names), propose(TrackChanges(b"d/")), **NOW)
    estimated_bytes = growth_of_copy_records(store)
    before_bytes = sum(map(len, store.snapshot()))
    run(store, *(propose(Touch(name, 200)) for name in names), **NOW)
    grown_bytes = sum(map(len, store.snapshot())) - before_bytes
    assert grown_bytes <= estimated_bytes <= 3 * grown_bytes


def test_the_estimate_covers_longer_content_that_the_history_repeats():
    store = new_store()
    run(store, propose(SetRule(b"d/", RuleState.KEEPING.value, 0, 0)), **NOW)
    for number in range(FILES):
        run(store, propose(Write(b"d/%d" % number, Random(number).randbytes(4000))), **NOW)
    estimated_bytes = growth_from_deletes(store, disk_bytes=16 << 20)
    before_bytes = sum(map(len, store.snapshot()))
    run(store, delete_all(b"d/"), **NOW)
    grown_bytes = sum(map(len, store.snapshot())) - before_bytes
    assert grown_bytes <= estimated_bytes <= 3 * grown_bytes


def test_the_estimate_covers_a_few_changes_that_widen_all_rows():
    store = new_store()
    names = [b"d/%d" % number for number in range(10)]
    run(store, propose(SetRule(b"d/", RuleState.KEEPING.value, 0, 0)), **NOW)
    for name in names * 100:
        run(store, propose(Write(name, b"x")), **NOW)
    deletion_bytes = growth_from_deletes(store, disk_bytes=1 << 30)
    estimated_bytes = deletion_bytes + growth_from_new_columns(store)
    before_bytes = sum(map(len, store.snapshot()))
    for ttl_seconds in (100, 0, 100):
        run(store, *(propose(Touch(name, ttl_seconds)) for name in names), **NOW)
    run(store, delete_all(b"d/"), **NOW)
    grown_bytes = sum(map(len, store.snapshot())) - before_bytes
    assert deletion_bytes < grown_bytes <= estimated_bytes <= 3 * grown_bytes
