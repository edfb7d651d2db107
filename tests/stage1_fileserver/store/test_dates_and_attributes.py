"""Dates, attributes and long names, in the log and in snapshots."""

from __future__ import annotations

import sys
from itertools import islice, product
from string import ascii_letters, digits, punctuation

import cbor2
import pytest

from fileserver.model.commands import ANY_VERSION, Extend, ImportFile, Increment, Prepend, Proposal, Write
from fileserver.model.content.contents import PIECE_BYTES, pieces_of
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, NAME_BYTES_MAX
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from fileserver.store.formats.snapshot_chunks import END, REPLACED, BadSnapshot
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import History
from tests.support.store.commands import (
    append,
    begin_import,
    cas,
    copy,
    delete,
    import_file,
    new_store,
    propose,
    rename,
    replaced_in,
    restored,
    run,
    touch,
    write,
)

MODE = (("mode", "644"),)
ALL = (("checksum-md5", "0"), *MODE, ("mtime", "1"))


@pytest.mark.parametrize(
    ("proposal", "date_us", "attributes"),
    [
        (write(b"a"), 9, MODE),
        (cas(b"a", 1), 9, MODE),
        (append(b"a", b"2"), 9, MODE),
        (propose(Extend(b"a", b"2", ANY_VERSION, 9)), 9, MODE),
        (propose(Prepend(b"a", b"2", ANY_VERSION, 9)), 9, MODE),
        (propose(Increment(b"a", b"1", ANY_VERSION)), 9, MODE),
        (touch(b"a", 60), 5, ALL),
    ],
)
def test_the_date_and_checksums_follow_the_content(proposal: Proposal, date_us: int, attributes: tuple) -> None:
    store = new_store()
    run(store, propose(Write(b"a", b"1", 0, ALL)), date_us=5)
    run(store, proposal, date_us=9)
    for each in (store, restored(store.snapshot())):
        assert (each.lookup(b"a").modified_us, each.lookup(b"a").attributes) == (date_us, attributes)


def test_older_files_have_the_first_date_after_the_upgrade() -> None:
    store = new_store(cluster_version=1)
    run(store, write(b"old"), date_us=3)
    assert not store.lacks_date
    store.upgrade(2)
    assert store.lacks_date
    run(store, date_us=5)
    run(store, rename(b"old", b"renamed"), date_us=9)
    for each in (store, restored(store.snapshot())):
        assert not each.lacks_date
        assert each.dated(each.lookup(b"renamed")).modified_us == 5
        run(each, write(b"from a server that lags"))
        assert each.dated(each.lookup(b"from a server that lags")).modified_us == 9


def test_an_import_keeps_dates_if_the_backup_has_them() -> None:
    store = new_store()
    run(store, begin_import(b"x", 2), propose(ImportFile(b"a", b"", 1, 0, (), 3)), import_file(b"b", 2), date_us=9)
    assert [store.lookup(name).modified_us for name in (b"a", b"b")] == [3, 9]


def test_chunks_have_room_for_the_longest_names_and_the_most_attributes() -> None:
    keys = map("".join, product(sorted(ascii_letters + digits + punctuation), repeat=2))
    many = tuple((key, "") for key in islice(keys, ATTRIBUTES_BYTES_MAX // 2))
    long = (("k", "v" * (ATTRIBUTES_BYTES_MAX - 1)),)
    store = new_store(History(1 << 20))
    names = [b"%03d" % number + b"%20" * (NAME_BYTES_MAX // 3 - 1) for number in range(200)]
    for number, name in enumerate(names):
        content = bytes(PIECE_BYTES if number % 30 == 29 else 1)
        run(store, propose(Write(name, content, 0, many if number < 3 else long)), date_us=number)
    run(store, *map(delete, names[:100:2]), *[write(name) for name in names[101::2]])
    chunks = [*store.snapshot()]
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX
    again = restored(chunks)
    assert again.view().next_slice(200) == store.view().next_slice(200)
    assert (again.history.small_bytes, replaced_in(again)) == (store.history.small_bytes, replaced_in(store))


@pytest.mark.parametrize("size", [20_000, 3 * PIECE_BYTES])
def test_copies_share_their_content_in_a_snapshot_and_after_it(size: int) -> None:
    store = new_store(History(size + 1000))
    run(store, write(b"original", bytes(size)), *[copy(b"original", b"%d" % number) for number in range(20)])
    run(store, delete(b"original"))
    chunks = [*store.snapshot()]
    assert sum(map(len, chunks)) < 2 * size
    again = restored(chunks)
    files = [
        again.lookup(b"0"),
        again.lookup(b"19"),
        search.replaced_file(again.history, b"original", 1) or again.history.file(1),
    ]
    holders = [[getattr(piece, "blob", piece) for piece in pieces_of(file.content)] for file in files]
    assert len({tuple(map(id, each)) for each in holders}) == 1


def test_a_snapshot_holds_no_content_that_it_has_written() -> None:
    store = new_store(History(0))
    run(store, *[write(b"%04d" % number, bytes(2000)) for number in range(1200)])
    content, snapshot = store.lookup(b"0000").content, store.snapshot()
    references = sys.getrefcount(content)
    chunks = [*islice(snapshot, 12)]
    assert sys.getrefcount(content) == references
    run(store, *[write(b"%04d" % number, b"x" * 2000) for number in range(1200)])
    assert {file.content for _, file in restored([*chunks, *snapshot]).view().next_slice(1200)} == {bytes(2000)}


@pytest.mark.parametrize(
    "groups",
    [
        [(1, [0], [b""], b"short")],
        [(1, [0], [b""], 0, [b"\x81"])],
        [(1, [0], [b""], 0, [cbor2.dumps([["mode", 600]])])],
        [("1", [0], [b""])],
        [(1, [], [])],
        [(1, [0], [])],
        [(1, [0], ["text"])],
        [(1, [0], [b""])] * 2,
        [(3, [0], [b""])],
        [(1, [2], [None])],
        [(1, [3], [None])],
    ],
)
def test_damaged_replaced_content_is_refused(groups: list) -> None:
    store = new_store()
    run(store, write(b"a"), delete(b"a"))
    chunks = [chunk for chunk in store.snapshot() if cbor2.loads(chunk)[0] not in (REPLACED, END)]
    with pytest.raises(BadSnapshot):
        restored([*chunks, cbor2.dumps((REPLACED, *groups)), cbor2.dumps((END,))])
