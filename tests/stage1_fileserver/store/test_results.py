"""Every kind of result survives a snapshot, in a few bytes."""

from __future__ import annotations

import cbor2
import pytest

from fileserver.store.commands import Refusal
from fileserver.store.contents import PART_BYTES
from fileserver.store.formats.results import pack_results, unpack_results
from fileserver.store.history import History
from fileserver.store.records import FlaggedRecord, Record
from fileserver.store.store import Store
from tests.stage1_fileserver.store.store_commands import run, write

NUMBER = FlaggedRecord(Record(7, 0, 20, b"9" * 20), 5)
LARGE = FlaggedRecord(Record(8, 2**62, PART_BYTES + 1, (bytes(PART_BYTES), b"x")), 2**34 - 1)
RESULTS = [0, 2**63 - 1, (Refusal.VERSION, 3), (Refusal.DENIED, 0, 2), NUMBER, LARGE]


def test_results_keep_their_types_and_get_their_content_back() -> None:
    packed = pack_results(RESULTS)
    assert len(packed) < 60 * len(RESULTS)
    again = unpack_results(pack_results(unpack_results(packed)))
    results = again.completed({8: LARGE.record}.get)
    assert results == RESULTS
    assert [*map(type, results)] == [*map(type, RESULTS)]


def test_content_that_is_gone_becomes_a_refusal() -> None:
    assert unpack_results(pack_results([LARGE])).completed(lambda _: None) == [(Refusal.CONTENT_GONE, 8)]


def test_results_of_release_0_2_have_all_content() -> None:
    assert unpack_results(cbor2.dumps(RESULTS)).completed(lambda _: None) == RESULTS


def test_anything_else_is_refused() -> None:
    with pytest.raises(ValueError, match="expected a list"):
        unpack_results(cbor2.dumps(5))


def test_a_version_is_found_in_the_files_or_in_the_history() -> None:
    store = Store(History(limit_bytes=400))
    run(store, write(b"kept", b"1"))
    for content in (b"2", b"3", b"4"):
        run(store, write(b"replaced", content))
    find = store.find_version([b"kept", b"missing"])
    assert [record and record.content for record in map(find, (1, 2, 3))] == [b"1", None, b"3"]
