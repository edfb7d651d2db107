"""What cluster version 3 limits: large content in the history, and the work of a proposal."""

from __future__ import annotations

import cbor2
import pytest

from fileserver.model.commands import (
    Aborted,
    BeginUpload,
    CheckPrefix,
    CompleteUpload,
    CopyPart,
    ForgetDeleted,
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Busy, Invalid, Reason
from fileserver.store.formats.results import pack_results, unpack_results
from fileserver.store.formats.snapshot_chunks import IN_LINEAGES, BadSnapshot
from fileserver.store.store import Store
from fileserver.store.tables.history import erasing, search
from fileserver.store.tables.history.history import GRACE_US, History
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    append,
    content_of_file,
    copy,
    delete,
    delete_all,
    joined,
    new_store,
    once,
    propose,
    rename,
    rename_all,
    restored,
    run,
    together,
    write,
)

LARGE = bytes(PIECE_BYTES + 1)


def earlier(store: Store, name: bytes, version: int) -> bytes | None:
    file = search.replaced_file(store.history, name, version) or store.history.file(version)
    return None if file is None else joined(file.content)


def test_an_append_that_is_too_large_loses_only_its_own_content() -> None:
    store = new_store(History(2000))
    run(store, append(b"log", b"a"), append(b"log", bytes(2000)), append(b"log", b"b"), append(b"new", bytes(2000)))
    for each in (store, restored(store.snapshot())):
        assert [event.content for event in each.history.changes(1, 5)] == [b"a", None, b"b", None]


def test_deleted_content_can_be_forgotten_alone() -> None:
    store = new_store(History(3800))
    run(store, write(b"d/old", b"old"))
    run(store, *[write(b"filler", bytes(1000))] * 2)
    run(store, write(b"d/plain", b"1"), write(b"kept", b"2"))
    run(store, write(b"d/flagged", b"3", flags=1), append(b"d/log", b"4"), write(b"kept", b"5"), delete_all(b"d/"))
    assert (store.history.first_with_content, earlier(store, b"d/old", 1)) == (2, b"old")
    run(store, propose(ForgetDeleted(1, store.version)))
    for each in (store, restored(store.snapshot())):
        names = {1: b"d/old", 4: b"d/plain", 5: b"kept", 6: b"d/flagged", 7: b"d/log"}
        assert [earlier(each, name, version) for version, name in names.items()] == [None, None, b"2", None, None]
        assert each.history.small_bytes == store.history.small_bytes


def test_files_are_renamed_and_copied_without_a_history() -> None:
    store = new_store(History(0))
    run(store, write(b"a", LARGE), rename(b"a", b"b"), copy(b"b", b"c"))
    assert (
        content_of_file(store, b"c"),
        store.history.lineages.by_number,
        erasing.deleted_bytes(store.history, 3),
    ) == (
        LARGE,
        {},
        0,
    )


def test_a_snapshot_has_each_rename_once() -> None:
    store = new_store()
    run(store, write(b"a"), rename(b"a", b"b"))
    chunks = [*store.snapshot()]
    place = [cbor2.loads(chunk)[0] for chunk in chunks].index(IN_LINEAGES)
    for damaged in (chunks[: place + 1] + chunks[place:], chunks[:place] + chunks[place + 1 :]):
        with pytest.raises(BadSnapshot):
            restored(damaged)


@pytest.mark.parametrize("cluster_version", [2, 3])
def test_limits_begin_with_cluster_version_3(cluster_version: int) -> None:
    """Before that, servers of the previous release apply the same log."""
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"f", LARGE), *[write(b"d/%d" % number) for number in range(500)])
    for size in (1, *(1 << doublings for doublings in range(1, 10))):
        parts = [propose(CopyPart(b"f", -1, 0, size, b"f", b"u", number, MAX_FILE_BYTES)) for number in (1, 2)]
        completing = propose(CompleteUpload(b"f", b"u", 2, b"1 2", MAX_FILE_BYTES))
        results = run(store, propose(BeginUpload(b"f", b"u")), *parts, completing)
    (checked,) = run(store, together(delete_all(b"d/"), *[propose(CheckPrefix(b"d/", has_files=False))] * 400))
    is_limited = cluster_version == 3
    assert (results[2] == Invalid(Reason.TOO_MANY_PIECES, (1004,))) is is_limited
    assert (isinstance(checked, Aborted) and checked.error == Invalid(Reason.TOO_MUCH_WORK)) is is_limited


