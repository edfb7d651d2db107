"""Every kind of result survives a snapshot, in a few bytes."""

from __future__ import annotations

import cbor2
import pytest

from fileserver.model.commands import (
    Aborted,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import (
    DENIED,
    IMPORTING,
    NOT_FOUND,
    OVER_QUOTA,
    STAGING_LOST,
    TOO_LARGE,
    Denied,
    Invalid,
    OutcomeUnknown,
    Reason,
    WrongVersion,
)
from fileserver.model.files import FLAGS_MAX, File, with_flags
from fileserver.store.formats.results import pack_results, unpack_results, without_large_content
from fileserver.store.tables.history.history import History
from tests.support.store.commands import (
    new_store,
    run,
    write,
)

NUMBER = File(7, 0, 20, b"9" * 20, with_flags(5))
LARGE = File(8, 2**62, PIECE_BYTES + 1, (bytes(PIECE_BYTES), b"x"), with_flags(2**34 - 1))
RESULTS = [
    *(0, 2**63 - 1, NUMBER, LARGE, WrongVersion(3), Aborted(DENIED, 2), Aborted(WrongVersion(1), 0)),
    *(NOT_FOUND, TOO_LARGE, STAGING_LOST, IMPORTING, OVER_QUOTA, OutcomeUnknown(Reason.CLIENT_UNKNOWN)),
    *(Invalid(Reason.NUMBER_PASSED, (9,)), Invalid(Reason.NO_ADMIN), Invalid(Reason.OTHER, ("without a code",))),
    Denied(Reason.OPERATOR_ONLY),
]


def test_results_keep_their_types_and_get_their_content_back() -> None:
    packed = pack_results(RESULTS)
    assert len(packed) < 60 * len(RESULTS)
    again = unpack_results(pack_results(unpack_results(packed)))
    results = again.completed({8: LARGE}.get)
    assert results == RESULTS
    assert [*map(type, results)] == [*map(type, RESULTS)]


@pytest.mark.parametrize("results", [RESULTS, [1, NOT_FOUND], range(3, 6)])
def test_results_are_packed_in_the_same_way_without_large_content(results) -> None:
    kept = without_large_content(results)
    assert pack_results(kept) == pack_results(results)
    assert all(isinstance(result.content, bytes) for result in kept if isinstance(result, File))


def test_content_that_is_gone_becomes_a_refusal() -> None:
    assert unpack_results(pack_results([LARGE])).completed(lambda _: None) == [OutcomeUnknown(Reason.CONTENT_GONE)]


def test_results_of_release_0_2_have_all_content() -> None:
    packed = cbor2.dumps([[LARGE[:4], FLAGS_MAX], [3, 17], [9, 0, 2]])
    assert unpack_results(packed).completed(lambda _: None) == [LARGE, TOO_LARGE, Aborted(DENIED, 2)]


@pytest.mark.parametrize("results", [5, [None], [[99, 0]], [[2, b"version"]], [[1, 0, -1]], [["OTHER", [None]]]])
def test_anything_else_is_refused(results: object) -> None:
    with pytest.raises(ValueError, match="expected a"):
        unpack_results(cbor2.dumps(results))


def test_a_version_is_found_in_the_files_or_in_the_history() -> None:
    store = new_store(History(limit_bytes=400))
    run(store, write(b"kept", b"1"))
    for content in (b"2", b"3", b"4"):
        run(store, write(b"replaced", content))
    find = store.find_version([b"kept", b"missing"])
    assert [file and file.content for file in map(find, (1, 2, 3))] == [b"1", None, b"3"]
