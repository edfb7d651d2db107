"""Views in order of path, with and without folders."""

from __future__ import annotations

import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fileserver.model.files import FOLDER
from fileserver.model.names import path_of
from fileserver.store.store import Store
from tests.support.effort import examples
from tests.support.store.commands import delete, delete_all, new_store, rename_all, run, write

names = st.lists(st.sampled_from([b"a", b"/", b"/", b"!", b"%20", b"%", b"0"]), min_size=1, max_size=4).map(b"".join)
changes = st.builds(write, names) | st.builds(delete, names) | st.builds(delete_all, names)
changes |= st.builds(rename_all, names, names)
SELECTIONS = [(each, (each,)) for each in (b"", b"a", b"/", b"a/", b"%", b"a%2", b"%20/")]
SELECTIONS += [(b"", (b"!", b"%20", b"a/!", b"a/a"))]


@given(st.lists(names, max_size=30), st.sampled_from(SELECTIONS), st.booleans(), st.integers(1, 3), st.data())
@settings(max_examples=examples(200), deadline=None)
def test_a_listing_shows_the_moment_it_began(existing: list, selection: tuple, folders: bool, limit: int, data) -> None:
    prefix, readable = selection
    store = new_store()
    run(store, *map(write, existing))
    expected = {}
    for name in sorted((name for name in existing if name.startswith(readable)), key=path_of):
        folder, slash, _ = name[len(prefix) :].partition(b"/")
        expected |= {prefix + folder + slash: FOLDER} if folders and slash else {name: store.lookup(name)}
    view, seen = store.table.view_by_path(readable, b""), []
    while not view.closed:
        run(store, *data.draw(st.lists(changes, max_size=3)))
        seen += view.next_entries(limit, prefix) if folders else view.next_slice(limit)
    assert seen == [*expected.items()]
    assert view.next_entries(1, prefix) == view.next_slice(1) == []


def test_a_listing_frees_the_old_files_that_it_has_passed() -> None:
    store = new_store()
    run(store, write(b"a/1"), write(b"a/2"), write(b"b"))
    view = store.table.view_by_path((b"",), b"")
    run(store, write(b"a/1"), delete(b"a/2"))
    assert view.saved_bytes > 0
    assert view.next_entries(1, b"") == [(b"a/", FOLDER)]
    assert view.saved_bytes == 0


def test_folders_that_change_during_a_listing_are_shown_as_they_were() -> None:
    store = new_store()
    run(store, write(b"a/1"), write(b"c/1"), write(b"d/1"))
    view = store.table.view_by_path((b"",), b"")
    run(store, write(b"b/1"), delete(b"c/1"))
    assert view.next_entries(9, b"") == [(b"a/", FOLDER), (b"c/", FOLDER), (b"d/", FOLDER)]


def calls_to_list(store: Store, prefix: bytes) -> int:
    calls = []
    previous = sys.getprofile()
    sys.setprofile(lambda *_: calls.append(1))
    try:
        assert store.table.view_by_path((prefix,), b"").next_entries(100, prefix)
    finally:
        sys.setprofile(previous)
    return len(calls)


@pytest.mark.parametrize("prefix", [b"", b"top/", b"top/%"])
def test_a_listing_costs_as_much_as_its_entries(prefix: bytes) -> None:
    store = new_store()
    folders = [b"top/%20/", b"top/a/", b"top/b/", b"zoo/"]
    run(store, *[write(folder + b"first") for folder in folders])
    few = calls_to_list(store, prefix)
    run(store, *[write(b"%b%d" % (folder, number)) for folder in folders for number in range(1000)])
    assert calls_to_list(store, prefix) < 2 * few
