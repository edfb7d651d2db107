"""Views show the files of one moment while the store changes."""

from __future__ import annotations

import sys

import pytest

from fileserver.model.commands import (
    Proposal,
)
from fileserver.store.store import Store
from fileserver.store.tables.files.views import SAVED_FILE_BYTES, StoreView
from tests.support.store.commands import (
    SECOND_US,
    append,
    delete,
    new_store,
    run,
    touch,
    write,
)


@pytest.fixture
def store() -> Store:
    """Files a to h, whose versions are 1 to 8."""
    store = new_store()
    run(store, *(write(bytes([letter])) for letter in b"abcdefgh"))
    return store


def read(view: StoreView, limit: int = 3) -> list[tuple[bytes, int]]:
    """Return the names and versions in the rest of a view."""
    found = []
    while files := view.next_slice(limit):
        assert len(files) <= limit
        found += [(name, file.version) for name, file in files]
    assert view.closed
    return found


ALL = [(bytes([letter]), version) for version, letter in enumerate(b"abcdefgh", 1)]


@pytest.mark.parametrize("limit", [1, 3, 8, 100])
def test_all_files_come_in_order_of_name(store: Store, limit: int) -> None:
    assert read(store.view(), limit) == ALL


def test_a_prefix_selects(store: Store) -> None:
    run(store, write(b"c/2"), write(b"c/1"), write(b"c0"), write(b"c"))
    assert read(store.view(b"c/"), 1) == [(b"c/1", 10), (b"c/2", 9)]
    assert [name for name, _ in read(store.view(b"c"), 2)] == [b"c", b"c/1", b"c/2", b"c0"]
    assert read(store.view(b"x")) == []
    assert read(store.view(b"\xff")) == []


def test_a_view_may_begin_at_a_name(store: Store) -> None:
    view = store.view(start=b"f")
    run(store, write(b"a", b"new"), write(b"g", b"new"))
    assert view.saved_bytes < 2 * SAVED_FILE_BYTES  # It doesn't save files that it will never show.
    assert read(view) == ALL[5:]


@pytest.mark.parametrize(
    "change",
    [
        pytest.param([write(b"e", b"new")], id="rewritten ahead"),
        pytest.param([write(b"a", b"new")], id="rewritten before the cursor"),
        pytest.param([append(b"d", b"more"), append(b"d", b"more")], id="changed twice"),
        pytest.param([touch(b"d", 60)], id="touched"),
        pytest.param([delete(b"d")], id="the next one deleted"),
        pytest.param([delete(b"c")], id="the last one passed deleted"),
        pytest.param([delete(b"h"), delete(b"g")], id="the last ones deleted"),
        pytest.param([delete(letter) for letter in (b"d", b"e", b"f", b"g", b"h")], id="all ahead deleted"),
        pytest.param([delete(b"e"), write(b"e")], id="deleted and created again"),
        pytest.param([write(b"dd")], id="created ahead"),
        pytest.param([write(b"dd"), delete(b"dd")], id="created and deleted"),
        pytest.param([write(b"zz"), write(b"zzz")], id="created after the last"),
        pytest.param([write(b"aa")], id="created before the cursor"),
        pytest.param([write(b"d%d" % number) for number in range(20)], id="many created"),
    ],
)
@pytest.mark.parametrize("passed", [0, 3, 8])
@pytest.mark.parametrize("limit", [1, 3, 100])
def test_a_change_after_it_was_made_does_not_show(
    store: Store, change: list[Proposal], passed: int, limit: int
) -> None:
    view = store.view()
    start = [(name, file.version) for name, file in view.next_slice(passed)] if passed else []
    run(store, *change)
    assert start + read(view, limit) == ALL


def test_a_touched_file_has_its_old_deadline(store: Store) -> None:
    view = store.view()
    run(store, touch(b"a", 60))
    assert view.next_slice(1)[0][1].deadline_us == 0


def test_files_that_expire_later_are_still_in_it(store: Store) -> None:
    run(store, write(b"d", exptime=1), write(b"bb", exptime=1))
    view = store.view()
    assert len(view.next_slice(2)) == 2
    store.advance(SECOND_US)
    assert [name for name, _ in read(view, 2)] == [b"bb", b"c", b"d", b"e", b"f", b"g", b"h"]


def test_views_of_different_instants_do_not_disturb_each_other(store: Store) -> None:
    first = store.view()
    run(store, delete(b"b"))
    second = store.view()
    run(store, write(b"b"), delete(b"c"))
    third = store.view()
    run(store, write(b"c"))
    assert [version for _, version in read(third)] == [1, 10, 4, 5, 6, 7, 8]
    assert [version for _, version in read(second)] == [1, 3, 4, 5, 6, 7, 8]
    assert read(first) == ALL


def test_a_file_that_is_removed_repeatedly_is_listed_once(store: Store) -> None:
    view = store.view()
    run(store, delete(b"c"), write(b"c"), delete(b"c"), write(b"new"), delete(b"new"))
    assert read(view) == ALL


def test_a_closed_view_has_no_more_files(store: Store) -> None:
    view, other = store.view(), store.view()
    run(store, delete(b"a"))
    view.close()
    view.close()
    assert view.closed
    assert view.next_slice(5) == []
    assert read(other) == ALL


def test_a_view_frees_old_files_when_it_has_passed_them_or_is_closed(store: Store) -> None:
    for finish in (StoreView.close, lambda view: view.next_slice(1)):
        run(store, write(b"a", b"old"))
        old = store.lookup(b"a").content
        view = store.view()
        run(store, write(b"a", b"new"))
        references = sys.getrefcount(old)
        finish(view)
        assert sys.getrefcount(old) == references - 1


def test_a_view_outlives_a_restore(store: Store) -> None:
    view = store.view()
    assert len(view.next_slice(2)) == 2
    other = new_store()
    run(other, write(b"other"))
    restore = store.begin_restore()
    for chunk in other.snapshot():
        restore.feed(chunk)
    restore.finish()
    run(store, write(b"c"), delete(b"other"))
    assert read(view) == ALL[2:]


def test_a_slice_can_be_limited_by_size() -> None:
    store = new_store()
    run(store, *(write(name, b"x" * size) for name, size in ((b"a", 4), (b"b", 6), (b"c", 1), (b"d", 99), (b"e", 1))))
    view = store.view()
    run(store, write(b"b", b""), delete(b"d"))
    slices = []
    while files := view.next_slice(10, 10):
        slices.append([name for name, _ in files])
    assert slices == [[b"a", b"b"], [b"c"], [b"d"], [b"e"]]


def test_a_view_tells_how_much_memory_it_takes(store: Store) -> None:
    view = store.view()
    assert view.saved_bytes == 0
    run(store, write(b"c", b"x" * 5000), write(b"h", b""))
    small_bytes = view.saved_bytes
    assert 0 < small_bytes < 1000
    other = store.view()
    run(store, delete(b"c"))
    assert other.saved_bytes > 5000
    assert view.saved_bytes == small_bytes
    view.next_slice(3)
    assert 0 < view.saved_bytes < small_bytes
    view.close()
    assert len(read(other)) == 8
    assert (view.saved_bytes, other.saved_bytes) == (0, 0)


def test_counting_names(store: Store) -> None:
    run(store, write(b"b/1"), write(b"b\xff"), write(b"b" + b"\xff" * 254))
    assert [store.count(prefix) for prefix in (b"", b"b", b"b/", b"h", b"x")] == [11, 4, 1, 1, 0]
