"""No step copies or visits the whole table of files, and attributes are saved by column."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import cbor2
import pytest

from fileserver.model.commands import Rename, Write
from fileserver.model.files import Attributes, with_flags
from fileserver.store.formats.columns import pack_numbers
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX, FILES_PER_CHUNK
from fileserver.store.formats.snapshot_chunks import ATTRIBUTE_COLUMNS, BadSnapshot
from fileserver.store.store import Store
from fileserver.store.tables.files import path_index
from fileserver.store.tables.history.history import History
from tests.stage6_speed.counting import peak_bytes
from tests.support.store.commands import new_store, propose, restored, run, write


def filled(files: int) -> Store:
    store = new_store(History(0))
    run(store, *(write(b"%06d" % number) for number in range(files)))
    return store


def test_growing_copies_only_a_small_part_of_the_table() -> None:
    store = filled(21_800)  # A dictionary is full at 21,845 keys, and then takes 1.3 MB.
    assert max(peak_bytes(partial(run, store, write(b"new%d" % number))) for number in range(100)) < 100_000


def test_neither_the_end_of_loading_nor_the_first_escape_copies_the_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(path_index, "WITHOUT_LEAVES_MAX", 1000)
    grown, loaded = filled(20_000), new_store(History(0))
    restore = loaded.begin_restore()
    for chunk in grown.snapshot():
        restore.feed(chunk)
    assert peak_bytes(restore.finish) < 80_000
    for store in grown, loaded:
        assert peak_bytes(partial(run, store, write(b"a%20b"))) < 80_000
        assert (store.count(b"01"), store.count(b"0123"), store.files) == (10_000, 100, 20_001)


def test_a_snapshot_passes_newer_files_in_steps() -> None:
    store = filled(1)
    usual, state_hash, snapshot = len([*store.snapshot()]), store.state_hash(), store.snapshot()
    run(store, *(write(b"new%d" % number) for number in range(8 * FILES_PER_CHUNK)))
    chunks = [*snapshot]
    assert len(chunks) == usual + 4
    assert restored(chunks).state_hash() == state_hash


def mixed(number: int) -> Attributes:
    return [
        (),
        (("etag", f"é{number}"), ("mode", str(number % 3)), ("type", "a/b")),
        (("empty", ""),),
        (("etag", "\0" * (number % 5)),),
        (("long", "x" * 2000),),
        with_flags(number, (("a", "b"),)),
        ((f"own{number}", "x"),),
        tuple((f"{key:02}", "") for key in range(17)),
    ][number % 8]


@pytest.mark.full
@pytest.mark.parametrize("cluster_version", [3, 4])
@pytest.mark.parametrize("attributes_of", [mixed, lambda number: (("a", chr(0x10000 + number) * 1020),)])
def test_attributes_survive_a_snapshot(cluster_version: int, attributes_of: Callable[[int], Attributes]) -> None:
    store = new_store(History(0), cluster_version)
    run(store, *(propose(Write(b"%04d" % number, bytes(number), 0, attributes_of(number))) for number in range(900)))
    run(store, propose(Rename(b"0009", b"0009a")))
    chunks = [*store.snapshot()]
    again = restored(chunks, cluster_version)
    assert (again.files, again.state_hash()) == (900, store.state_hash())
    assert again.view().next_slice(900) == store.view().next_slice(900)
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX
    assert any(cbor2.loads(chunk)[0] == ATTRIBUTE_COLUMNS for chunk in chunks) == (cluster_version == 4)


@pytest.mark.parametrize(
    ("places", "keys", "texts", "why"),
    [
        ([], ["a"], ["x"], "too few"),
        ([1 << 40], ["a"], ["x"], "too many"),
        ([0, 0], ["a"], ["x"], "twice"),
        ([2], ["a"], ["x"], "incomplete"),
        ([0], ["a"], ["x"], "totals"),
        ([0], ["b", "a"], ["x", "y"], "invalid"),
        ([0], [""], ["x"], "invalid"),
        ([0], ["a"], [b"x"], "invalid"),
        ([0], ["a"], ["x\0y"], "damaged"),
    ],
)
def test_damaged_columns_are_refused(places: list, keys: list, texts: list, why: str) -> None:
    header, *others = filled(2).snapshot()
    with pytest.raises(BadSnapshot, match=why):
        restored([header, cbor2.dumps((ATTRIBUTE_COLUMNS, len(places), pack_numbers(places), keys, texts)), *others])
