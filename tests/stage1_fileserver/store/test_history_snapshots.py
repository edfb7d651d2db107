"""The history in snapshots, with and without contents, and damaged."""

from __future__ import annotations

from typing import Any

import cbor2
import pytest

from fileserver.store.formats.snapshot_chunks import CHANGES, CLIENTS, FLAGGED, HISTORY, RUN, BadSnapshot
from fileserver.store.history import History
from fileserver.store.store import Store
from tests.stage1_fileserver.store.store_commands import append, delete, restored, run, write


def listed(store: Store) -> list[Any]:
    history = store.history
    return [*history.changes(history.first_version, history.next_version)]


def test_contents_that_are_gone_stay_gone() -> None:
    """The oldest changes of each kind have lost their contents, and the others not."""
    store = Store(History(3000))
    run(store, write(b"a", b"x" * 900), write(b"b", b"x" * 900))
    run(store, append(b"log", b"1"))
    run(store, write(b"a", b"x" * 900, exptime=9))
    run(store, append(b"log", b"2"), delete(b"b"))
    run(store, write(b"a", b"y" * 900), write(b"c", b"y" * 900))
    copy = restored(store.snapshot())
    assert store.history.first_with_content > 3
    assert listed(copy) == listed(store)
    assert list(copy.snapshot()) == list(store.snapshot())


def test_a_run_of_appends_goes_bit_by_bit() -> None:
    store = Store(History(1000))
    for _ in range(5):
        run(store, append(b"log", b"x" * 100))
    assert 1 < store.history.first_with_content < 5
    run(store, write(b"other", b"x" * 900))
    assert store.history.first_with_content >= 6
    run(store, append(b"log", b"more"))
    assert store.history.file(7).content == b"x" * 500 + b"more"


@pytest.mark.parametrize(
    "chunk",
    [
        pytest.param([CHANGES, [["name"], [b""], [0], 0]], id="text as a name in a row of writes"),
        pytest.param([CHANGES, [1, "name", b"", 0, 0, 0, 0, b""]], id="text as a name"),
        pytest.param([CHANGES, [1, b"name", b"xy", 0, 1, 0, 0, b""]], id="a content of another size"),
        pytest.param([HISTORY, 1, 1, 1, 0], id="a second head"),
        pytest.param([RUN, 1, 0, 5, 1], id="an append without its content"),
        pytest.param([CLIENTS, ["anna"], b"\1" + b"\0" * 7, 0, [1]], id="text as a client"),
        pytest.param([FLAGGED, [b"x"], 0], id="flags that are 0"),
    ],
)
def test_damaged_chunks(chunk: list[Any]) -> None:
    restore = Store().begin_restore()
    for good in list(Store().snapshot())[:-1]:
        restore.feed(good)
    with pytest.raises(BadSnapshot):
        restore.feed(cbor2.dumps(chunk))


def test_changes_without_a_head() -> None:
    restore = Store().begin_restore()
    restore.feed(next(Store().snapshot()))
    with pytest.raises(BadSnapshot, match="head of the history"):
        restore.feed(cbor2.dumps([CHANGES]))


def test_a_restored_store_keeps_to_the_limits_of_its_own_history() -> None:
    stores = Store(History(1000, changes_min=10)), Store(History(1000, changes_min=10))
    run(stores[0], write(b"a", b"x"))
    restore = stores[1].begin_restore()
    for chunk in stores[0].snapshot():
        restore.feed(chunk)
    restore.finish()
    for store in stores:
        for _ in range(300):
            run(store, write(b"a", b"x"))
    assert stores[1].history.first_version == stores[0].history.first_version > 1


def test_changes_that_release_0_2_left_in_an_empty_history_are_dropped() -> None:
    store = Store()
    run(store, write(b"large", bytes(300_000)), write(b"large", b"small"), append(b"log", b"line"))
    store.history.begin_loading(4, 4, 4)  # As after history_bytes was set to 0.
    copy = restored(store.snapshot())
    assert (copy.state_hash(), list(copy.history.changes(4, 9))) == (store.state_hash(), [])
