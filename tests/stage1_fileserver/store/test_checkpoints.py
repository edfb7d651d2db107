"""What servers compare: the state at one point, however much changes before it is read."""

from __future__ import annotations

from fileserver.store.commands import CHECKPOINT, DIGEST, Command
from fileserver.store.records import Record
from fileserver.store.store import Store
from tests.stage1_fileserver.store.store_commands import delete, run, write


def checkpoint(name: bytes) -> Command:
    return CHECKPOINT, name, 0, 0, b""


def test_a_checkpoint_shows_the_files_of_its_moment() -> None:
    store = Store()
    assert run(store, write(b"a", b"1"), write(b"b", b"2"), checkpoint(b"x")) == [1, 2, 0]
    assert store.version == 2
    first = store.checkpoint
    assert first is not None
    run(store, write(b"a", b"changed"), delete(b"b"), write(b"c", b"new"))
    assert first.name == b"x"
    assert first.view.next_slice(10) == [(b"a", Record(1, 0, 1, b"1")), (b"b", Record(2, 0, 1, b"2"))]


def test_a_later_checkpoint_replaces_one_that_nobody_reads() -> None:
    store = Store()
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
    store = Store()
    early, late = (DIGEST, b"a", 1, 0, b"early"), (DIGEST, b"a", 2, 0, b"late")
    run(store, early, (CHECKPOINT, b"a", 0, 0, b""), (CHECKPOINT, b"b", 0, 0, b""), late, (DIGEST, b"b", 3, 0, b"ok"))
    assert store.checkpoint.digests == {3: b"ok"}