def test_the_tail_of_a_large_file_is_resident() -> None:
    store = new_store()
    run(store, write(b"a", LARGE), append(b"a", bytes(5000)), write(b"small", bytes(100)))
    assert 5100 < store.table.resident_bytes == restored(store.snapshot()).table.resident_bytes < 5500


def test_only_a_change_that_removes_content_has_deleted_bytes() -> None:
    store = new_store()
    run(store, write(b"a", b"12"), delete(b"a"), together(write(b"b")))
    assert [erasing.deleted_bytes(store.history, change) for change in (1, 2, 3)] == [0, 2, 0]


MANY = tuple((f"{number:04}", "") for number in range(1000))


def test_a_batch_of_version_3_refuses_further_heavy_changes_for_now() -> None:
    store = new_store(cluster_version=3)
    copies = [once(b"%d" % number, 1, copy(b"a", b"d/%d" % number)) for number in range(300)]
    results = run(store, propose(Write(b"a", b"", 0, MANY)), *copies, append(b"light", b"x"))
    assert [type(each) for each in results] == [int] * 251 + [Busy] * 50 + [int]
    assert [*unpack_results(pack_results(results))] == results
    assert {*map(type, run(store, *copies[250:]))} == {int}
    assert run(store, rename_all(b"d/", b"e/"), delete_all(b"d/")) == [Invalid(Reason.TOO_MUCH_WORK), 300]


def test_copies_share_their_attributes_and_extents_after_a_snapshot() -> None:
    store = new_store()
    parts = [propose(CopyPart(b"seed", -1, each, 1, b"a", b"u", each, MAX_FILE_BYTES)) for each in range(1, 101)]
    numbers = b" ".join(b"%d" % each for each in range(1, 101))
    run(store, write(b"seed", LARGE), propose(BeginUpload(b"a", b"u", MANY)), *parts)
    run(store, propose(CompleteUpload(b"a", b"u", 100, numbers, MAX_FILE_BYTES)), copy(b"a", b"b"), append(b"b", b"x"))
    run(store, copy(b"a", b"c"))
    again = restored(store.snapshot())
    original, appended = again.lookup(b"a"), again.lookup(b"b")
    assert original.attributes is again.lookup(b"c").attributes
    assert original.attributes[-1] is appended.attributes[-1]  # Only their identities differ.
    assert original.content[99] is appended.content[99]
    assert again.state_hash() == store.state_hash()
    assert [joined(again.history.content(version)) for version in (3, 4)] == [bytes(100), bytes(100) + b"x"]
    run(store, delete(b"a"))
    assert store.history.lineages.large_bytes > 1000  # Its size is only 100 bytes.


@pytest.mark.parametrize("content", [bytes(1000), LARGE], ids=["small", "large"])
def test_copying_the_same_content_again_costs_next_to_nothing(content: bytes) -> None:
    store = new_store(History(len(content) + 5000))
    run(store, write(b"old", content), delete(b"old"), write(b"template", content), *[copy(b"template", b"a")] * 10)
    store.advance(GRACE_US)
    assert (earlier(store, b"old", 1), store.history.first_with_content) == (content, 1)


@pytest.mark.parametrize(
    "attributes",
    [[], (["a", "b"],), (("a",),), (("a", 1),), (("b", ""), ("a", "")), (("", "x"),), (("memcached-flags", "0"),)],
)
def test_the_log_takes_no_malformed_attributes(attributes: tuple) -> None:
    with pytest.raises(ValueError, match="invalid attributes"):
        run(new_store(), together(propose(Write(b"a", b"", 0, attributes))))


def test_a_copy_replaces_other_content_of_the_same_size() -> None:
    store = new_store()
    run(store, write(b"a", b"1"), write(b"b", b"2"), copy(b"a", b"b"))
    assert (content_of_file(store, b"b"), earlier(store, b"b", 2)) == (b"1", b"2")
