"""The counters by which servers size their reserve of disk space."""

from fileserver.store.tables.clients import REMEMBERED_US
from tests.support.store.commands import begin_import, end_import, new_store, restored, run, write


def test_neither_a_restore_nor_a_recovery_counts_as_changes():
    store = new_store()
    run(store, begin_import(b"backup", 9), end_import(b"backup"), write(b"a"))
    store.skip_versions()
    run(store, write(b"a"))
    assert store.version > 1_000_000
    assert store.count_changes() == 2


def test_loose_content_of_stagings_is_counted_until_it_is_taken():
    stagings = new_store().stagings
    stagings.add(1, 1, bytes(5000), 0)
    assert stagings.count_loose_bytes() == 5000
    stagings.take(1, 1)
    assert stagings.count_loose_bytes() == 0


def test_the_size_of_the_clients_follows_reused_keys_and_snapshots():
    store = new_store()
    clients = store.clients
    clients.record(b"\0key", 1, b"short", 0)
    clients.record(b"forgotten", 1, 7, 0)
    clients.record(b"\0key", 1, b"long" * 100, REMEMBERED_US)
    clients.record(b"new", 1, 8, REMEMBERED_US)
    assert 400 < clients.size_bytes == restored(store.snapshot()).clients.size_bytes < 460
