"""Sealing content of 1 to 4 KiB: what may leave the memory, and that no command notices."""

from __future__ import annotations

import random

import pytest

from fileserver.model.answers import Contents
from fileserver.model.commands import ANY_VERSION, AddToCounter, Seal
from fileserver.model.content.blobs import ZEROS
from fileserver.model.content.contents import cached_bytes_of, is_loose
from fileserver.model.versions import SMALL_FILES_SEALED_SINCE
from fileserver.protocol.replies import encode_contents
from fileserver.store.invariants.check import check_invariants
from fileserver.store.store import Store
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.support.store.commands import content_of_file, new_store, propose, restored, run, write
from tests.support.store.edits import NAME, patch, truncate
from tests.support.store.retention import keep


def document(size: int = 2000) -> bytes:
    return b"x" + random.Random(size).randbytes(size - 1)


def is_sealed_by_command(store: Store) -> bool:
    run(store, propose(Seal(NAME, ANY_VERSION)))
    return not is_loose(store.lookup(NAME).content)


@pytest.mark.parametrize(
    ("content", "is_sealed"),
    [
        (document(1023), False),
        (document(1024), True),
        (document(4096), True),
        (b"\n  " + document(), True),
        (b"7".ljust(4096), False),
        (b"-7\n".rjust(4096, b"\t"), False),
    ],
    ids=["tiny", "1 KiB", "4 KiB", "indented", "counter", "indented counter"],
)
def test_which_content_is_sealed(content: bytes, is_sealed: bool) -> None:
    store = new_store()
    run(store, write(NAME, content))
    assert is_sealed_by_command(store) == is_sealed
    assert content_of_file(store, NAME) == content


def test_a_file_with_a_ttl_stays_in_memory() -> None:
    store = new_store()
    run(store, write(NAME, document(), exptime=60))
    assert not is_sealed_by_command(store)


def test_an_older_cluster_version_seals_no_small_file() -> None:
    store = Store()
    store.upgrade(SMALL_FILES_SEALED_SINCE - 1)
    run(store, write(NAME, document()))
    assert not is_sealed_by_command(store)


@pytest.mark.parametrize("size", [3, 4, 6])
def test_a_truncation_leaves_a_counter_that_needs_no_disk(size: int) -> None:
    store = new_store()
    run(store, write(NAME, b" 41 \n " + document()))
    assert is_sealed_by_command(store)
    _, counter = run(store, truncate(size), propose(AddToCounter(NAME, 1, 0, 100)))
    assert counter.content == b"42"


def test_kept_versions_are_sealed_but_not_their_reverse_deltas() -> None:
    store = new_store()
    run(store, keep(b"s/"), write(NAME, document()), write(NAME, document(3000)), patch(5, document()))
    run(store, propose(Seal(NAME, 1)), propose(Seal(NAME, 2)))
    store = restored(store.snapshot())
    check_invariants(store)
    assert [is_loose(store.kept.find(NAME, version).content) for version in (1, 2)] == [False, True]
    assert store.kept.ropes == 1


def test_sealed_files_are_packed_without_further_writes() -> None:
    store = Store(packing=PackingLimits(unpacked_min=0))
    store.upgrade(SMALL_FILES_SEALED_SINCE)
    names = [b"%d" % number for number in range(100)]
    run(store, *(write(name, document()) for name in names))
    assert not store.table.files.packed.files
    run(store, *(propose(Seal(name, ANY_VERSION)) for name in names))
    assert store.table.files.packed.files > 90


def test_cached_content_is_joined_only_if_it_has_one_block() -> None:
    store = new_store()
    run(store, write(NAME, b"1 " + document()))
    assert is_sealed_by_command(store)
    head, extent = store.lookup(NAME).content
    assert cached_bytes_of((head, extent)) == b"1 " + document()
    assert cached_bytes_of((extent[1:9],)) == document()[1:9]
    for rope in (extent, head), (extent, extent), (head, extent, extent), (ZEROS.whole(),):
        assert cached_bytes_of(rope) is None
    extent.blob.blocks = {}
    assert cached_bytes_of((extent,)) is None


def test_a_cached_file_is_sent_in_one_piece() -> None:
    store = new_store()
    run(store, write(NAME, document()))
    assert is_sealed_by_command(store)
    assert encode_contents(Contents(store.lookup(NAME), 0)) == b"CONTENTS 1 2000 0\r\n%b\r\n" % document()


def test_a_sweep_of_the_kept_versions_continues_after_a_row() -> None:
    store = new_store()
    run(store, keep(b"s/"), *(write(NAME, document()) for _ in range(4)))
    index = store.kept.index
    rest = [leaf.row(at) for leaf, start, end in index.ranges_after(NAME, 2) for at in range(start, end)]
    assert rest == [*index.all_rows()][2:]
    assert rest
