"""Reaching a packed file is expensive, so these tests count how often that happens in one step."""

from __future__ import annotations

from io import BytesIO
from unittest.mock import patch

import cbor2
import pytest

from fileserver.model.content.contents import PIECE_BYTES
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.formats.snapshot_chunks import CURRENT_LINEAGES, BadSnapshot
from fileserver.store.invariants.check import check_invariants
from fileserver.store.tables.files.packed.page_list import PageList
from fileserver.store.tables.files.packed.pages import OpenPage
from tests.support.store import commands as do
from tests.support.store.commands import run, write
from tests.support.store.packing import EAGER, NEVER, filled, load, remaining, sealing, store_with

HISTORY_BYTES = 1 << 20
NAMES = [b"%04d" % number for number in range(300)]


def counting(owner, method):
    return patch.object(owner, method, autospec=True, side_effect=getattr(owner, method))


@pytest.mark.parametrize(
    "proposals",
    [
        pytest.param([do.delete_all(b"0")], id="delete-all"),
        pytest.param([do.rename_all(b"0", b"1")], id="rename-all"),
        pytest.param([*map(write, NAMES * 2)], id="writes"),
        pytest.param([do.cas(name, version) for version, name in enumerate(NAMES, 1)], id="cas"),
    ],
)
def test_a_batch_pauses_between_lookups(proposals):
    store, plain = filled(len(NAMES)), filled(len(NAMES), NEVER)
    payload = BytesIO(do.encode(*proposals))
    results = None
    with counting(PageList, "get") as lookups:
        while results is None:
            lookups.reset_mock()
            results = store.apply_slice(0, 1, payload)
            assert lookups.call_count <= 3 * store.meter.slice_files
    assert [*results] == run(plain, *proposals)
    assert remaining(store.view()) == remaining(plain.view())


def test_a_listing_of_folders_decodes_only_its_first_file():
    folders = [name + b"/" for name in NAMES]
    store = store_with(EAGER)
    run(store, *(write(folder + b"file") for folder in folders))
    with counting(OpenPage, "entries_at") as reads:
        entries = store.table.view_by_path((b"",), b"").next_entries(len(folders), b"")
    assert [name for name, _ in entries] == folders
    assert reads.call_count == 1


def test_a_snapshot_is_unaffected_by_a_long_run_of_writes():
    store = load(store_with(NEVER), filled(len(NAMES)).snapshot())
    run(store, write(NAMES[7], b"unpacked"))
    files = remaining(store.view())
    snapshot = store.snapshot()
    run(store, *map(write, [*NAMES, b"new", *NAMES]))
    assert remaining(load(store_with(NEVER), snapshot).view()) == files


@pytest.fixture
def with_lineages():
    store = filled(8, history_bytes=HISTORY_BYTES)
    run(store, do.append(b"large", b"x" * PIECE_BYTES), do.append(b"large", b"y" * PIECE_BYTES))
    run(store, write(b"new", b"medium" * 900), sealing(b"new"), do.rename(b"new", b"medium"))
    run(store, do.rename(b"0001", b"renamed"), do.append(b"log", b"line\n" * 100))
    return store


def test_a_start_looks_up_only_the_lineages_with_long_loose_content(with_lineages):
    chunks = [*with_lineages.snapshot()]
    with counting(PageList, "get") as lookups:
        store = load(store_with(EAGER, HISTORY_BYTES), chunks)
    assert [call.args[1] for call in lookups.call_args_list] == [b"log"]
    assert store.history.lineages.current.keys() == {b"large", b"medium", b"renamed", b"log"}
    assert store.history.lineages.by_number == with_lineages.history.lineages.by_number
    check_invariants(store)


@pytest.mark.parametrize("column", [1, -1], ids=["name", "content"])
def test_a_corrupt_lineage_is_refused(with_lineages, column):
    chunks = [*map(cbor2.loads, with_lineages.snapshot())]
    lineages = next(chunk for chunk in chunks if chunk[0] == CURRENT_LINEAGES)
    lineages[column][0] = "text"
    with pytest.raises(BadSnapshot):
        load(store_with(EAGER, HISTORY_BYTES), map(cbor2.dumps, chunks))


def test_neither_a_start_nor_a_listing_opens_a_blob():
    store = filled(4)
    run(store, write(b"photo", b"medium" * 900, exptime=9), sealing(b"photo"))
    chunks = [*store.snapshot()]
    with counting(BlobTable, "open") as opened:
        store = load(store_with(EAGER), chunks)
        ((_, file),) = remaining(store.table.view_by_path((b"photo",), b""))
    assert opened.call_count == 0
    assert file == store.lookup(b"photo")._replace(content=b"")
