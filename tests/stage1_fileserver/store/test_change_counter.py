"""The counter by which servers decide when to take a snapshot."""

from tests.support.store.commands import begin_import, end_import, new_store, run, write


def test_neither_a_restore_nor_a_recovery_counts_as_changes():
    store = new_store()
    run(store, begin_import(b"backup", 9), end_import(b"backup"), write(b"a"))
    store.skip_versions()
    run(store, write(b"a"))
    assert store.version > 1_000_000
    assert store.count_changes() == 2
