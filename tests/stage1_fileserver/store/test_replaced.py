"""Replaced content can be read for as long as the change that replaced it is in the history."""

from __future__ import annotations

from itertools import chain

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fileserver.model.commands import ForgetContent, ForgetDeleted
from fileserver.model.content.contents import PIECE_BYTES, extents_of
from fileserver.model.events import EventKind
from fileserver.store.store import Store
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import GRACE_US, History
from fileserver.store.tables.history.slots import CHANGE_BYTES
from tests.support.effort import examples
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    content_of_file,
    copy,
    delete,
    delete_all,
    end_import,
    import_file,
    joined,
    new_store,
    propose,
    rename,
    rename_all,
    replaced_in,
    restored,
    run,
    together,
    write,
)

LIMIT_BYTES = 1500
NAMES = [b"a/1", b"a/2", b"a/a/1", b"b/1", b"c"]
names = st.sampled_from(NAMES)
prefixes = st.sampled_from([b"a/", b"a/a/", b"b/"])


def steps_with(*sizes: int) -> st.SearchStrategy:
    contents = st.builds(bytes.__mul__, st.sampled_from([b"x", b"y"]), st.sampled_from(sizes))
    commands = st.one_of(
        st.builds(write, names, contents),
        st.builds(write, names, contents, st.sampled_from([0, 2])),
        st.builds(append, names, contents),
        st.builds(delete, names),
        st.builds(copy, names, names),
        st.builds(rename, names, names),
        st.builds(rename_all, prefixes, prefixes),
        st.builds(delete_all, prefixes),
    )
    proposals = commands | st.builds(together, commands, commands)
    return st.tuples(st.lists(proposals, max_size=3), st.sampled_from([0, 0, SECOND_US, GRACE_US]), st.booleans())


def read(store: Store, name: bytes, version: int) -> bytes | None:
    file = search.replaced_file(store.history, name, version) or store.find_version([name])(version)
    return None if file is None else joined(file.content)


def reloaded(store: Store) -> Store:
    again = new_store(History(store.history.limit_bytes), store.cluster_version)
    restore = again.begin_restore()
    for chunk in store.snapshot():
        restore.feed(chunk)
    restore.finish()
    return again


@pytest.mark.no_cover
@given(st.lists(steps_with(0, 1, 300), min_size=5, max_size=25))
@settings(max_examples=examples(100), deadline=None)
def test_replaced_content_lasts_exactly_as_long_as_its_change(steps: list) -> None:
    """The model is a store that forgets nothing. The twin is restored from snapshots."""
    model, store, twin = (new_store(History(limit)) for limit in (1 << 40, LIMIT_BYTES, LIMIT_BYTES))
    for batch, pause_us, restores in steps:
        clock_us = store.clock_us + pause_us
        for each in (model, store, twin):
            run(each, *batch, clock_us=clock_us)
        twin = reloaded(twin) if restores else twin
        first = store.history.first_with_content
        assert (twin.history.first_with_content, replaced_in(twin)) == (first, replaced_in(store))
        events = [*model.history.changes(1, model.version + 1)]
        # Appends can make a file too large for the history.
        outgrown = any(len(model.history.content(it.version) or b"") + CHANGE_BYTES > LIMIT_BYTES for it in events)
        for event in events:
            successor = next((each for each in events[event.version :] if each.name == event.name), None)
            expected, found = read(model, event.name, event.version), read(store, event.name, event.version)
            if outgrown:
                assert found in (None, expected)
            elif successor is None or event.version >= first:
                assert found == expected
            elif successor.version < first:
                assert found is None
            else:  # An append replaces nothing.
                assert found == expected or (found is None and successor.kind is EventKind.APPEND)
        for name in {event.name for event in events}:
            kept = [each.version for each in events if search.replaced_file(store.history, name, each.version)]
            assert outgrown or [search.replaced_version(store.history, name)] == (kept or [0])
        size_bytes, replaced = replaced_in(store)
        assert size_bytes >= sum(len(content) for _, _, content in replaced)
        if size_bytes > LIMIT_BYTES + store.history.small_bytes:
            assert clock_us < store.next_deadline_us() <= clock_us + GRACE_US


def remembered(store: Store) -> tuple:
    history, versions = store.history, range(1, store.version + 1)
    contents = [[read(store, name, version) for name in NAMES] for version in versions]
    return (
        history.first_with_content,
        history.small_bytes,
        history.lineages.large_bytes,
        store.next_deadline_us(),
        contents,
    )


def held_bytes(store: Store) -> int:
    """Return the size of the blobs that only the history refers to."""
    history, current = store.history, [file.content for _, file in store.view().next_slice(1000)]
    held = [run.content for run in history.lineages.by_number.values()]
    held += [event.content for event in history.changes(history.first_version, history.next_version) if event.content]
    blobs = [{extent.blob.id for content in each for extent in extents_of(content)} for each in (held, current)]
    return sum(blob.size for blob in blobs[0] - blobs[1])


