"""What servers compare: the state at one point, however much changes before it is read."""

from __future__ import annotations

from fileserver.model.commands import (
    Checkpoint,
    Proposal,
    ReportDigest,
)
from fileserver.model.files import File
from tests.support.store.commands import (
    delete,
    new_store,
    propose,
    run,
    write,
)


def checkpoint(name: bytes) -> Proposal:
    return propose(Checkpoint(name))


def test_a_checkpoint_shows_the_files_of_its_moment() -> None:
    store = new_store()
    assert run(store, write(b"a", b"1"), write(b"b", b"2"), checkpoint(b"x")) == [1, 2, 0]
    assert store.version == 2
    first = store.checkpoint
    assert first is not None
    run(store, write(b"a", b"changed"), delete(b"b"), write(b"c", b"new"))
    assert first.name == b"x"
    assert first.view.next_slice(10) == [(b"a", File(1, 0, 1, b"1")), (b"b", File(2, 0, 1, b"2"))]


def test_a_later_checkpoint_replaces_one_that_nobody_reads() -> None:
    store = new_store()
    run(store, write(b"a", b"1"), checkpoint(b"x"))
    first = store.checkpoint
    run(store, write(b"a", b"1"), checkpoint(b"y"))
    second = store.checkpoint
    assert first is not None
    assert second is not None
    assert first.view.closed
    assert not second.view.closed
    assert first.summary != second.summary, "the file has another version"


def test_only_digests_of_the_last_checkpoint_are_kept() -> None:
    store = new_store()
    early, late = propose(ReportDigest(b"a", 1, b"early")), propose(ReportDigest(b"a", 2, b"late"))
    run(store, early, propose(Checkpoint(b"a")), propose(Checkpoint(b"b")), late, propose(ReportDigest(b"b", 3, b"ok")))
    assert store.checkpoint.digests == {3: b"ok"}


def test_newer_files_are_passed_in_slices() -> None:
    store = new_store()
    run(store, write(b"z"), checkpoint(b"x"), *[write(b"%d" % number) for number in range(30)])
    assert store.checkpoint is not None
    assert [store.checkpoint.next_slice(10, 99) for _ in range(5)] == [[], [], [], [(b"z", File(1, 0, 0, b""))], None]


def test_deadlines_enter_the_digest() -> None:
    store = new_store()
    run(store, write(b"a", b"1"), write(b"b", b"1", 60), checkpoint(b"x"))
    permanent, expiring = (store.checkpoint.details_of(file) for _, file in store.checkpoint.next_slice(10, 99))
    assert permanent != expiring
