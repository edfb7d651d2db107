"""A snapshot of millions of files is open for a long time, in which clients can create as many again."""

from __future__ import annotations

import tracemalloc

import pytest

from fileserver.model.files import NO_FILE
from tests.support.store.commands import delete, new_store, run, write


@pytest.mark.full
def test_a_view_never_copies_all_that_it_has_saved() -> None:
    store = new_store()
    run(store, write(b"a", b"1"), write(b"b", b"2"), write(b"z", b"3"))
    view = store.view()
    run(store, write(b"a", b"new"))
    largest_bytes = 0
    tracemalloc.start()
    try:
        for number in range(45_000):
            before_bytes = tracemalloc.get_traced_memory()[0]
            view.save(b"new/%d" % number, NO_FILE)
            largest_bytes = max(largest_bytes, tracemalloc.get_traced_memory()[0] - before_bytes)
    finally:
        tracemalloc.stop()
    assert largest_bytes < 600_000
    run(store, write(b"new/7"), write(b"c"), delete(b"z"))
    assert [(name, file.content) for name, file in view.next_slice(9)] == [(b"a", b"1"), (b"b", b"2"), (b"z", b"3")]
    assert view.next_slice(9) == []