@pytest.mark.no_cover
@pytest.mark.full
@given(
    st.lists(steps_with(0, 1, 300, 1100, PIECE_BYTES + 1), min_size=5, max_size=20),
    st.sampled_from([LIMIT_BYTES, 6000, 3 * PIECE_BYTES]),
    st.integers(0, 20),
)
@settings(max_examples=examples(100), deadline=None)
def test_large_content_has_a_budget_of_its_own(steps: list, limit_bytes: int, full_disk: int) -> None:
    """The model is a store that forgets nothing. The twin is restored from snapshots."""
    model, store, twin = (new_store(History(limit)) for limit in (1 << 40, limit_bytes, limit_bytes))
    for step, (batch, pause_us, restores) in enumerate(steps):
        clock_us = store.clock_us + pause_us
        run(model, *batch, clock_us=clock_us)
        for each in (store, twin):
            run(each, *batch, clock_us=clock_us)
            if step == full_disk:
                run(each, propose(ForgetDeleted(1, each.version)), propose(ForgetContent(each.version)))
                assert held_bytes(each) == 0
        twin = reloaded(twin) if restores else twin
        found = remembered(store)
        assert remembered(twin) == found
        for own, expected in zip(chain(*found[-1]), chain(*remembered(model)[-1]), strict=True):
            assert own in (None, expected)
        assert store.history.small_bytes <= limit_bytes
        assert held_bytes(store) <= store.history.lineages.large_bytes <= limit_bytes


def test_deleted_files_leave_the_memory_without_further_changes() -> None:
    store = new_store(History(LIMIT_BYTES))
    run(store, *[write(b"a/%d" % number, bytes(1000)) for number in (1, 2, 3)], write(b"c", bytes(700)))
    run(store, delete_all(b"a/"), clock_us=7)
    store.advance(6 + GRACE_US)
    assert read(store, b"a/1", 1) == bytes(1000)
    store.advance(7 + GRACE_US)
    assert (read(store, b"a/1", 1), store.next_deadline_us()) == (None, None)


def test_a_file_that_was_imported_twice_can_be_read() -> None:
    store = new_store()
    run(store, begin_import(b"x", 1), import_file(b"a", 1, b"old", exptime=1))
    run(store, import_file(b"a", 1, b"old"), end_import(b"x"), write(b"a", b"new"), clock_us=SECOND_US)
    assert (read(store, b"a", 1), content_of_file(store, b"a")) == (b"old", b"new")
    assert replaced_in(restored(store.snapshot())) == replaced_in(store)


def test_only_the_version_and_name_of_a_replaced_file_find_it() -> None:
    store = new_store(History(LIMIT_BYTES))
    run(store, write(b"a", b"old"), *[write(b"b", bytes(2000))] * 300)
    run(store, write(b"a"), write(b"new"))
    assert read(store, b"a", 1) == b"old"
    # The bytes of version 256 occur across those of the versions 1 and 0.
    assert [read(store, b"a", 256), read(store, b"b", 1), read(store, b"new", 0)] == [None] * 3


def test_replaced_content_is_found_among_thousands_of_changes() -> None:
    store, names = new_store(History(500_000)), [b"%d" % number for number in range(3000)]
    for content in b"1", b"2", b"3":
        run(store, *[write(name, name + content) for name in names])
    assert store.history.first_with_content < 6001
    assert [read(store, name, version) for version, name in enumerate(names, 3001)] == [name + b"2" for name in names]


def test_a_disabled_history_keeps_nothing() -> None:
    store = new_store(History(0))
    run(store, write(b"a", b"1"), write(b"a", b"2"), delete(b"a"))
    assert (store.version, replaced_in(store), read(store, b"a", 2)) == (3, (0, []), None)


def test_what_one_run_has_replaced_may_need_several_chunks() -> None:
    store, names = new_store(History(0)), [b"%d" % number for number in range(100)]
    run(store, *[write(name, name.ljust(4000)) for name in names])
    store.history.limit_bytes = 1 << 20  # So the history has these contents only because they are replaced.
    store.history.restart(store.version + 1)
    run(store, *[write(name, b"short") for name in names])
    assert max(map(len, store.snapshot())) < 1.1 * PIECE_BYTES
    again = reloaded(store)
    assert [read(again, name, version) for version, name in enumerate(names, 1)] == [it.ljust(4000) for it in names]


def test_an_idle_store_asks_to_be_woken_to_trim_a_large_deletion() -> None:
    store = new_store(History(20_000))
    run(store, *(write(b"d/%d" % number, bytes(10_000)) for number in range(20)))
    run(store, delete_all(b"d/"))
    deadline_us = store.next_deadline_us()
    assert deadline_us is not None
    store.advance(deadline_us)
    assert store.next_deadline_us() is None
